//! Linearizable reads while full disks keep the servers from electing or confirming a leader.
//!
//! Every acknowledged write is on the disks of a quorum. So a committed state is current if the logs of a quorum end
//! within it. If the answers leave open whether the last entries are committed, the read is refused.

use std::collections::BTreeSet;

use futures::StreamExt;
use tokio::time::Instant;

use super::mirror;
use super::survey::{self, Position};
use crate::core::Core;
use crate::membership::is_quorum;
use crate::types::LogId;

/// The entry up to which a state must be applied to be current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadPoint {
    pub(super) last: LogId,
    /// The last entry that a server knows to be committed. Later ones are committed because a quorum has them, which
    /// holds only up to a change of the voters.
    pub(super) known: Option<LogId>,
}

impl ReadPoint {
    fn known(last: LogId) -> Self {
        Self { last, known: Some(last) }
    }
}

/// Brings this server's state up to everything that was committed before the call, and returns its log index.
pub(crate) async fn read_index(core: &Core) -> Option<u64> {
    let asked_at = Instant::now();
    if core.is_only_voter() {
        // Every entry on the disk of the only voter is committed, whether it leads or not.
        let last = core.storage()?.log.last_durable()?;
        mirror::catch_up(core, ReadPoint::known(last)).await?;
    } else {
        loop {
            let members = core.progress.published().membership;
            mirror::catch_up(core, find_point(core, members.get_joint_config()).await?).await?;
            // A quorum of former voters does not know what the later ones have committed.
            if core.progress.published().membership.log_id() == members.log_id() {
                break;
            }
        }
    }
    core.reports.record_current(asked_at);
    Some(core.progress.applied())
}

/// Asks all servers, and returns as soon as their answers suffice.
async fn find_point(core: &Core, voters: &[BTreeSet<u64>]) -> Option<ReadPoint> {
    let mut answers = survey::ask_all(core);
    let mut positions = Vec::new();
    loop {
        positions.push(answers.next().await?);
        if let Some(point) = decide(voters, &positions) {
            // A former leader that reads here must not go on to renew sessions as the leader.
            let (term, leader) = survey::leader(&positions);
            if term > core.term() {
                core.reports.observe(term, leader);
            }
            return Some(point);
        }
    }
}

/// Finds the entry up to which a state must be applied to be current. `None` if the servers' positions do not prove
/// one.
fn decide(voters: &[BTreeSet<u64>], positions: &[Position]) -> Option<ReadPoint> {
    let answers = Answers { voters, positions };

    // Raft's read index: a leader's commit index is current if no quorum has moved on to a later term.
    for commit in positions.iter().filter_map(|position| position.leads_at) {
        if answers.prove_nothing_newer(|position| position.term() <= commit.leader_id.term) {
            return Some(ReadPoint::known(commit));
        }
    }

    // Without such a leader, take the last entry that is certainly committed, if the logs of a quorum end within it.
    let known = positions.iter().filter_map(|position| position.applied).max();
    let log_ends = positions.iter().filter_map(|position| position.last);
    let last_proven = log_ends.filter(|end| answers.prove_committed(*end)).max();
    let last = last_proven.max(known)?;
    let is_current = answers.prove_nothing_newer(|position| position.last.is_none_or(|end| end.index <= last.index));
    is_current.then_some(ReadPoint { last, known })
}

/// The positions that servers have reported so far.
struct Answers<'a> {
    voters: &'a [BTreeSet<u64>],
    positions: &'a [Position],
}

impl Answers<'_> {
    fn server_reports(&self, id: u64, fits: impl Fn(&Position) -> bool) -> bool {
        self.positions.iter().any(|position| position.id == id && fits(position))
    }

    fn quorum_reports(&self, fits: impl Fn(&Position) -> bool) -> bool {
        is_quorum(self.voters, |id| self.server_reports(id, &fits))
    }

    /// Whether a quorum has nothing newer. A fenced server may run on an older copy of its data, so its answer counts
    /// only if all voters agree.
    fn prove_nothing_newer(&self, has_nothing_newer: impl Fn(&Position) -> bool) -> bool {
        if self.quorum_reports(|position| !position.is_fenced && has_nothing_newer(position)) {
            return true;
        }
        self.quorum_reports(&has_nothing_newer)
            && self.voters.iter().flatten().all(|id| self.server_reports(*id, &has_nothing_newer))
    }

    /// Raft's commit rule: a quorum has stored the entry in the entry's own term. The leader of that term must have
    /// ended, because it may not know of the commit, and would confirm an earlier state to the next reader.
    fn prove_committed(&self, entry: LogId) -> bool {
        let term = entry.leader_id.term;
        let leader_has_ended = self.positions.iter().any(|position| {
            position.term() == term && position.elected() == Some(position.id) && position.is_term_inherited
        });
        leader_has_ended && self.quorum_reports(|position| position.term() == term && position.last >= Some(entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::log_id;
    use crate::types::Vote;

    /// A server in term 2, whose leader is server 1.
    fn at(id: u64, last: u64, applied: u64) -> Position {
        let last = Some(log_id(2, last));
        let applied = Some(log_id(2, applied));
        Position { id, vote: Some(Vote::new_committed(2, 1)), last, applied, ..Position::default() }
    }

    fn index(positions: &[Position]) -> Option<u64> {
        decide(&[BTreeSet::from([1, 2, 3])], positions).map(|point| point.last.index)
    }

    #[test]
    fn a_state_is_current_if_the_logs_of_a_quorum_end_within_it() {
        assert_eq!(index(&[at(2, 9, 9)]), None);
        assert_eq!(index(&[at(2, 9, 9), at(4, 9, 9)]), None, "a learner does not count");
        assert_eq!(index(&[at(2, 9, 9), at(3, 7, 5)]), Some(9));
        assert_eq!(index(&[at(2, 10, 9), at(3, 9, 9)]), None, "server 1 may have acknowledged entry 10");
        assert_eq!(index(&[at(2, 10, 9), at(3, 9, 9), at(1, 9, 9)]), Some(9));
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        assert_eq!(decide(&joint, &[at(2, 9, 9), at(3, 9, 9)]), None);
    }

    #[test]
    fn a_server_that_may_be_an_older_copy_counts_only_if_all_answer() {
        let fenced = |id| Position { is_fenced: true, ..at(id, 9, 9) };
        assert_eq!(index(&[fenced(2), at(3, 9, 9)]), None, "servers 1 and 2 may have acknowledged entry 10");
        assert_eq!(index(&[fenced(2), at(3, 9, 9), at(1, 10, 9)]), None);
        assert_eq!(index(&[fenced(1), fenced(2), fenced(3)]), Some(9));
    }

    #[test]
    fn a_leader_counts_until_a_quorum_is_in_a_later_term() {
        let leader = Position { leads_at: Some(log_id(2, 9)), ..at(1, 10, 8) };
        assert_eq!(index(&[leader.clone(), at(2, 10, 8)]), Some(9));
        assert_eq!(index(&[leader, Position { vote: Some(Vote::new(3, 3)), ..at(2, 10, 8) }]), None);
    }

    #[test]
    fn an_entry_on_a_quorum_counts_only_in_its_term_and_after_its_leader_has_ended() {
        let restarted = Position { is_term_inherited: true, ..at(1, 11, 8) };
        assert_eq!(index(&[restarted.clone(), at(2, 10, 8), at(3, 9, 8)]), Some(10));
        assert_eq!(index(&[at(1, 11, 8), at(2, 10, 8), at(3, 9, 8)]), None);
        assert_eq!(index(&[restarted.clone(), at(2, 10, 8)]), None, "server 3 may have entry 11");
        let later = Position { vote: Some(Vote::new(3, 3)), ..at(2, 11, 8) };
        assert_eq!(index(&[restarted, later]), None);
    }
}
