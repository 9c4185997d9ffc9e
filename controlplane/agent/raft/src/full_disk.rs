//! What a server does while its disk is full.
//!
//! ```text
//! Space ─> this task ─> survey of all servers ─> Reports ─> refusal of writes, autopilot, the leader's successor
//!                    └> hand the leadership over
//! mirror: committed entries of another server ─> State in memory        quorum_read: the read index without a leader
//! ```
//!
//! Such a server takes no part in Raft, which would need it to store entries and votes. It stays a member, forwards
//! writes, and keeps its state current in memory.

pub(crate) mod mirror;
pub(crate) mod quorum_read;
mod reports;
pub(crate) mod shorten;
pub(crate) mod survey;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::timeout_at;
use tokio_util::task::AbortOnDropHandle;

use crate::blocking::blocking;
use crate::core::{Core, Leader};
use crate::leader_transfer;
use crate::membership::{is_quorum, metrics, since_last_answer};
use crate::space::{DiskState, LOOK_EVERY, Space};

pub(crate) use reports::{Reports, full_voters, is_blocked};

/// How often a disk that is not full is measured, besides at writes.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Watches this server's disk forever. While the disk is full, the server starts no election, and hands its leadership
/// over if it can. The other servers are told of every change, and regularly while space is short.
pub(crate) async fn run(core: Arc<Core>) {
    let space = &core.progress.space;
    let mut previous = DiskState::Ok;
    let mut handover: Option<AbortOnDropHandle<()>> = None;

    loop {
        // `admit(0)` measures the disk, and is false while it is marked as full. `try_resume` clears that mark if there
        // is space again.
        if !space.admit(0) {
            try_resume(Arc::clone(space)).await;
        }

        let state = space.state();
        core.raft.runtime_config().elect(state != DiskState::Full && !core.config.awaits_recovery);
        if state != previous {
            log_change(&core, previous, state);
        }

        if state == DiskState::Full {
            // Ask the other servers who leads: openraft cannot follow a new leader without storing a vote.
            observe_leader(&core).await;
            if can_hand_over(&core) && handover.as_ref().is_none_or(AbortOnDropHandle::is_finished) {
                handover = Some(AbortOnDropHandle::new(weft_tasks::spawn(hand_over(Arc::clone(&core)))));
            }
        } else if state == DiskState::Low || state != previous {
            // The question carries the state of this disk. The answers are not needed here.
            survey::ask_all(&core).count().await;
        }

        previous = state;
        let pause = if state == DiskState::Full { LOOK_EVERY } else { MEASURE_EVERY };
        drop(timeout_at(weft_tasks::next_tick(pause), space.wait_for(|now| now != state)).await);
    }
}

/// Lets writes continue if the disk has space again.
async fn try_resume(space: Arc<Space>) {
    let resuming = blocking(move || {
        space.try_resume();
        Ok(())
    });
    // The work fails only when the runtime ends.
    drop(resuming.await);
}

/// Asks the other servers who leads, because openraft cannot follow a new leader without storing its vote.
pub(crate) async fn observe_leader(core: &Core) {
    let positions: Vec<_> = survey::ask_all(core).collect().await;
    let (term, leader) = survey::leader(&positions);
    if core.is_only_voter() {
        core.reports.observe(term, Some(core.id));
    } else if leader == Some(core.id) {
        // openraft knows first when this server stops leading.
        core.reports.forget_leader();
    } else {
        core.reports.observe(term, leader);
    }
}

/// Whether this server leads, and the other servers could commit entries without it. Otherwise it stays the leader, and
/// so goes on confirming reads and renewing sessions.
fn can_hand_over(core: &Core) -> bool {
    if core.leader() != Leader::Local {
        return false;
    }
    let metrics = metrics(core);
    let can_write = |id: u64| {
        let answers = since_last_answer(&metrics, id).is_some_and(|silence| silence < core.config.election_timeout);
        answers && core.disk_of(id) != DiskState::Full
    };
    is_quorum(metrics.membership_config.get_joint_config(), can_write)
}

async fn hand_over(core: Arc<Core>) {
    tracing::info!("handing the leadership over, because this server's disk is full");
    // After a failure the next round tries again, unless the other servers have elected a leader by then.
    drop(leader_transfer::transfer(&core, None).await);
}

/// Logs a change of the disk's state. A full disk that is now only low on space gets two lines.
fn log_change(core: &Core, previous: DiskState, state: DiskState) {
    let usage = core.progress.space.usage();
    let available_bytes = usage.map(|usage| usage.available_bytes);
    let available_inodes = usage.and_then(|usage| usage.available_files);

    if previous == DiskState::Full {
        tracing::info!(available_bytes, "the disk of the data directory has space again: this server stores writes");
    }

    match state {
        DiskState::Full => tracing::error!(
            available_bytes,
            available_inodes,
            "the disk of the data directory is full, or its quota is used up: this server stores no writes until there \
             is space"
        ),
        DiskState::Low => tracing::warn!(
            available_bytes,
            available_inodes,
            "the disk of the data directory is low on space: free some, or enlarge it, before writes are refused"
        ),
        DiskState::Ok if previous == DiskState::Low => {
            tracing::info!(available_bytes, "the disk of the data directory has enough space again");
        }
        DiskState::Ok => {}
    }
}
