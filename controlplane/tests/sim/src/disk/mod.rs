//! A simulated disk in memory, with power cuts, a lack of space and failing syncs.
//!
//! ```text
//! write ─> visible + tail ── sync ──> safe         power cut: keeps safe + a prefix of the tail
//!                        └ flush                   end of the process: keeps what was flushed
//! ```

mod files;
mod records;
mod state;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use weft_raft::StartError;
use weft_raft::disk::{Disk, Files, Records, Usage, Volume};

use files::SimFiles;
use records::SimRecords;
pub(crate) use state::{Area, Crash, DiskState, HEALTHY_SYNC_MS_MAX};

/// The simulated disk of a server, for one run of the server.
pub(crate) struct SimDisk {
    disk_state: Arc<Mutex<DiskState>>,
    boot: u64,
}

impl SimDisk {
    /// The simulated disk for the next run of the server. The previous run can no longer use it.
    pub(crate) fn boot(disk_state: &Arc<Mutex<DiskState>>) -> Arc<Self> {
        let boot = disk_state.lock().boot();
        Arc::new(Self { disk_state: Arc::clone(disk_state), boot })
    }

    /// The number of this run of the disk's server, which tells it from earlier runs.
    pub(crate) fn number(&self) -> u64 {
        self.boot
    }

    fn files(&self, area: Area, path: &str) -> Arc<dyn Files> {
        Arc::new(SimFiles::new(Arc::clone(&self.disk_state), self.boot, area, PathBuf::from(path)))
    }
}

/// Like a quota, a simulated disk shows that it is full only by failing writes.
impl Volume for SimDisk {
    fn usage(&self) -> Option<Usage> {
        None
    }

    fn probe(&self, _: u64) -> io::Result<()> {
        self.disk_state.lock().check_space()
    }
}

impl Disk for SimDisk {
    fn records(&self) -> Result<Arc<dyn Records>, StartError> {
        Ok(Arc::new(SimRecords::new(Arc::clone(&self.disk_state), self.boot)))
    }

    fn metadata(&self) -> Arc<dyn Files> {
        self.files(Area::Metadata, "raft")
    }

    fn snapshots(&self) -> Arc<dyn Files> {
        self.files(Area::Snapshots, "snapshots")
    }

    fn volume(&self) -> Arc<dyn Volume> {
        Arc::new(Self { disk_state: Arc::clone(&self.disk_state), boot: self.boot })
    }

    fn is_durable(&self) -> bool {
        true
    }

    fn released(&self) -> CancellationToken {
        let token = CancellationToken::new();
        token.cancel();
        token
    }
}
