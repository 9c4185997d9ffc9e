//! I16: after all faults have ended, there is soon a leader, all servers reach the same state, and reads and
//! writes work on every server.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use weft_model::{Command, KvOp, Reply};
use weft_raft::DiskState;
use weft_state::State;

use crate::cluster::Cluster;

const LEADER_MAX: Duration = Duration::from_secs(10);
/// The time in which a server measures its disk again, and in which its last report to the others expires.
const SPACE_MAX: Duration = Duration::from_secs(6);
const EQUAL_MAX: Duration = Duration::from_secs(30);

/// Returns the final state, which all servers have reached; `None` when they have not.
pub(crate) async fn check(cluster: &Cluster) -> Option<Arc<State>> {
    // A leader stays while the disks of a majority are full, so its existence does not show that they have recovered.
    let until = Instant::now() + SPACE_MAX;
    while knows_a_full_disk(cluster) && Instant::now() < until {
        sleep(Duration::from_millis(50)).await;
    }
    if knows_a_full_disk(cluster) {
        cluster.violated("I14", format!("a disk counts as full {SPACE_MAX:?} after it has got space"));
    }
    if !cluster.has_leader_within(LEADER_MAX).await {
        cluster.violated("I16", format!("no leader {LEADER_MAX:?} after all faults have ended"));
        return None;
    }
    for server in cluster.servers() {
        let write = Command::Kv(KvOp::set("fresh", format!("by {}", server.id)));
        if let Err(error) = server.store.propose(write).await {
            cluster.violated("I16", format!("server {} refuses a write: {error}", server.id));
        }
        if let Err(error) = server.raft.read_index().await {
            cluster.violated("I16", format!("server {} refuses a read: {error}", server.id));
        }
    }
    let until = Instant::now() + EQUAL_MAX;
    loop {
        let states: Vec<_> = cluster.servers().iter().map(|server| server.store.current()).collect();
        let first = states.first()?;
        if states.iter().all(|state| state.index() == first.index()) && states.len() == cluster.disks.len() {
            if states.iter().any(|state| **state != **first) {
                cluster.violated("I12", format!("states differ at index {} after recovery", first.index()));
            }
            return Some(Arc::clone(first));
        }
        if Instant::now() > until {
            let indexes: Vec<_> = states.iter().map(|state| state.index()).collect();
            cluster.violated("I16", format!("the servers are still at {indexes:?} after {EQUAL_MAX:?}"));
            return None;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Issues one more certificate serial number, which the check of invariant I7 needs.
pub(crate) async fn last_serial(cluster: &Cluster) -> Option<u64> {
    let server = cluster.servers().into_iter().next()?;
    match server.store.propose(Command::CaIssue { service: "web".into(), holder: None, until: None }).await {
        Ok((_, Reply::Serial(serial))) => Some(serial),
        Ok((_, Reply::Done | Reply::Swapped(_) | Reply::Txn(_) | Reply::Assigned(_))) => None,
        Err(error) => {
            cluster.violated("I16", format!("a write failed after all faults had ended: {error}"));
            None
        }
    }
}

fn knows_a_full_disk(cluster: &Cluster) -> bool {
    let mut members = cluster.servers().into_iter().flat_map(|server| server.raft.cluster_state().members);
    members.any(|member| member.disk == DiskState::Full)
}
