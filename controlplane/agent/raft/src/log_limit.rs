//! Limits the size of the Raft log in bytes. openraft counts only entries, and one entry can have half a megabyte.
//!
//! The entries get only a part of the limit. RocksDB needs the rest for its write-ahead logs, and for a second copy of the
//! entries while it compacts after a purge.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use crate::blocking::blocking;
use crate::core::Core;
use crate::log_store::Sizes;
use crate::space::DiskState;

/// The limit is at least this many times the size of a raft snapshot. Otherwise a server with a large state would write
/// raft snapshots all the time, and a follower that receives one could not catch up.
const SNAPSHOTS_MIN: u64 = 4;

/// How often to check whether a step is complete.
const PAUSE: Duration = Duration::from_millis(50);

/// The time after which a step without a result is repeated, such as a raft snapshot that did not fit on the disk.
const RETRY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Write a raft snapshot, unless one is being sent to a follower.
    Snapshot,
    /// Write a raft snapshot in any case.
    UrgentSnapshot,
    /// Purge entries as soon as each connected follower has them.
    Purge { upto: u64 },
    /// Purge entries even if a slow follower then needs a raft snapshot. If that frees too little, also write one.
    UrgentPurge { upto: u64 },
}

/// Requests raft snapshots and purges as the log grows. Runs until the server stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut last_request = None;
    let mut retry_at = Instant::now();

    while let Some(storage) = core.storage() {
        let snapshot_index = core.raft.metrics().borrow_watched().snapshot.map_or(0, |last| last.index);
        let sizes = storage.log.sizes();
        let limit = core.config.log_bytes_max;

        let mut step = next_step(&sizes, snapshot_index, limit);
        if step.is_some() {
            let snapshots = Arc::clone(&storage.snapshots);
            let snapshot_bytes = blocking(move || snapshots.current_bytes()).await.unwrap_or(0);
            step = next_step(&sizes, snapshot_index, limit.max(SNAPSHOTS_MIN * snapshot_bytes));
        }
        // The handles keep the data directory locked.
        drop(storage);

        let Some(step) = step else {
            core.progress.log_grown.notified().await;
            continue;
        };
        if last_request != Some((step, snapshot_index)) || Instant::now() >= retry_at {
            last_request = Some((step, snapshot_index));
            retry_at = Instant::now() + RETRY;
            perform(&core, step, snapshot_index).await;
        }
        sleep(PAUSE).await;
    }
}

/// A purge leaves twice the distance between raft snapshots, so that the older one can replace a damaged newer one.
fn next_step(sizes: &Sizes, snapshot_index: u64, limit: u64) -> Option<Step> {
    let distance = limit / 8;
    let bytes = sizes.bytes_after(0);
    if bytes <= 3 * distance {
        return (sizes.bytes_after(snapshot_index) > distance).then_some(Step::Snapshot);
    }

    // Writes can outrun each raft snapshot, so an urgent purge does not wait for a newer one.
    let upto = sizes.index_leaving(2 * distance);
    let covered_bytes = bytes - sizes.bytes_after(snapshot_index);
    if bytes > 4 * distance && covered_bytes > 0 {
        Some(Step::UrgentPurge { upto: upto.min(snapshot_index) })
    } else if upto > snapshot_index {
        Some(Step::UrgentSnapshot)
    } else {
        Some(Step::Purge { upto })
    }
}

/// A trigger fails only when Raft has ended.
async fn perform(core: &Core, step: Step, snapshot_index: u64) {
    let needs_snapshot = match step {
        Step::Snapshot | Step::UrgentSnapshot => true,
        Step::Purge { upto } => {
            drop(core.raft.trigger().purge_log(upto).await);
            false
        }
        Step::UrgentPurge { upto } => {
            drop(core.raft.trigger().purge_log(upto).await);
            core.progress.set_urgent_purge(upto);
            upto == snapshot_index
        }
    };
    if !needs_snapshot {
        return;
    }

    // While space is short, `full_disk::shorten` requests the raft snapshots, and seldom repeats one that does not fit.
    if core.progress.space.state() != DiskState::Ok || core.progress.applied_from_log() <= snapshot_index {
        return;
    }
    core.progress.set_snapshot_urgent(step != Step::Snapshot);
    core.progress.request_snapshot();
    drop(core.raft.trigger().snapshot().await);
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn only_entries_that_a_raft_snapshot_covers_are_purged() {
        for (entries, snapshot_index, expected) in [
            (10, 0, None),
            (11, 0, Some(Step::Snapshot)),
            (30, 22, None),
            (31, 22, Some(Step::Purge { upto: 11 })),
            (31, 10, Some(Step::UrgentSnapshot)),
            (41, 22, Some(Step::UrgentPurge { upto: 21 })),
            (90, 40, Some(Step::UrgentPurge { upto: 40 })),
            (90, 0, Some(Step::UrgentSnapshot)),
        ] {
            let mut sizes = Sizes::default();
            for index in 1..=entries {
                sizes.append(index, MIB);
            }
            assert_eq!(next_step(&sizes, snapshot_index, 80 * MIB), expected, "{entries} entries");
            assert_eq!(next_step(&sizes, snapshot_index, u64::MAX), None);
        }
    }
}
