//! How a follower reacts when the stream of its leader breaks.
//!
//! ```text
//! stream ends ─> does the leader's port refuse? ─yes─> release the lease ─> pre-vote, in turn
//! ```
//!
//! When a process is killed, its connections break and its port refuses new ones, long before a heartbeat is
//! missed. Followers that see this need not wait until the lease of the old leader expires. A host that does
//! not answer at all may only be cut off, so its lease stays valid. A new leader still needs a quorum that
//! has released the lease, and reads never rely on a lease.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::time::sleep;

use crate::core::Core;
use crate::transport::PeerAddress;
use crate::types::{StoredMembership, Vote};

/// The followers start elections one after another, this far apart, so that they do not split the votes. On
/// disks that sync in some milliseconds an election takes less time than this; on slower disks further
/// attempts follow.
const ELECTION_STAGGER: Duration = Duration::from_millis(80);

/// How long the leader's process may take to close its sockets when it ends.
const SOCKET_CLOSE_MAX: Duration = Duration::from_millis(20);

/// Held by the stream on which another server sends log entries. When the stream ends, it drops this value,
/// which starts the check whether the leader's process has ended.
pub(crate) struct LeaderWatch {
    core: Arc<Core>,
    from: u64,
}

impl LeaderWatch {
    pub(crate) fn new(core: Arc<Core>, from: u64) -> Self {
        Self { core, from }
    }
}

impl Drop for LeaderWatch {
    fn drop(&mut self) {
        if self.core.stop.is_cancelled() {
            return;
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(on_stream_end(Arc::clone(&self.core), self.from));
        }
    }
}

/// The leader that this server followed until the leader's stream ended.
struct LostLeader {
    vote: Vote,
    address: PeerAddress,
    name: String,
    /// This server's position among the voters that may succeed the leader, from 0.
    election_rank: u32,
    voters: u32,
}

async fn on_stream_end(core: Arc<Core>, from: u64) {
    let Some(lost_leader) = lost_leader(&core, from).await else { return };
    if !has_ended(&core, &lost_leader.address).await {
        return;
    }
    tracing::debug!(server = lost_leader.name, "the leader's process has ended: starting an election");

    for pause in election_pauses(lost_leader.election_rank, lost_leader.voters, core.config.election_timeout) {
        release_lease(&core, &lost_leader.vote, from).await;
        let is_stopped = core.stop.run_until_cancelled(sleep(pause)).await.is_none();
        if is_stopped || core.progress.space.is_full() {
            return;
        }

        // The turns go on after a successor has won. A rival that has passed its pre-vote can still depose it, but cannot
        // win without the successor's first entry.
        if !has_successor(&core, &lost_leader.vote) && core.raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

/// The pause before each election of the follower with this rank. The followers take turns in rounds.
///
/// On slow disks an election outlasts its turn, and the next one interrupts it. So the turns double in each round, until
/// they are as long as the usual election timeout, which applies from then on.
fn election_pauses(rank: u32, voters: u32, election_timeout: Duration) -> Vec<Duration> {
    let mut turn = ELECTION_STAGGER;
    let mut pauses = vec![turn * rank + turn / 8];

    while turn < election_timeout {
        let rest_of_round = turn * (voters - rank);
        turn *= 2;
        pauses.push(rest_of_round + turn * rank);
    }
    pauses
}

/// Whether the leader's port refuses connections. Checks twice, because an ending process does not close all
/// its sockets at once.
async fn has_ended(core: &Core, leader: &PeerAddress) -> bool {
    if core.peers.transport.refuses_connections(leader.clone()).await {
        return true;
    }
    sleep(SOCKET_CLOSE_MAX).await;
    core.peers.transport.refuses_connections(leader.clone()).await
}

/// Releases the lease that this server has granted to the old leader, with a request to transfer the
/// leadership. The request names the old leader as the next one, so it has no other effect. If this server
/// has voted for another candidate since, the request has no effect at all.
pub(crate) async fn release_lease(core: &Core, vote: &Vote, leader: u64) {
    // An error means that Raft has ended, which the caller notices next.
    drop(core.raft.handle_transfer_leader(TransferLeaderRequest::new(*vote, leader, None)).await);
}

/// Whether the lost leader has a successor. If the votes were split, there is none, and the candidates continue in
/// turn.
fn has_successor(core: &Core, vote: &Vote) -> bool {
    let now = core.raft.metrics().borrow_watched().vote;
    now.committed && now.leader_id.term > vote.leader_id.term
}

/// The leader with the id `leader`, if this server follows it and may succeed it.
///
/// The question waits in openraft's queue behind the leader's last frames. The metrics may not show these yet, although
/// they grant a lease.
async fn lost_leader(core: &Core, leader: u64) -> Option<LostLeader> {
    let state = core.raft.with_raft_state(|state| (*state.vote_ref(), Arc::clone(state.membership_state.effective())));
    let (vote, membership) = state.await.ok()?;
    if !vote.committed || vote.leader_id.voted_for != leader {
        return None;
    }

    let (election_rank, voters) = election_rank(&membership, core.id, leader)?;
    let server = membership.get_node(&leader)?;
    let address = core.peers.address(leader, &server.address);
    Some(LostLeader { vote, address, name: server.name.clone(), election_rank, voters })
}

fn election_rank(membership: &StoredMembership, id: u64, leader: u64) -> Option<(u32, u32)> {
    let successors: Vec<u64> = membership.voter_ids().filter(|voter| *voter != leader).collect();
    let election_rank = successors.iter().position(|voter| *voter == id)?;
    Some((u32::try_from(election_rank).ok()?, u32::try_from(successors.len()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_followers_take_turns_that_double_in_each_round() {
        let starts = |rank| {
            let pauses = election_pauses(rank, 2, Duration::from_millis(400));
            Vec::from_iter((1..=pauses.len()).map(|count| pauses[..count].iter().sum::<Duration>().as_millis()))
        };

        assert_eq!(starts(0), [10, 170, 490, 1130]);
        assert_eq!(starts(1), [90, 330, 810, 1770]);
    }
}
