//! The log's records on a simulated disk.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weft_raft::disk::{RecordBatch, Records};

use super::DiskState;

pub(super) struct SimRecords {
    disk_state: Arc<Mutex<DiskState>>,
    boot: u64,
}

impl SimRecords {
    pub(super) fn new(disk_state: Arc<Mutex<DiskState>>, boot: u64) -> Self {
        Self { disk_state, boot }
    }

    fn with<T>(&self, work: impl FnOnce(&mut DiskState) -> io::Result<T>) -> io::Result<T> {
        let mut disk_state = self.disk_state.lock();
        disk_state.check(self.boot)?;
        work(&mut disk_state)
    }
}

impl Records for SimRecords {
    fn path(&self) -> &Path {
        Path::new("raft/log")
    }

    fn metadata(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.with(|disk_state| Ok(disk_state.visible.metadata.get(name).cloned()))
    }

    fn entries(&self, from: u64, to: u64, each: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<()> {
        self.with(|disk_state| {
            disk_state.visible.entries.range(from..to).try_for_each(|(index, bytes)| each(*index, bytes))
        })
    }

    fn write(&self, batch: RecordBatch) -> io::Result<()> {
        self.with(|disk_state| disk_state.write(batch))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(DiskState::sync)
    }

    fn flush(&self) -> io::Result<()> {
        self.with(DiskState::flush)
    }

    /// A simulated disk keeps no removed entries.
    fn compact(&self) -> io::Result<()> {
        Ok(())
    }

    fn latency(&self) -> Duration {
        self.disk_state.lock().latency()
    }

    fn reopen(&self) -> io::Result<()> {
        self.with(DiskState::reopen)
    }
}
