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

use openraft::raft::TransferLeaderRequest;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::core::Core;
use crate::transport::PeerAddress;
use crate::types::{StoredMembership, Vote};

/// The followers start elections one after another, this far apart, so that they do not split the votes. On
/// disks that sync in some milliseconds an election takes less time than this; on slower disks further
/// attempts follow.
const ELECTION_STAGGER: Duration = Duration::from_millis(80);

/// How long the leader's process may take to close its sockets when it ends.
const SOCKET_CLOSE_MAX: Duration = Duration::from_millis(20);

/// Held by each stream on which another server sends log entries. When the stream ends, it drops this value,
/// which starts the check whether the leader's process has ended.
pub(crate) struct LeaderWatch(pub(crate) Arc<Core>);

impl Drop for LeaderWatch {
    fn drop(&mut self) {
        self.0.append_stream_ended.notify_one();
    }
}

/// The leader that this server followed when a stream ended.
struct FollowedLeader {
    vote: Vote,
    address: PeerAddress,
    name: String,
    /// This server's position among the voters that may succeed the leader, from 0.
    election_rank: u32,
    voters: u32,
}

/// Checks the leader after each end of a stream, and starts elections if its process has ended.
pub(crate) async fn run(core: Arc<Core>) {
    let mut elections: Option<(Vote, AbortOnDropHandle<()>)> = None;

    loop {
        core.append_stream_ended.notified().await;
        let Some(leader) = followed_leader(&core).await else { continue };
        if !has_ended(&core, &leader.address).await {
            continue;
        }

        // A leader has several streams, and the last frames of each renew its lease.
        let vote = leader.vote;
        release_lease(&core, &vote, vote.leader_id.voted_for).await;

        let have_begun = elections.as_ref().is_some_and(|(lost, task)| *lost == vote && !task.is_finished());
        if !have_begun {
            tracing::debug!(server = leader.name, "the leader's process has ended: starting an election");
            elections = Some((vote, AbortOnDropHandle::new(weft_tasks::spawn(take_turns(Arc::clone(&core), leader)))));
        }
    }
}

/// Starts an election in each turn of this server, until a successor of the lost leader has committed an entry.
///
/// Until then, a rival that has passed its pre-vote can depose the winner. The rival lacks the winner's first entry, so
/// the winner has to run again. If other followers have granted it a lease by then, it has to wait for that to expire.
async fn take_turns(core: Arc<Core>, lost: FollowedLeader) {
    let is_later = |term: u64| term > lost.vote.leader_id.term;

    for pause in election_pauses(lost.election_rank, lost.voters, core.config.election_timeout) {
        sleep(pause).await;

        let is_replaced = core.progress.published().applied.is_some_and(|entry| is_later(entry.leader_id.term));
        if is_replaced || core.stop.is_cancelled() || core.progress.space.is_full() {
            return;
        }

        let vote = core.vote();
        let has_winner = vote.committed && is_later(vote.leader_id.term);
        if !has_winner && core.raft.trigger().elect(true).await.is_err() {
            return;
        }
    }
}

/// The pause before each election of the follower with this rank. The followers take turns in rounds.
///
/// On slow disks an election outlasts its turn, and the next one interrupts it. So the turns double in each round, until
/// they are as long as the usual election timeout. That timeout runs all the while, and alone after the last round.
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

/// The leader that this server follows, if this server may succeed it.
///
/// The question waits in openraft's queue behind the leader's last frames. The metrics may not show these yet, although
/// they grant a lease.
async fn followed_leader(core: &Core) -> Option<FollowedLeader> {
    let state = core.raft.with_raft_state(|state| (*state.vote_ref(), Arc::clone(state.membership_state.effective())));
    let (vote, membership) = state.await.ok()?;
    if !vote.committed {
        return None;
    }

    let leader = vote.leader_id.voted_for;
    let (election_rank, voters) = election_rank(&membership, core.id, leader)?;
    let server = membership.get_node(&leader)?;
    let address = core.peers.address(leader, &server.address);
    Some(FollowedLeader { vote, address, name: server.name.clone(), election_rank, voters })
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
