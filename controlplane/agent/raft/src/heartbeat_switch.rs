//! Turns heartbeats off while this server is the only member of its cluster, where they would only wake it.
//!
//! This is a task of its own, so that turning them on again never waits for a disk.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;

use crate::core::Core;
use crate::types::ServerMetrics;

/// Follows the members of the cluster until Raft ends.
pub(crate) async fn run(core: Arc<Core>) {
    let mut metrics = core.raft.server_metrics();
    loop {
        let has_receiver = has_other_members(&metrics.borrow_and_update());
        let switches = core.raft.runtime_config();
        if switches.is_heartbeat_enabled() != has_receiver {
            switches.heartbeat(has_receiver);
        }

        let Ok(()) = metrics.changed().await else { return };
    }
}

/// Whether the cluster has another voter or a learner, or one whose removal is not committed yet.
pub(crate) fn has_other_members(metrics: &ServerMetrics) -> bool {
    let mut members = metrics.membership_config.nodes().chain(metrics.committed_membership_config.nodes());
    members.any(|(id, _)| *id != metrics.id)
}
