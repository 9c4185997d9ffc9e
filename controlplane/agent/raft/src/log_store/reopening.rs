//! Opens the log's database again after a lack of space.
//!
//! RocksDB accepts no further write after an error of its write-ahead log, and it cannot tell which bytes of a failed
//! write or sync are on the disk. Opening it again recovers as after a crash: it copies the complete records into new
//! tables, syncs these, and begins a new write-ahead log. That needs space too. Until there is some, the database is
//! open for reading only, which writes nothing.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RecursiveRwLock;

use super::db::{Access, Db, Durability};
use crate::data_dir::DataDir;
use crate::disk::{RecordBatch, Records, is_no_space};
use crate::error::StartError;

pub(crate) struct ReopeningDb {
    /// `None` after the database could not be opened again in any way.
    open: RecursiveRwLock<Option<(Db, Access)>>,
    dir: Arc<DataDir>,
    durability: Durability,
    path: PathBuf,
}

impl ReopeningDb {
    pub(crate) fn open(dir: Arc<DataDir>, durability: Durability) -> Result<Self, StartError> {
        let open = match Db::open(Arc::clone(&dir), durability, Access::Write) {
            Err(StartError::Io { path, source }) if is_no_space(&source) => {
                match Db::open(Arc::clone(&dir), durability, Access::Read) {
                    Ok(db) => (db, Access::Read),
                    // At a first start there is no database to read.
                    Err(StartError::Io { .. }) => return Err(StartError::Io { path, source }),
                    Err(error) => return Err(error),
                }
            }
            opened => (opened?, Access::Write),
        };
        Ok(Self { open: RecursiveRwLock::new(Some(open)), path: dir.log(), dir, durability })
    }

    fn with<T>(&self, needed: Access, work: impl FnOnce(&Db) -> io::Result<T>) -> io::Result<T> {
        match &*self.open.read() {
            Some((_, Access::Read)) if needed == Access::Write => {
                Err(io::Error::new(io::ErrorKind::StorageFull, "there is no space to open the log for writing"))
            }
            Some((db, _)) => work(db),
            None => Err(io::Error::other("the log could not be opened again")),
        }
    }
}

impl Records for ReopeningDb {
    fn path(&self) -> &Path {
        &self.path
    }

    fn metadata(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.with(Access::Read, |db| db.metadata(name))
    }

    fn entries(&self, from: u64, to: u64, each: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.with(Access::Read, |db| db.entries(from, to, each))
    }

    fn write(&self, batch: RecordBatch) -> io::Result<()> {
        self.with(Access::Write, |db| db.write(batch))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(Access::Write, Db::sync)
    }

    fn flush(&self) -> io::Result<()> {
        self.with(Access::Write, Db::flush)
    }

    fn compact(&self) -> io::Result<()> {
        self.with(Access::Write, Db::compact)
    }

    fn latency(&self) -> Duration {
        Duration::ZERO
    }

    fn purgeable_bytes(&self) -> io::Result<u64> {
        let files = fs::read_dir(&self.path)?.filter_map(Result::ok);
        let tables = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
        Ok(tables.filter_map(|table| table.metadata().ok()).map(|table| table.len()).sum())
    }

    fn check_writable(&self) -> io::Result<()> {
        self.with(Access::Write, |_| Ok(()))
    }

    fn reopen(&self) -> io::Result<()> {
        let mut open = self.open.write();
        // RocksDB locks its directory, so the former handle is closed first.
        *open = None;
        let opened = Self::open(Arc::clone(&self.dir), self.durability);
        *open = opened.map_err(|error| io::Error::other(error.to_string()))?.open.into_inner();
        drop(open);
        self.check_writable()
    }
}
