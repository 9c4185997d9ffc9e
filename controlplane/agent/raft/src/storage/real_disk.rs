//! The storage of a real server: its data directory.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::data_dir::DataDir;
use crate::disk::{Directory, Disk, FileSystem, Files, Records, Volume};
use crate::error::StartError;
use crate::log_store::{Durability, ReopeningDb};

pub(crate) struct RealDisk {
    dir: Arc<DataDir>,
    durability: Durability,
}

impl RealDisk {
    pub(crate) fn new(dir: Arc<DataDir>, durability: Durability) -> Self {
        Self { dir, durability }
    }

    fn directory(&self, path: std::path::PathBuf) -> Directory {
        Directory::new(Arc::clone(&self.dir), path)
    }
}

impl Disk for RealDisk {
    fn records(&self) -> Result<Arc<dyn Records>, StartError> {
        Ok(Arc::new(ReopeningDb::open(Arc::clone(&self.dir), self.durability)?))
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
