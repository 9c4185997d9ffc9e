//! The storage interface of a Raft server: records for the log, files for everything else.
//!
//! ```text
//! LogStore ─> Records (RocksDB)        SnapshotStore, Watermark ─> Files (a directory)
//! ```
//!
//! A real server implements it with RocksDB and a file system; the simulation implements it in
//! memory, with power cuts, full disks and disk failures. All calls block.

mod batch;
mod directory;
mod file_system;

use std::fmt::Debug;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::error::StartError;

pub use batch::{RecordBatch, RecordChange};
pub(crate) use directory::Directory;
pub(crate) use file_system::FileSystem;

/// The storage of a server.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates the records of the Raft log.
    ///
    /// # Errors
    /// Data that was once durable is missing or unreadable.
    fn records(&self) -> Result<Arc<dyn Records>, StartError>;

    /// Small files beside the Raft log, such as the watermark.
    fn metadata(&self) -> Arc<dyn Files>;

    /// Raft snapshots.
    fn snapshots(&self) -> Arc<dyn Files>;

    /// The space on this disk. The handle does not keep the disk in use.
    fn volume(&self) -> Arc<dyn Volume>;

    /// Whether the data on this disk must survive a restart of the server.
    fn is_durable(&self) -> bool;

    /// Cancelled when the disk is no longer in use, so that the next server can open it.
    fn released(&self) -> CancellationToken;
}

/// The Raft log's entries by index, and a few small values (metadata, such as the vote) by name.
pub trait Records: Send + Sync + 'static {
    /// The location of the log's records, for error messages.
    fn path(&self) -> &Path;

    /// The log's metadata value with this name; `None` when there is none.
    fn metadata(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Calls `each` for the log entries of `from..to` in order. Stops at the first error of the disk or of `each`.
    fn entries(&self, from: u64, to: u64, each: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()>;

    /// Applies all changes of a batch to the log's records, or none. They can be read at once, but are durable only
    /// after [`Records::sync`].
    ///
    /// # Errors
    /// The disk failed, and its contents are unknown.
    fn write(&self, batch: RecordBatch) -> io::Result<()>;

    /// Makes all earlier writes to the log's records durable.
    ///
    /// # Errors
    /// The disk failed, and its contents are unknown.
    fn sync(&self) -> io::Result<()>;

    /// Hands all earlier writes of log records to the operating system, so that they survive the end of the
    /// process.
    ///
    /// # Errors
    /// The disk failed, and its contents are unknown.
    fn flush(&self) -> io::Result<()>;

    /// Rewrites the files of the log, so that none contains an entry that was removed.
    ///
    /// # Errors
    /// The disk failed.
    fn compact(&self) -> io::Result<()>;

    /// The duration of the next sync on a simulated disk.
    fn latency(&self) -> Duration;

    /// The space on the disk that the removal of all entries would free, roughly.
    fn purgeable_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }

    /// Fails if the records are open for reading only, for lack of space.
    fn check_writable(&self) -> io::Result<()> {
        Ok(())
    }

    /// Recovers from a write, flush or sync that has [found no space](is_no_space), as a restart would. Each batch since
    /// the last successful sync is then there as a whole or not at all, and must be written again.
    ///
    /// # Errors
    /// The disk failed, or still has no space. Without space the records stay readable.
    fn reopen(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The space on a server's disk.
pub trait Volume: Send + Sync + 'static {
    /// What the file system reports, if anything. It does not show the quotas of users and groups.
    fn usage(&self) -> Option<Usage>;

    /// Writes and syncs this many bytes in a few new files, and removes them.
    fn probe(&self, bytes: u64) -> io::Result<()>;
}

/// The size and the free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub total_bytes: u64,
    pub available_bytes: u64,
    /// The number of free inodes; `None` if the file system has no limit.
    pub available_files: Option<u64>,
}

/// Whether an operation has failed because the disk has no free bytes or inodes, or because a quota is used up.
#[must_use]
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// One directory of a server's disk, whose files are always written as a whole.
pub trait Files: Send + Sync + 'static {
    /// The location of the directory, for error messages.
    fn path(&self) -> &Path;

    /// The names of all files in the directory.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file; [`io::ErrorKind::NotFound`] when it does not exist.
    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>>;

    /// Begins to write a file, which gets its name with [`FileWriter::commit`].
    fn create(&self, name: &str) -> io::Result<Box<dyn FileWriter>>;

    /// Renames a file, durably.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file, durably.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// A file that is being written. It is removed if it is dropped before [`FileWriter::commit`].
pub trait FileWriter: Write + Send {
    /// Makes the bytes written so far durable.
    fn sync(&mut self) -> io::Result<()>;

    /// Gives the file its name, durably, and replaces an existing file of that name.
    fn commit(self: Box<Self>) -> io::Result<()>;

    /// Makes the file readable without giving it a name. It is removed when it is closed.
    fn into_reader(self: Box<Self>) -> io::Result<Box<dyn FileReader>>;
}

/// An open file. It stays readable after it has been removed.
pub trait FileReader: Debug + Send + Sync {
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Fills `buffer` as far as possible from `offset` on. Returns 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
}

/// Writes a small file atomically: after a crash it is complete or absent.
pub(crate) fn write_file(files: &dyn Files, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut writer = files.create(name)?;
    writer.write_all(bytes)?;
    writer.sync()?;
    writer.commit()
}

/// Reads a whole file; `None` when it does not exist.
pub(crate) fn read_file(files: &dyn Files, name: &str) -> io::Result<Option<Vec<u8>>> {
    match files.open(name) {
        Ok(reader) => read_all(&*reader).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads a whole open file.
pub(crate) fn read_all(reader: &dyn FileReader) -> io::Result<Vec<u8>> {
    read_range(reader, 0, usize::try_from(reader.length()?).map_err(io::Error::other)?)
}

/// Reads `length` bytes of a file from `offset` on, or fewer at its end.
pub(crate) fn read_range(reader: &dyn FileReader, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let mut filled = 0;
    while filled < bytes.len() {
        match reader.read_at(&mut bytes[filled..], offset + filled as u64)? {
            0 => bytes.truncate(filled),
            count => filled += count,
        }
    }
    Ok(bytes)
}
