//! Transfer of the leadership to another server.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::core::{Core, Leader};
use crate::membership::{ChangeError, display_name, metrics, refused, since_last_answer};
use crate::space::DiskState;
use crate::types::Metrics;

/// A leader does not remove itself: it transfers the leadership, and the new leader makes the change.
pub(crate) async fn transfer_away(core: &Core, id: u64) -> Result<(), ChangeError> {
    if id != core.id {
        return Ok(());
    }
    transfer(core, None).await?;
    Err(ChangeError::NotLeader)
}

pub(crate) async fn transfer(core: &Core, to: Option<u64>) -> Result<(), ChangeError> {
    if to == Some(core.id) {
        return Ok(());
    }
    let to = successor(core, to).await?;
    core.raft.trigger().transfer_leader(to).await.map_err(|fatal| ChangeError::Unknown(fatal.to_string()))?;
    let until = Instant::now() + core.config.handover();
    while Instant::now() < until {
        if matches!(core.leader(), Leader::Remote(_)) {
            return Ok(());
        }
        sleep(Duration::from_millis(5)).await;
    }
    // The attempted leadership transfer has stopped this server's heartbeats, so there will be an election in any case.
    Err(ChangeError::Unknown(format!("{} did not become the leader in time", display_name(&metrics(core), to))))
}

/// Chooses the next leader: `to` if it is fit to lead, or without `to` the fit voter with the longest log. Retries for
/// a moment, because a leader that was just elected has no answers from other servers yet. Another voter is fit if its
/// disk is not full and it has answered within the election timeout.
async fn successor(core: &Core, to: Option<u64>) -> Result<u64, ChangeError> {
    let until = Instant::now() + core.config.election_timeout * 2;
    loop {
        let metrics = metrics(core);
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();

        // Only a refusal that may pass with time is kept for a retry.
        let refusal = match to {
            Some(id) if !voters.contains(&id) => {
                return Err(refused(format!("{} is not a voter", display_name(&metrics, id))));
            }
            Some(id) if is_fit_to_lead(core, &metrics, id) => return Ok(id),
            Some(id) if core.disk_of(id) == DiskState::Full => {
                return Err(refused(format!("the disk of {} is full", display_name(&metrics, id))));
            }
            Some(id) => refused(format!("{} does not answer", display_name(&metrics, id))),
            None => match best_successor(core, &metrics) {
                Some(id) => return Ok(id),
                None => refused("no other server is fit to lead".to_owned()),
            },
        };

        if Instant::now() >= until {
            return Err(refusal);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// The voter that has replicated the most entries, of those that are fit to lead.
fn best_successor(core: &Core, metrics: &Metrics) -> Option<u64> {
    let candidates = metrics.membership_config.voter_ids().filter(|id| is_fit_to_lead(core, metrics, *id));
    candidates.max_by_key(|id| *metrics.replication.as_ref()?.get(id)?)
}

/// Whether `id` is another server that has disk space and has answered recently.
fn is_fit_to_lead(core: &Core, metrics: &Metrics, id: u64) -> bool {
    id != core.id
        && core.disk_of(id) != DiskState::Full
        && since_last_answer(metrics, id).is_some_and(|elapsed| elapsed < core.config.election_timeout)
}
