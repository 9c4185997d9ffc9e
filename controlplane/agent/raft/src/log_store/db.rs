//! The log's RocksDB database: its options, reads and writes.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB,
    DBCompressionType, DBRecoveryMode, DEFAULT_COLUMN_FAMILY_NAME, ErrorKind, IteratorMode, LogLevel, Options,
    ReadOptions, WriteBatch, WriteOptions,
};
use weft_model::mutant::{Mutant, active};

use super::{torn_writes, watermark};
use crate::data_dir::{DataDir, sync_dir, sync_parent};
use crate::disk::{RecordBatch, RecordChange, Records};
use crate::error::StartError;

const META: &str = "meta";
const LOGS: &str = "logs";

/// How much of the Raft log stays in memory before RocksDB writes a table.
const WRITE_BUFFER: usize = 4 << 20;

/// The block cache that all column families share. RocksDB's default cache takes 6 MB for each family even
/// when it is empty; entries that are read often are cached decoded elsewhere.
const BLOCK_CACHE: usize = 4 << 20;

/// The total size of RocksDB's write-ahead logs above which RocksDB writes tables so that it can delete old logs.
const WAL_MAX: u64 = 16 << 20;

/// Whether an acknowledged write to the Raft log has to survive a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// A write is acknowledged only after a sync.
    Synced,
    /// Writes are not synced, because the server keeps no data after it ends.
    Volatile,
}

/// What the database is opened for. RocksDB writes when it opens, unless it is opened for reading only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Write,
    Read,
}

/// The open RocksDB database of the Raft log, and its data directory.
pub(crate) struct Db {
    rocks: DB,
    durability: Durability,
    path: PathBuf,
    // Must follow `rocks`: fields drop in order, and the database must be closed before the lock is released.
    _dir: Arc<DataDir>,
}

impl Db {
    /// Opens the database, or creates it at a server's first start. Repairs a write that a crash has torn; any other
    /// damage is an error.
    pub(crate) fn open(dir: Arc<DataDir>, durability: Durability, access: Access) -> Result<Self, StartError> {
        let path = dir.log();

        // A watermark proves that there was a log, which must not be replaced silently with an empty one.
        let must_exist = dir.metadata().join(watermark::NAME).exists();
        if must_exist && !active(Mutant::OpenDamagedLog) {
            refuse_missing(&path)?;
        }

        let family = family_options(&Cache::new_lru_cache(BLOCK_CACHE));
        let open = || {
            let names = [DEFAULT_COLUMN_FAMILY_NAME, META, LOGS];
            let families = names.map(|name| ColumnFamilyDescriptor::new(name, family.clone()));
            match access {
                Access::Write => DB::open_cf_descriptors(&options(!must_exist), &path, families),
                Access::Read => DB::open_cf_descriptors_read_only(&options(false), &path, families, false),
            }
        };

        let mut opened = open();
        let is_corrupt = opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::Corruption);
        if is_corrupt && torn_writes::repair(&path).map_err(StartError::io(&path))? {
            opened = open();
        }
        let rocks = opened.map_err(|error| open_error(&path, error))?;

        // A killed process may have left unsynced records. RocksDB makes them durable only when opened for writing.
        if access == Access::Read {
            sync_write_ahead_logs(&path).map_err(StartError::io(&path))?;
        }
        // Makes the name of the new write-ahead log durable before anything in it is acknowledged.
        sync_dir(&path).and_then(|()| sync_parent(&path)).map_err(StartError::io(&path))?;
        Ok(Self { rocks, durability, path, _dir: dir })
    }

    fn meta(&self) -> &ColumnFamily {
        self.rocks.cf_handle(META).expect("opened with this family")
    }

    fn logs(&self) -> &ColumnFamily {
        self.rocks.cf_handle(LOGS).expect("opened with this family")
    }

    /// The names of the table files with log entries.
    fn tables(&self) -> io::Result<BTreeSet<String>> {
        let files = self.rocks.live_files().map_err(io_error)?;
        Ok(files.into_iter().filter(|file| file.column_family_name == LOGS).map(|file| file.name).collect())
    }

    /// Deletes the table files that have only entries up to `last`, because a range deletion frees no disk space by itself.
    fn delete_tables_through(&self, last: u64) -> io::Result<()> {
        // The range deletion must be durable first, or a crash would leave a gap.
        self.sync()?;
        // Unlike RocksDB's other ranges, this one includes its end.
        let last = last + u64::from(active(Mutant::PurgeDeletesLiveEntry));
        self.rocks.delete_file_in_range_cf(self.logs(), key(0), key(last)).map_err(io_error)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
impl Db {
    /// Ends a table file after each block of 4 KiB, and spreads few of them over several levels.
    pub(super) fn use_tiny_tables(&self) {
        let sizes =
            [("write_buffer_size", "65536"), ("target_file_size_base", "1"), ("max_bytes_for_level_base", "65536")];
        self.rocks.set_options_cf(self.logs(), &sizes).unwrap();
    }

    /// Writes the entries in memory to a table file, and waits for the compactions that follow.
    pub(super) fn flush_tables(&self) {
        self.rocks.flush_cf(self.logs()).unwrap();
        self.rocks.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    }
}

impl Records for Db {
    fn path(&self) -> &Path {
        &self.path
    }

    fn metadata(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.rocks.get_cf(self.meta(), name).map_err(io_error)
    }

    fn entries(&self, from: u64, to: u64, each: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut read = ReadOptions::default();
        read.set_iterate_lower_bound(key(from));
        read.set_iterate_upper_bound(key(to));
        read.fill_cache(false);
        for item in self.rocks.iterator_cf_opt(self.logs(), read, IteratorMode::Start) {
            let (key, value) = item.map_err(io_error)?;
            each(index(&key)?, &value)?;
        }
        Ok(())
    }

    fn write(&self, batch: RecordBatch) -> io::Result<()> {
        let mut writes = WriteBatch::default();
        let mut last_purged = None;
        for change in batch.changes() {
            match change {
                RecordChange::Metadata(name, bytes) => writes.put_cf(self.meta(), name, bytes),
                RecordChange::Entry(index, bytes) => writes.put_cf(self.logs(), key(*index), bytes),
                RecordChange::Remove(range) => {
                    writes.delete_range_cf(self.logs(), key(range.start), key(range.end));
                    let is_purge = range.start == 0 && range.end != u64::MAX;
                    if is_purge && !range.is_empty() {
                        last_purged = last_purged.max(Some(range.end - 1));
                    }
                }
            }
        }

        self.rocks.write_opt(writes, &WriteOptions::default()).map_err(io_error)?;
        if let Some(last) = last_purged {
            self.delete_tables_through(last)?;
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        match self.durability {
            Durability::Synced => self.rocks.flush_wal(true).map_err(io_error),
            Durability::Volatile => Ok(()),
        }
    }

    fn flush(&self) -> io::Result<()> {
        self.rocks.flush_wal(false).map_err(io_error)
    }

    fn compact(&self) -> io::Result<()> {
        self.sync()?;
        // RocksDB deletes a write-ahead log when the tables of all families have its writes.
        for family in [self.logs(), self.meta()] {
            self.rocks.flush_cf(family).map_err(io_error)?;
        }

        let before = self.tables()?;
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        self.rocks.compact_range_cf_opt(self.logs(), None::<&[u8]>, None::<&[u8]>, &options);

        // RocksDB's C interface drops the status of a compaction.
        match self.tables()?.intersection(&before).next() {
            Some(table) => Err(io::Error::other(format!("the compaction has not rewritten the table file {table}"))),
            None => Ok(()),
        }
    }

    fn latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// The key of a log entry: its index in big-endian, so that RocksDB sorts the entries as the log does.
fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

fn index(key: &[u8]) -> io::Result<u64> {
    let wrong_length = |_| io::Error::other(format!("expected a log key of 8 bytes, found {}", key.len()));
    let bytes = key.try_into().map_err(wrong_length)?;
    Ok(u64::from_be_bytes(bytes))
}

/// The options of the whole database. With `create`, a missing database is created.
fn options(create: bool) -> Options {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.create_missing_column_families(create);
    options.set_paranoid_checks(true);

    // The log's writer flushes the write-ahead log, once for all waiting jobs.
    options.set_manual_wal_flush(true);

    // RocksDB's default recovery silently stops at the first bad record, which would drop acknowledged
    // entries. This mode tolerates only an incomplete last record, which a crash can leave and which was
    // never acknowledged. All other damage is an error.
    options.set_wal_recovery_mode(if active(Mutant::OpenDamagedLog) {
        DBRecoveryMode::PointInTime
    } else {
        DBRecoveryMode::TolerateCorruptedTailRecords
    });
    options.set_track_and_verify_wals_in_manifest(!active(Mutant::OpenDamagedLog));

    options.set_max_total_wal_size(WAL_MAX);
    // RocksDB's default takes 4 MB of the disk for a file that stays small.
    options.set_manifest_preallocation_size(64 << 10);
    options.set_max_open_files(256);

    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(4);
    // By default, RocksDB's own log grows until a restart, and its manifest until it has 1 GB.
    options.set_max_log_file_size(1 << 20);
    options.set_max_manifest_file_size(1 << 20);
    options.set_stats_dump_period_sec(0);
    options
}

fn family_options(cache: &Cache) -> Options {
    let mut tables = BlockBasedOptions::default();
    tables.set_block_cache(cache);
    let mut options = Options::default();
    options.set_block_based_table_factory(&tables);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_write_buffer_size(WRITE_BUFFER);
    // RocksDB compacts early, because a purge cannot delete whole files in its first level.
    options.set_level_zero_file_num_compaction_trigger(2);
    options.set_target_file_size_base(WRITE_BUFFER as u64);
    options
}

/// Refuses a RocksDB database without its essential files. RocksDB always keeps a write-ahead log once it has been
/// opened, but opens without one as if nothing had been written. Without the file CURRENT it creates a new database.
fn refuse_missing(path: &Path) -> Result<(), StartError> {
    let files = fs::read_dir(path).map_err(|error| {
        let missing = error.kind() == io::ErrorKind::NotFound;
        if missing { StartError::damaged(path, "it is missing") } else { StartError::io(path)(error) }
    })?;
    let names: Vec<_> = files.filter_map(Result::ok).map(|file| file.path()).collect();

    if !names.iter().any(|file| file.extension().is_some_and(|ext| ext == "log")) {
        return Err(StartError::damaged(path, "its write-ahead log is missing"));
    }
    if !names.iter().any(|file| file.ends_with("CURRENT")) {
        return Err(StartError::damaged(path, "its file CURRENT is missing"));
    }
    Ok(())
}

/// Makes the records durable that a killed process has written but not synced, as opening for writing does.
fn sync_write_ahead_logs(path: &Path) -> io::Result<()> {
    for file in fs::read_dir(path)? {
        let file = file?.path();
        if file.extension().is_some_and(|extension| extension == "log") {
            fs::File::open(file)?.sync_all()?;
        }
    }
    Ok(())
}

fn open_error(path: &Path, error: rocksdb::Error) -> StartError {
    // RocksDB reports some files that it may not read as corrupt.
    if error.as_ref().contains("Permission denied") {
        return StartError::Denied { path: path.to_owned(), why: error.into_string() };
    }
    if error.kind() == ErrorKind::IOError {
        return StartError::io(path)(io_error(error));
    }
    StartError::damaged(path, error.into_string())
}

/// RocksDB's C interface gives the operating system's error only as text.
fn io_error(error: rocksdb::Error) -> io::Error {
    let text = error.into_string();
    let is_no_space = text.contains("No space left on device") || text.contains("Disk quota exceeded");
    io::Error::new(if is_no_space { io::ErrorKind::StorageFull } else { io::ErrorKind::Other }, text)
}
