//! Gives a connected majority a leader in the cases in which Raft's elections alone do not.
//!
//! ```text
//! a leader lacks acknowledgements,  ─> probe ─┬─ it reaches no quorum ────────────────> it falls silent
//! or its disk or its commits stall            ├─ a follower could do better ──────────> it hands the leadership over
//!                                             └─ a server beyond its reach could ─────> it falls silent
//! a voter has long had no leader    ─> probe ─── it reaches a quorum, but its log lags ─> it fetches the missing entries
//! ```
//!
//! A probe touches neither a disk nor openraft's core, so it tells a cut link from a slow server. A cluster that is
//! merely slow keeps its leader, and a healthy one sends no probes. `docs/decisions/0057` has the reasons.

pub(crate) mod catch_up;
mod disk_latency;
pub(crate) mod probe;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep_until, timeout};
use weft_model::mutant::{Mutant, active};

use crate::core::Core;
use crate::heartbeat_switch::has_other_members;
use crate::leader_transfer;
use crate::types::{LogId, Metrics};
use probe::{Answers, Successor};

pub(crate) use disk_latency::DiskLatency;

/// Watches this server's part in Raft. Runs until Raft ends.
pub(crate) async fn run(core: Arc<Core>) {
    let mut commits = CommitWatch { committed: None, since: Instant::now() };
    let mut server_metrics = core.raft.server_metrics();
    loop {
        sleep_until(weft_tasks::next_tick(core.config.heartbeat)).await;

        let condition = Condition::of(&core, &core.raft.metrics().borrow_watched(), &mut commits);
        let is_silent = condition == Condition::Struggling && must_give_way(&core).await;
        set_silent(&core, is_silent).await;

        if condition == Condition::Leaderless {
            catch_up::run(&core).await;
        } else {
            core.progress.is_ready_to_lead.store(false, Ordering::Relaxed);
        }

        if condition == Condition::Healthy && !has_other_members(&server_metrics.borrow_and_update()) {
            // A server on its own has nothing to watch. The wait fails only if Raft has ended.
            let Ok(()) = server_metrics.changed().await else { return };
            commits.since = Instant::now();
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Healthy,
    /// This server leads, but no quorum answers its heartbeats, its disk hangs, or it commits nothing.
    Struggling,
    /// This server votes, and has had no leader for longer than an election takes.
    Leaderless,
}

impl Condition {
    fn of(core: &Core, metrics: &Metrics, commits: &mut CommitWatch) -> Self {
        let commit_wait = commits.waiting_for(metrics);
        let voters = || metrics.membership_config.voter_ids();
        if voters().all(|voter| voter == core.id) {
            return Self::Healthy;
        }

        if !metrics.state.is_leader() {
            let is_leaderless = core.last_contact.elapsed() > core.config.stall_max();
            return if is_leaderless && voters().any(|voter| voter == core.id) {
                Self::Leaderless
            } else {
                Self::Healthy
            };
        }

        let silence = match &metrics.last_quorum_acked {
            Some(acknowledged) => acknowledged.elapsed(),
            None => commit_wait,
        };
        let stall = commit_wait.max(core.progress.disk_latency.pending());
        if silence > core.config.election_timeout || stall > core.config.stall_max() {
            Self::Struggling
        } else {
            Self::Healthy
        }
    }
}

/// Measures how long a leader has had entries to commit without committing any.
struct CommitWatch {
    committed: Option<LogId>,
    since: Instant,
}

impl CommitWatch {
    fn waiting_for(&mut self, metrics: &Metrics) -> Duration {
        let committed = metrics.local_committed;
        let is_waiting = metrics.state.is_leader() && metrics.last_log_index > committed.map(|entry| entry.index);
        if !is_waiting || committed != self.committed {
            *self = Self { committed, since: Instant::now() };
        }
        self.since.elapsed()
    }
}

/// Whether a struggling leader must fall silent, because the followers that still hear it vote for nobody else. Hands the
/// leadership over instead where that is possible.
async fn must_give_way(core: &Core) -> bool {
    let hangs = core.progress.disk_latency.pending() > core.config.stall_max();
    let is_replaced = |answers: &Answers| answers.highest_term() > core.term();
    let suffice =
        |answers: &Answers| is_replaced(answers) || answers.is_working_quorum() || (hangs && answers.is_quorum());
    let answers = probe::ask_until(core, suffice).await;

    // The answer to its next heartbeat tells a leader of its successor.
    if is_replaced(&answers) {
        return false;
    }
    if !answers.is_quorum() {
        return !active(Mutant::LeaderWithoutQuorumStays);
    }
    if (answers.is_working_quorum() && !hangs) || active(Mutant::StalledLeaderStays) {
        return false;
    }

    match probe::find_successor(core).await {
        Some(Successor::Follower(id)) => {
            hand_over(core, id).await;
            false
        }
        Some(Successor::BeyondReach) => true,
        None => false,
    }
}

async fn set_silent(core: &Core, is_silent: bool) {
    let was_silent = core.progress.set_silent(is_silent.then(|| core.term()));
    if is_silent && !was_silent {
        tracing::warn!("this leader reaches no majority of working servers, and lets the others elect a new one");
    }

    if was_silent && !is_silent {
        // Replication has been backing off. If Raft has ended, there is nothing to resume.
        drop(timeout(core.config.heartbeat, core.raft.trigger().reset_backoff(core.member_ids())).await);
    }
}

async fn hand_over(core: &Core, successor: u64) {
    tracing::warn!("handing the leadership over, because the disk of this server or of its followers does not respond");
    // openraft's core may be waiting for the disk too. It then sends no heartbeats, so the others hold an election.
    drop(timeout(core.config.handover(), leader_transfer::transfer(core, Some(successor))).await);
}
