//! Changes of the cluster's members and of its leader. They run on the leader, one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, ReadPolicy};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use weft_model::Command;

use crate::core::{Core, Leader};
use crate::full_disk;
use crate::leader_transfer::{transfer, transfer_away};
use crate::member::Server;
use crate::types::{Metrics, Types};
use crate::wire;

/// The name of the call to the leader that requests a membership change.
pub(crate) const NAME: &str = "raft/change";

/// How long one membership change may take to be committed.
const COMMIT_MAX: Duration = Duration::from_secs(10);

/// How long a membership change waits for earlier ones. Shorter than the time for which the caller waits for an answer.
const QUEUE_MAX: Duration = Duration::from_secs(3);

/// How many log entries a server may lack and still become a voter. A server receives so few entries within moments.
const LAG_MAX: u64 = 4096;

type ClientWriteResult = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    AddLearner(u64, Server),
    Promote(u64),
    Remove(u64),
    SetServer(u64, Server),
    /// Transfers the leadership to the server with this id, or with `None` to the most suitable one.
    Transfer(Option<u64>),
}

/// Why a change of the cluster's members or leader was not made.
pub(crate) enum ChangeError {
    NotLeader,
    Refused(String),
    Unknown(String),
}

/// On the leader, performs the membership change or leadership transfer that is encoded in `body`, one at a time. A
/// leader that is to be removed transfers its leadership, and leaves the removal to its successor.
pub(crate) async fn serve(core: &Core, body: &[u8]) -> Result<(), ChangeError> {
    let undecodable = |error: std::io::Error| refused(format!("cannot decode the membership change: {error}"));
    let change: Change = wire::decode(body).map_err(undecodable)?;
    let Ok(_membership_lock) = timeout(QUEUE_MAX, core.membership_lock.lock()).await else {
        return Err(refused("another membership change is in progress; try again when it has finished".to_owned()));
    };

    // Refuse if so many voters have full disks that no quorum can store an entry.
    if let Some(why) = full_disk::full_voters(core)
        && full_disk::is_blocked(core)
    {
        return Err(refused(why));
    }
    // A leader with a full disk is handing the leadership over.
    if core.progress.space.is_full() && !matches!(change, Change::Transfer(_)) {
        return Err(ChangeError::NotLeader);
    }

    match &change {
        Change::AddLearner(_, server) => tracing::info!("{server} joins the cluster"),
        Change::Promote(_) | Change::Remove(_) | Change::SetServer(..) | Change::Transfer(_) => {
            tracing::debug!(?change, "changing the cluster membership");
        }
    }
    apply_change(core, change).await
}

async fn apply_change(core: &Core, change: Change) -> Result<(), ChangeError> {
    finish_joint(core).await?;

    let metrics = metrics(core);
    match change {
        Change::AddLearner(id, server) => add_learner(core, &metrics, id, server).await,
        Change::Promote(id) => promote(core, &metrics, id).await,
        Change::Remove(id) => remove(core, &metrics, id).await,
        Change::SetServer(id, server) => {
            require_member(&metrics, id)?;
            update_server(core, id, server).await
        }
        Change::Transfer(to) => transfer(core, to).await,
    }
}

/// Adds a server that does not vote yet. A voter with this id stays a voter, and only its record is updated.
async fn add_learner(core: &Core, metrics: &Metrics, id: u64, server: Server) -> Result<(), ChangeError> {
    refuse_retired(core, id).await?;

    match metrics.membership_config.get_node(&id) {
        Some(member) if *member == server => Ok(()),
        Some(_) if is_voter(metrics, id) => update_server(core, id, server).await,
        Some(_) | None => {
            refuse_duplicate(metrics, id, &server)?;
            check_written(timeout(COMMIT_MAX, core.raft.add_learner(id, server, false)).await)
        }
    }
}

/// Makes a learner a voter, if it has nearly all of the log.
async fn promote(core: &Core, metrics: &Metrics, id: u64) -> Result<(), ChangeError> {
    let server = require_member(metrics, id)?;
    if is_voter(metrics, id) {
        return Ok(());
    }
    if server.read_replica {
        return Err(refused(format!("{} is a read replica", display_name(metrics, id))));
    }
    refuse_lagging(metrics, id)?;

    commit_change(core, ChangeMembers::AddVoterIds(BTreeSet::from([id])), RemovedVoters::Leave).await
}

/// Retires a server's id and removes the server. Does nothing if it is not a member.
async fn remove(core: &Core, metrics: &Metrics, id: u64) -> Result<(), ChangeError> {
    if metrics.membership_config.get_node(&id).is_none() {
        return Ok(());
    }

    let removal = if is_voter(metrics, id) {
        refuse_only_voter(metrics, id)?;
        transfer_away(core, id).await?;
        ChangeMembers::RemoveVoters(BTreeSet::from([id]))
    } else {
        ChangeMembers::RemoveNodes(BTreeSet::from([id]))
    };

    retire(core, id).await?;
    commit_change(core, removal, RemovedVoters::Leave).await
}

fn is_voter(metrics: &Metrics, id: u64) -> bool {
    metrics.membership_config.voter_ids().any(|voter| voter == id)
}

fn require_member(metrics: &Metrics, id: u64) -> Result<&Server, ChangeError> {
    metrics.membership_config.get_node(&id).ok_or_else(|| refused(format!("server {id} is not in the cluster")))
}

/// Finishes the membership change of an earlier leader, if this server leads and no other change is in
/// progress.
pub(crate) async fn finish_earlier_change(core: Arc<Core>) {
    let Ok(_membership_lock) = core.membership_lock.try_lock() else { return };
    if core.leader() == Leader::Local && finish_joint(&core).await.is_err() {
        tracing::warn!("cannot finish the membership change of an earlier leader yet");
    }
}

/// Marks a server's id as retired. This is done before the removal, so that every removed id is marked.
async fn retire(core: &Core, id: u64) -> Result<(), ChangeError> {
    let retired = core.store.propose(Command::Retire(BTreeSet::from([id]))).await;
    retired.map(drop).map_err(|error| ChangeError::Unknown(error.to_string()))
}

/// Refuses to use the id of a removed server again: that server gave votes and acknowledgements under its id,
/// which a new server would not know of. A new leader may not have applied all committed entries, so the
/// check waits for them first.
async fn refuse_retired(core: &Core, id: u64) -> Result<(), ChangeError> {
    let decided = timeout(core.config.handover(), core.raft.get_read_log_id(ReadPolicy::ReadIndex)).await;
    let Ok(Ok((read, _))) = decided else { return Err(ChangeError::NotLeader) };
    let applied = timeout(core.config.handover(), core.progress.wait_applied(read.log_id().index)).await;
    applied.map_err(|_| ChangeError::NotLeader)?;
    if core.store.current().is_retired(id) {
        return Err(refused(format!("server {id} was removed from this cluster; it must come back under a new id")));
    }
    Ok(())
}

/// Whether removed voters stay in the cluster as learners or leave it.
#[derive(Clone, Copy, PartialEq)]
enum RemovedVoters {
    BecomeLearners,
    Leave,
}

async fn commit_change(
    core: &Core,
    change: ChangeMembers<u64, Server>,
    removed: RemovedVoters,
) -> Result<(), ChangeError> {
    let altered = core.raft.change_membership(change, removed == RemovedVoters::BecomeLearners);
    check_written(timeout(COMMIT_MAX, altered).await)
}

async fn update_server(core: &Core, id: u64, server: Server) -> Result<(), ChangeError> {
    refuse_duplicate(&metrics(core), id, &server)?;
    commit_change(core, ChangeMembers::SetNodes(BTreeMap::from([(id, server)])), RemovedVoters::BecomeLearners).await
}

/// Finishes joint consensus: a leader that ended during a change has left two sets of voters, of which the
/// second one is to remain.
async fn finish_joint(core: &Core) -> Result<(), ChangeError> {
    let metrics = metrics(core);
    let configs = metrics.membership_config.get_joint_config();
    match configs.last() {
        Some(last) if configs.len() > 1 => {
            tracing::info!("finishing the membership change of an earlier leader");
            commit_change(core, ChangeMembers::ReplaceAllVoters(last.clone()), RemovedVoters::BecomeLearners).await
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses a second server with the same address or node id, because one server would then have two votes.
fn refuse_duplicate(metrics: &Metrics, id: u64, server: &Server) -> Result<(), ChangeError> {
    let twin = metrics.membership_config.nodes().find(|(other, known)| {
        **other != id && (known.address == server.address || same_node(&known.server_id, &server.server_id))
    });
    match twin {
        Some((other, known)) => {
            let name = display_name(metrics, *other);
            let address = &known.address;
            Err(refused(format!("{name} at {address} has the same address or node id; remove it first")))
        }
        None => Ok(()),
    }
}

fn same_node(one: &str, other: &str) -> bool {
    !one.is_empty() && one == other
}

fn refuse_lagging(metrics: &Metrics, id: u64) -> Result<(), ChangeError> {
    let matched = metrics.replication.as_ref().and_then(|replication| *replication.get(&id)?);
    let last = metrics.last_log_index.unwrap_or(0);
    match matched {
        Some(matched) if matched.index + LAG_MAX >= last => Ok(()),
        Some(matched) => {
            Err(refused(format!("{} still lacks {} log entries", display_name(metrics, id), last - matched.index)))
        }
        None => Err(refused(format!("{} has not received any log entries yet", display_name(metrics, id)))),
    }
}

fn refuse_only_voter(metrics: &Metrics, id: u64) -> Result<(), ChangeError> {
    if metrics.membership_config.voter_ids().eq([id]) {
        return Err(refused(format!("{} is the only voter", display_name(metrics, id))));
    }
    Ok(())
}

/// Whether a majority of each set of voters satisfies `fits`. There are two sets during a membership change.
pub(crate) fn is_quorum(voters: &[BTreeSet<u64>], fits: impl Fn(u64) -> bool) -> bool {
    !voters.is_empty() && voters.iter().all(|set| set.iter().filter(|id| fits(**id)).count() * 2 > set.len())
}

/// The time since a follower's last answer.
pub(crate) fn since_last_answer(metrics: &Metrics, id: u64) -> Option<Duration> {
    let last_contact = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
    Some(last_contact.elapsed())
}

/// The name of a server in messages, or its id if it has no name.
pub(crate) fn display_name(metrics: &Metrics, id: u64) -> String {
    let server = metrics.membership_config.get_node(&id).filter(|server| !server.name.is_empty());
    server.map_or_else(|| format!("server {id}"), |server| format!("server {}", server.name))
}

pub(crate) fn metrics(core: &Core) -> Metrics {
    core.raft.metrics().borrow_watched().clone()
}

fn check_written(written: Result<ClientWriteResult, tokio::time::error::Elapsed>) -> Result<(), ChangeError> {
    match written {
        Err(_) => Err(ChangeError::Unknown("the change was not committed in time".to_owned())),
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::Fatal(fatal))) => Err(ChangeError::Unknown(fatal.to_string())),
        Ok(Err(RaftError::APIError(error))) => Err(match error {
            ClientWriteError::ForwardToLeader(_) => ChangeError::NotLeader,
            ClientWriteError::LogEntryDiscarded(_) => ChangeError::Unknown(error.to_string()),
            ClientWriteError::ChangeMembershipError(error) => refused(error.to_string()),
            ClientWriteError::PreconditionFailed(error) => refused(error.to_string()),
        }),
    }
}

pub(crate) fn refused(why: String) -> ChangeError {
    ChangeError::Refused(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::log_id;

    #[test]
    fn a_learner_may_lack_4096_log_entries_when_it_is_promoted() {
        let checked = |matched: Option<u64>| {
            let mut metrics = Metrics::new_initial(1);
            metrics.last_log_index = Some(5000);
            metrics.replication = Some([(2, matched.map(|index| log_id(1, index)))].into());
            refuse_lagging(&metrics, 2)
        };

        assert!(checked(Some(904)).is_ok());
        for (matched, reason) in [(Some(903), "still lacks 4097 log entries"), (None, "has not received any")] {
            assert!(matches!(checked(matched), Err(ChangeError::Refused(why)) if why.contains(reason)), "{reason}");
        }
    }
}
