//! Lets a voter without a leader fetch the last leader's entries from another follower.
//!
//! If the only server that reaches a quorum lacks entries, the others refuse to vote for it, and Raft elects nobody. The
//! follower therefore repeats a message that the last leader could have sent, and Raft treats it as a delayed one.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use openraft::storage::RaftLogReader;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use weft_model::mutant::{Mutant, active};

use super::probe::{self, Answer, Answers};
use crate::core::Core;
use crate::leader_calls::EncodedCall;
use crate::leader_failover::release_lease;
use crate::log_store::LogStore;
use crate::types::{LogId, Vote};
use crate::{member_calls, recovery_term, wire};

/// The name of the call between members.
pub(crate) const NAME: &str = "raft/catch-up";

/// The entries of the asking server after which the answer may continue.
#[derive(Serialize, Deserialize)]
struct Wanted {
    last: Option<LogId>,
    committed: Option<LogId>,
}

/// Fetches entries and starts an election, if only its log keeps this server from winning one.
pub(super) async fn run(core: &Core) {
    let own = Answer::own(core);
    let is_ready = own.is_working && probe::ask_until(core, Answers::is_working_quorum).await.is_working_quorum();
    core.progress.is_ready_to_lead.store(is_ready, Ordering::Relaxed);
    if !is_ready || active(Mutant::LaggingCandidateWaits) {
        return;
    }

    let is_leaderless = |answers: &Answers| answers.is_quorum_of(|answer| !answer.has_leader);
    let answers = probe::ask_until(core, is_leaderless).await;
    if !is_leaderless(&answers) {
        return;
    }

    let working = answers.by_server.iter().filter(|(_, answer)| answer.is_working);
    let Some((source, newest)) = working.max_by_key(|(_, answer)| answer.last_log_id) else { return };
    let mut reached = own.last_log_id;
    while reached < newest.last_log_id {
        let fetched = timeout(core.config.handover(), fetch(core, *source)).await.ok().flatten();
        let Some(vote) = fetched else { return };
        release_lease(core, &vote, vote.leader_id.voted_for).await;

        let before = std::mem::replace(&mut reached, Answer::own(core).last_log_id);
        if reached == before {
            return;
        }
    }

    if reached != own.last_log_id {
        // An error means that Raft has ended.
        drop(core.raft.trigger().elect(true).await);
    }
}

/// Appends the next entries of the server `source`, and returns the vote of the leader that they come from.
async fn fetch(core: &Core, source: u64) -> Option<Vote> {
    let wanted = Wanted { last: Answer::own(core).last_log_id, committed: core.storage()?.log.committed() };
    let call = EncodedCall { name: NAME.to_owned(), body: wire::encode(&wanted).ok()? };
    let frame = member_calls::ask(core, source, call, core.config.handover()).await.ok()?;
    let request = wire::decode_append(frame).ok()?;

    // With its own vote of an earlier run, this server would lead again in that term.
    let vote = request.vote;
    if vote.leader_id.voted_for == core.id {
        return None;
    }
    recovery_term::check(core, vote.leader_id.term).ok()?;

    core.raft.append_entries(request).await.ok()?.ok()?;
    Some(vote)
}

/// Returns the next entries for the asking server, as a message of the leader that this server has last followed.
pub(crate) async fn serve(core: &Core, body: &[u8]) -> io::Result<Bytes> {
    let wanted: Wanted = wire::decode(body)?;
    let mut log = core.storage().ok_or_else(|| io::Error::other("this server is stopping"))?.log;

    // Only a log that ends in a leader's term is known to be a prefix of that leader's log.
    let (vote, last) = match log.durable() {
        (Some(vote), Some(last)) if vote.committed && vote.leader_id.term == last.leader_id.term => (vote, last),
        _ => return Err(io::Error::other("this server's log does not end in the term of its leader")),
    };

    let previous = shared_entry(&mut log, &wanted).await?;
    let entries = log.limited_get_log_entries(previous.index + 1, last.index + 1).await?;

    // A truncation would have come after a new vote.
    let is_consecutive = entries.first().is_some_and(|entry| entry.log_id.index == previous.index + 1);
    if !is_consecutive || log.durable().0 != Some(vote) {
        return Err(io::Error::other("this server's log has changed"));
    }
    wire::encode_append(&AppendEntriesRequest { vote, prev_log_id: Some(previous), entries, leader_commit: None })
}

/// An entry that the logs of both servers have.
async fn shared_entry(log: &mut LogStore, wanted: &Wanted) -> io::Result<LogId> {
    let (_, purged) = log.ends();
    for log_id in [wanted.last, wanted.committed].into_iter().flatten() {
        let stored = log.try_get_log_entries(log_id.index..=log_id.index).await?;
        if purged == Some(log_id) || stored.first().is_some_and(|entry| entry.log_id == log_id) {
            return Ok(log_id);
        }
    }
    Err(io::Error::other("this server has purged the wanted entries"))
}
