//! Corrupts the files of a stopped server.
//!
//! The kind of a file follows from RocksDB's file names (`*.log` is the write-ahead log, `*.sst`, `MANIFEST-*`,
//! `CURRENT`) and from the directory of weft's raft snapshots.

use std::fs::{self, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rand::{Rng, RngExt};

/// The kind of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Wal,
    Table,
    Manifest,
    Current,
    Snapshot,
}

/// All kinds of files.
pub const KINDS: [Kind; 5] = [Kind::Wal, Kind::Table, Kind::Manifest, Kind::Current, Kind::Snapshot];

/// The kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One bit is flipped.
    Flip,
    /// A block is overwritten with a copy of another block of the same file.
    Copied,
    /// The end of the file is missing.
    Truncated,
    /// The file is missing.
    Removed,
}

/// All kinds of damage.
pub const DAMAGES: [Damage; 4] = [Damage::Flip, Damage::Copied, Damage::Truncated, Damage::Removed];

/// The database or raft snapshot files of one kind below a server's data directory, oldest first.
#[must_use]
pub fn files(dir: &Path, kind: Kind) -> Vec<PathBuf> {
    let mut found = Vec::new();
    collect(dir, kind, &mut found);
    found.sort();
    found
}

fn collect(dir: &Path, kind: Kind, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect(&path, kind, found);
        } else if is(&path, kind) && fs::metadata(&path).is_ok_and(|data| data.len() > 0) {
            found.push(path);
        }
    }
}

fn is(path: &Path, kind: Kind) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let extension = path.extension().unwrap_or_default();
    match kind {
        Kind::Wal => extension == "log" && name.trim_end_matches(".log").chars().all(|char| char.is_ascii_digit()),
        Kind::Table => extension == "sst",
        Kind::Manifest => name.starts_with("MANIFEST-"),
        Kind::Current => name == "CURRENT",
        Kind::Snapshot => {
            path.parent().is_some_and(|parent| parent.to_string_lossy().contains("snapshot")) && extension != "tmp"
        }
    }
}

/// Damages one file of a stopped server. Returns a description of the damage, or `None` if the file did not change.
///
/// # Errors
/// When the file cannot be read or written.
pub fn damage(path: &Path, how: Damage, rng: &mut impl Rng) -> Result<Option<String>> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.with_context(|| format!("open {} to damage it", path.display()))?;
    let len = file.metadata()?.len();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // Flipped bits and copied blocks leave the last quarter of the file intact: damage there may look like an
    // incomplete write, which is another fault (F12).
    let body = len * 3 / 4;
    match how {
        Damage::Flip if body > 0 => {
            let at = rng.random_range(0..body);
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            byte[0] ^= 1 << rng.random_range(0..8);
            file.write_all_at(&byte, at)?;
            Ok(Some(format!("{name}: flipped a bit of byte {at} of {len}")))
        }
        Damage::Copied if body >= 128 => {
            let size = (body / 4).min(512);
            let from = rng.random_range(0..body - size);
            let to = rng.random_range(0..body - size);
            let mut new = vec![0; usize::try_from(size)?];
            let mut old = vec![0; usize::try_from(size)?];
            file.read_exact_at(&mut new, from)?;
            file.read_exact_at(&mut old, to)?;
            file.write_all_at(&new, to)?;
            Ok((new != old).then(|| format!("{name}: copied {size} bytes from offset {from} to {to} of {len}")))
        }
        Damage::Truncated if len > 64 => {
            let keep = rng.random_range(len / 4..len / 2);
            file.set_len(keep)?;
            Ok(Some(format!("{name}: truncated from {len} to {keep} bytes")))
        }
        Damage::Removed => {
            fs::remove_file(path)?;
            Ok(Some(format!("{name}: removed")))
        }
        Damage::Flip | Damage::Copied | Damage::Truncated => Ok(None),
    }
}

/// The body length in the header of a torn write-ahead log record.
const BODY: u16 = 600;

/// The size of the unit that a disk writes atomically.
const SECTOR: u64 = 512;

/// Simulates a write that a power failure interrupted: appends an incomplete record to the newest write-ahead log. If
/// the file had already grown, zeros take the place of the missing rest. Acknowledged data is not changed.
///
/// # Errors
/// When the file cannot be written.
pub fn tear(dir: &Path, rng: &mut impl Rng) -> Result<Option<String>> {
    let Some(path) = files(dir, Kind::Wal).pop() else { return Ok(None) };
    let mut file = OpenOptions::new().write(true).open(&path)?;
    let len = file.seek(SeekFrom::End(0))?;
    // RocksDB's write-ahead log consists of blocks of 32 KiB, and no record begins in the last bytes of a block.
    if 32_768 - len % 32_768 < 1024 {
        return Ok(None);
    }
    // Format of a record in RocksDB's write-ahead log: checksum (4 bytes), length (2), type (1: complete record), body.
    // Here the body is shorter than the length says.
    let mut record: Vec<u8> = (0..4).map(|_| rng.random()).collect();
    record.extend(BODY.to_le_bytes());
    record.push(1);
    let whole = record.len() + usize::from(BODY);
    let zeros = rng.random_bool(0.5);
    let body = match zeros {
        // The interrupted write has stored the header and the part of the body up to the next sector boundary.
        true => (len + record.len() as u64 + 1).next_multiple_of(SECTOR) - len - record.len() as u64,
        false => rng.random_range(1..400),
    };
    record.extend((0..body).map(|_| rng.random::<u8>()));
    let written = record.len();
    if zeros {
        record.resize(whole, 0);
    }
    file.write_all(&record)?;
    file.sync_all()?;
    let rest = if zeros { ", then zeros" } else { "" };
    Ok(Some(format!("{}: appended {written} bytes of a torn record at offset {len}{rest}", path.display())))
}
