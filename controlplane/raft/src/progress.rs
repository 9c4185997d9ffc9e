//! Counters of the Raft log and the state machine, which are ahead of openraft's metrics.
//!
//! openraft updates its metrics after it has answered a write, so a caller would not find its own entry in
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::types::{LogId, Types};

#[derive(Default)]
pub(crate) struct Progress {
    applied: watch::Sender<u64>,
    syncs: AtomicU64,
    snapshot_transfers: AtomicUsize,
    snapshot_requested: AtomicBool,
    /// The end that the log had before it was cut at a gap, until the log has reached that end again.
    former_log_end: Mutex<Option<LogId>>,
}

/// Counts a raft snapshot as being sent until this value is dropped.
pub(crate) struct SnapshotTransfer(Arc<Progress>);

impl Progress {
    pub(crate) fn set_applied(&self, index: u64) {
        self.applied.send_replace(index);
    }

    /// Waits until the log entry at `index` has been applied. Cannot fail, because the sender lives as long as `self`.
    pub(crate) async fn wait_applied(&self, index: u64) {
        drop(self.applied.subscribe().wait_for(|applied| *applied >= index).await);
    }

    pub(crate) fn begin_snapshot_transfer(self: &Arc<Self>) -> SnapshotTransfer {
        self.snapshot_transfers.fetch_add(1, Ordering::Relaxed);
        SnapshotTransfer(Arc::clone(self))
    }

    /// The number of raft snapshots that are being sent to followers.
    pub(crate) fn snapshot_transfers(&self) -> usize {
        self.snapshot_transfers.load(Ordering::Relaxed)
    }

    /// Requests that a raft snapshot is written, even if few log entries have been applied since the last one.
    pub(crate) fn request_snapshot(&self) {
        self.snapshot_requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.snapshot_requested.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn former_log_end(&self) -> Option<LogId> {
        *self.former_log_end.lock()
    }

    /// Replaces the former end of the log, and returns the previous value.
    pub(crate) fn set_former_log_end(&self, end: Option<LogId>) -> Option<LogId> {
        std::mem::replace(&mut self.former_log_end.lock(), end)
    }

    /// Refuses a candidate, this server or another one, that lacks entries which this server has acknowledged and then
    /// cut from its log. Raft compares the candidate only with the entries that the log still has.
    pub(crate) fn check_candidate(&self, request: &VoteRequest<Types>) -> Result<(), String> {
        match self.former_log_end() {
            Some(end) if request.last_log_id < Some(end) => {
                Err(format!("this server repairs its raft log, and votes only for a log that reaches {end}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn count_sync(&self) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    /// The index of the last applied log entry.
    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// The number of times that the log has been synced to the disk.
    pub(crate) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        self.0.snapshot_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}
