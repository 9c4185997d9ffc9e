//! Repairs RocksDB logs whose last bytes a power cut has replaced with zeros.
//!
//! A file system that stores a file's length apart from its data (ext4's unwritten extents) shows zeros from
//! some sector on where an append was not synced. RocksDB tolerates a last record that is shorter than its
//! header says, but treats zeros in it as corruption. Truncating the file where the zeros begin turns the
//! second case into the first. etcd handles the end of its log in the same way (torn entries in
//! `wal/decoder.go`).

use std::fs;
use std::io;
use std::path::Path;

/// The size in bytes of the unit that a disk writes as a whole.
const SECTOR: usize = 512;
/// RocksDB splits the records of its logs into parts at multiples of this size; see `db/log_format.h` of RocksDB.
const BLOCK: usize = 32 << 10;
/// The size of the header (checksum, length and type) of each part of a RocksDB log record.
const HEADER: usize = 7;

/// Truncates the newest write-ahead log and the newest MANIFEST, which has the same format, if they end in
/// zeros. The database must not be open. Returns whether a file was truncated.
pub(super) fn repair(database: &Path) -> io::Result<bool> {
    let files = fs::read_dir(database)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;

    // RocksDB gives newer files greater names.
    let newest = |has_name: fn(&str) -> bool| {
        files.iter().filter(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(has_name)).max()
    };
    let write_ahead_log = newest(|name| name.ends_with(".log"));
    let manifest = newest(|name| name.starts_with("MANIFEST-"));

    let mut repaired = false;
    for path in [write_ahead_log, manifest].into_iter().flatten() {
        repaired |= truncate_zeros(path)?;
    }
    Ok(repaired)
}

fn truncate_zeros(path: &Path) -> io::Result<bool> {
    let log = fs::read(path)?;
    let Some(length_to_keep) = length_to_keep(&log) else { return Ok(false) };
    let file = fs::File::options().write(true).open(path)?;
    file.set_len(u64::try_from(length_to_keep).map_err(io::Error::other)?)?;
    file.sync_all()?;
    let path = path.display();
    let lost = log.len() - length_to_keep;
    tracing::warn!(%path, lost, "removed an incomplete last write, which a power cut left and which was never acknowledged");
    Ok(true)
}

/// The length to keep of a RocksDB log whose last record has zeros from the start of a sector to the end of the file.
/// `None` when the log does not end in this way: all records are complete, or one is damaged.
fn length_to_keep(log: &[u8]) -> Option<usize> {
    let written = log.iter().rposition(|byte| *byte != 0)? + 1;
    let zeros = written.next_multiple_of(SECTOR);
    if zeros >= log.len() {
        return None;
    }
    let mut at = 0;
    while at < log.len() {
        match part(log, at) {
            Ok(next) => at = next,
            // If the damaged part of the log record ends before the zeros, they are not the cause of the damage.
            Err(end) => return (end > zeros).then_some(zeros.max(at)),
        }
    }
    None
}

/// The offset at which the part of a RocksDB log record that begins at `at` ends. When the part is damaged, `Err` holds
/// the end according to its header.
fn part(log: &[u8], at: usize) -> Result<usize, usize> {
    let room = BLOCK - at % BLOCK;
    if room < HEADER {
        return Ok(at + room);
    }
    let Some(&[c0, c1, c2, c3, l0, l1, kind]) = log[at..].first_chunk::<HEADER>() else { return Err(at + HEADER) };
    let end = at + HEADER + usize::from(u16::from_le_bytes([l0, l1]));
    let is_whole = |kind_and_body: &[u8]| masked(crc32c::crc32c(kind_and_body)) == u32::from_le_bytes([c0, c1, c2, c3]);
    match log.get(at + HEADER - 1..end) {
        Some(kind_and_body) if kind != 0 && is_whole(kind_and_body) => Ok(end),
        Some(_) | None => Err(end),
    }
}

/// How RocksDB stores a checksum of a log record (`util/crc32c.h`).
const fn masked(checksum: u32) -> u32 {
    checksum.rotate_right(15).wrapping_add(0xa282_ead8)
}
