//! The status of this server in Raft, for operators and for readiness checks.

use std::collections::BTreeMap;

use openraft::{RaftMetrics, ServerState};

use crate::core::Core;
use crate::member::Server;
use crate::space::DiskState;
use crate::types::{LogId, Types};

/// The role of a server in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Candidate,
    Follower,
    /// Receives the log but does not vote.
    Learner,
    ShutDown,
}

/// A server's position in the cluster and in its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub role: Role,
    pub term: u64,
    /// The last entry in the log, committed or not.
    pub last_log_index: u64,
    pub commit_index: u64,
    /// The last entry applied from this server's own log. With a full disk, the state can be ahead of it.
    pub applied_index: u64,
    /// The last entry that the newest raft snapshot covers; 0 when there is none.
    pub last_snapshot_index: u64,
    /// The last entry that was purged from the log; 0 when there is none.
    pub purged_index: u64,
    pub leader: Option<u64>,
    /// The address of the Raft leader.
    pub leader_address: Option<String>,
    pub members: BTreeMap<u64, Server>,
    /// The number of times that the log has been synced since the start.
    pub log_syncs: u64,
    /// Whether the disk of the data directory has space.
    pub disk: DiskState,
}

impl Status {
    /// Combines openraft's metrics, which lag behind answered writes, with this server's own counters.
    pub(crate) fn new(metrics: &RaftMetrics<Types>, core: &Core) -> Self {
        let progress = &core.progress;
        let peers = &core.peers;
        let leader = core.leader_id(metrics);
        let applied_index = progress.applied_from_log().max(index(metrics.last_applied));
        let commit_index = index(metrics.local_committed).max(applied_index);

        // An address that was learned at run time overrides the one in the membership.
        let mut members: BTreeMap<u64, Server> = BTreeMap::new();
        for (id, server) in metrics.membership_config.nodes() {
            let address = peers.address(*id, &server.address).address;
            members.insert(*id, Server { address, ..server.clone() });
        }

        Self {
            role: reported_role(metrics, leader, core.id),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0).max(commit_index),
            commit_index,
            applied_index,
            last_snapshot_index: index(metrics.snapshot),
            purged_index: index(metrics.purged),
            leader,
            leader_address: leader.and_then(|id| members.get(&id)).map(|server| server.address.clone()),
            members,
            log_syncs: progress.syncs(),
            disk: progress.space.state(),
        }
    }
}

/// This server's role. If `leader` differs from the leader in openraft's metrics, as it can on a full disk, the role is
/// made to agree with `leader`.
fn reported_role(metrics: &RaftMetrics<Types>, leader: Option<u64>, own_id: u64) -> Role {
    let role = role(metrics.state);
    if leader == metrics.current_leader {
        return role;
    }

    match role {
        Role::Leader => Role::Follower,
        Role::Follower | Role::Candidate if leader == Some(own_id) => Role::Leader,
        Role::Follower | Role::Candidate | Role::Learner | Role::ShutDown => role,
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Follower => Role::Follower,
        ServerState::Learner => Role::Learner,
        ServerState::Shutdown => Role::ShutDown,
    }
}

fn index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}
