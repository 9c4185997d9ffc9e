//! The storage of a real server: its data directory.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::data_dir::DataDir;
use crate::disk::{Directory, Disk, FileSystem, Files, Records, Volume};
use crate::error::StartError;
use crate::log_store::{Access, Db, Durability, ReopeningDb};

pub(crate) struct RealDisk {
    dir: Arc<DataDir>,
    durability: Durability,
    access: Access,
}

impl RealDisk {
    pub(crate) fn new(dir: Arc<DataDir>, durability: Durability) -> Self {
        Self { dir, durability, access: Access::Write }
    }

    pub(crate) fn read_only(dir: Arc<DataDir>) -> Self {
        Self { dir, durability: Durability::Synced, access: Access::Read }
    }

    fn directory(&self, path: std::path::PathBuf) -> Directory {
        Directory::new(Arc::clone(&self.dir), path)
    }
}

impl Disk for RealDisk {
    fn records(&self) -> Result<Arc<dyn Records>, StartError> {
        let dir = Arc::clone(&self.dir);
        match self.access {
            Access::Write => Ok(Arc::new(ReopeningDb::open(dir, self.durability)?)),
            Access::Read => Ok(Arc::new(Db::open(dir, self.durability, Access::Read)?)),
        }
    }

    fn metadata(&self) -> Arc<dyn Files> {
        Arc::new(self.directory(self.dir.metadata()))
    }

    fn snapshots(&self) -> Arc<dyn Files> {
        let directory = self.directory(self.dir.snapshots());
        if let Err(error) = directory.remove_temp_files() {
            tracing::warn!(%error, "cannot remove unfinished raft snapshots");
        }
        Arc::new(directory)
    }

    fn volume(&self) -> Arc<dyn Volume> {
        Arc::new(FileSystem(self.dir.log()))
    }

    fn is_durable(&self) -> bool {
        self.durability == Durability::Synced
    }

    fn released(&self) -> CancellationToken {
        self.dir.released()
    }
}
