//! What the Raft log and the state machine have done so far, which is ahead of openraft's metrics.
//!
//! openraft updates its metrics after it has answered a write, so a caller would not find its own entry in
//! them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use weft_state::{Changes, State, Store};

use crate::liveness::DiskLatency;
use crate::space::Space;
use crate::types::{LogId, StoredMembership, Types};

#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) space: Arc<Space>,
    pub(crate) disk_latency: DiskLatency,
    /// Whether this server has no leader, and has reached a quorum of working servers with its last probe.
    pub(crate) is_ready_to_lead: AtomicBool,
    /// Notified whenever the log has grown by some hundred kilobytes.
    pub(crate) log_grown: Notify,
    /// When this server last logged that another one was recovered with different members.
    pub(crate) recovery_conflict_logged_at: Mutex<Option<Instant>>,
    published: Mutex<Published>,
    applied: watch::Sender<u64>,
    applied_from_log: AtomicU64,
    syncs: AtomicU64,
    snapshot_transfers: AtomicUsize,
    snapshot_requested: AtomicBool,
    snapshot_urgent: AtomicBool,
    urgent_purge: AtomicU64,
    /// The term in which this server leads without reaching a quorum.
    silent_term: Mutex<Option<u64>>,
    /// The end that the log had before it was cut at a gap, until the log has reached that end again.
    former_log_end: Mutex<Option<LogId>>,
}

/// The position in the log of the state that readers see.
#[derive(Clone, Default)]
pub(crate) struct Published {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Arc<StoredMembership>,
}

impl Published {
    pub(crate) fn next_index(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index + 1)
    }
}

/// Counts a raft snapshot as being sent until this value is dropped.
pub(crate) struct SnapshotTransfer(Arc<Progress>);

impl Progress {
    /// Makes a state visible to readers, unless they see a later one: after a full disk, the state machine is behind the
    /// [mirror](crate::full_disk::mirror). `changes` may begin before the visible state.
    /// Returns the state that was published before.
    pub(crate) fn publish(
        &self,
        store: &Store,
        position: Published,
        state: Arc<State>,
        changes: &Changes,
    ) -> Arc<State> {
        let mut published = self.published.lock();
        let former = store.current();
        if position.next_index() >= published.next_index() {
            store.publish(state, changes);
            self.applied.send_replace(position.applied.map_or(0, |applied| applied.index));
            *published = position;
        }
        former
    }

    pub(crate) fn published(&self) -> Published {
        self.published.lock().clone()
    }

    pub(crate) fn published_with_state(&self, store: &Store) -> (Published, Arc<State>) {
        let published = self.published.lock();
        (published.clone(), store.current())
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

    /// Sets whether the next raft snapshot is written even while another one is being sent.
    pub(crate) fn set_snapshot_urgent(&self, is_urgent: bool) {
        self.snapshot_urgent.store(is_urgent, Ordering::Relaxed);
    }

    pub(crate) fn take_snapshot_urgency(&self) -> bool {
        self.snapshot_urgent.swap(false, Ordering::Relaxed)
    }

    /// Stops slow followers from delaying a purge that openraft has been asked for.
    pub(crate) fn set_urgent_purge(&self, upto: u64) {
        self.urgent_purge.fetch_max(upto, Ordering::Relaxed);
    }

    /// Whether a follower whose log ends at `matched` needs entries that the log has no room for.
    pub(crate) fn delays_urgent_purge(&self, matched: LogId) -> bool {
        matched.index < self.urgent_purge.load(Ordering::Relaxed)
    }

    /// Stops this server's heartbeats and replication in a term, or with `None` resumes them. Returns whether they were
    /// stopped.
    pub(crate) fn set_silent(&self, term: Option<u64>) -> bool {
        std::mem::replace(&mut *self.silent_term.lock(), term).is_some()
    }

    pub(crate) fn is_silent(&self, term: u64) -> bool {
        *self.silent_term.lock() == Some(term)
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

    pub(crate) fn set_applied_from_log(&self, index: u64) {
        self.applied_from_log.store(index, Ordering::Relaxed);
    }

    /// The index of the last entry that the state machine has applied from this server's own log.
    pub(crate) fn applied_from_log(&self) -> u64 {
        self.applied_from_log.load(Ordering::Relaxed)
    }

    /// The index of the last log entry that the visible state includes.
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
