//! Shortens the log while the disk lacks space.
//!
//! The disk may have less space than the log's limit allows. A raft snapshot replaces the entries, if it fits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::core::{Core, Storage};
use crate::space::DiskState;

/// A smaller log is left alone: RocksDB frees only whole files, and lagging servers would need a raft snapshot.
const BYTES_MIN: u64 = 8 << 20;

/// The number of entries below the raft snapshot that stay in the log, for servers that lag by moments.
const ENTRIES_KEPT: u64 = 16;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// While the disk is low on space or full, requests raft snapshots early and purges the log entries that they cover.
/// Runs until the server stops.
pub(crate) async fn run(core: Arc<Core>) {
    let space = &core.progress.space;
    // The smallest size of the log since a raft snapshot was last requested, and the state of the disk at that request.
    let mut smallest_bytes = 0;
    let mut state_at_request = DiskState::Ok;
    let mut purged_upto = 0;

    loop {
        space.wait_for(|state| state != DiskState::Ok).await;
        let Some(storage) = core.storage() else { return };
        let state = space.state();
        let (bytes, snapshot_bytes) = blocking(move || sizes(&storage)).await.unwrap_or_default();
        smallest_bytes = bytes.min(smallest_bytes);

        // A raft snapshot must not cost more than it frees, and one that does not fit is tried again only rarely.
        let has_grown = bytes - smallest_bytes >= BYTES_MIN.max(snapshot_bytes).max(smallest_bytes / 8);
        let is_large = bytes >= BYTES_MIN.max(snapshot_bytes);
        let has_become_full = state == DiskState::Full && state_at_request != DiskState::Full;
        if has_grown || (is_large && has_become_full) {
            smallest_bytes = bytes;
            state_at_request = state;
            core.progress.request_snapshot();
            // A trigger fails only when Raft has ended.
            drop(core.raft.trigger().snapshot().await);
        }

        let snapshot_index = core.raft.metrics().borrow_watched().snapshot.map_or(0, |last| last.index);
        let upto = snapshot_index.saturating_sub(ENTRIES_KEPT);
        if is_large && upto > purged_upto {
            tracing::info!(upto, bytes, "purging the Raft log early, because the disk lacks space");
            purged_upto = upto;
            drop(core.raft.trigger().purge_log(upto).await);
        }

        drop(timeout(LOOK_EVERY, space.wait_for(|now| now != state)).await);
        if space.state() == DiskState::Ok {
            smallest_bytes = 0;
            state_at_request = DiskState::Ok;
        }
    }
}

/// The bytes that a purge of the whole log would free, and the size of the newest raft snapshot. Blocks.
fn sizes(storage: &Storage) -> io::Result<(u64, u64)> {
    Ok((storage.log.purgeable_bytes()?, storage.snapshots.current_bytes()?))
}
