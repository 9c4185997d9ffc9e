//! Asks the voters whether they are reachable and able to store entries.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};

use crate::core::Core;
use crate::leader_calls::EncodedCall;
use crate::membership::is_quorum;
use crate::transport::TransportError;
use crate::types::LogId;
use crate::{cluster_state, member_calls, wire};

/// The names of the calls between members.
pub(crate) const NAME: &str = "raft/probe";
pub(crate) const SUCCESSOR: &str = "raft/successor";

/// A server's answer to a probe.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Answer {
    /// Whether the server takes part in Raft, and its disk is fast enough for an election.
    pub(super) is_working: bool,
    /// Whether the server has just heard from a leader, and so would refuse to vote.
    pub(super) has_leader: bool,
    /// Whether the server has no leader, and reaches a quorum of working servers.
    is_ready_to_lead: bool,
    pub(super) term: u64,
    pub(super) last_log_id: Option<LogId>,
}

impl Answer {
    pub(super) fn own(core: &Core) -> Self {
        let is_slow = core.progress.disk_latency.expected() > core.config.election_timeout / 2;
        let (last, purged) = core.storage().map(|storage| storage.log.ends()).unwrap_or_default();
        let contact = cluster_state::leader_contact(core);
        Self {
            is_working: !is_slow && !core.progress.space.is_full() && !core.peers.transport.is_fenced(),
            has_leader: contact.known_leader && contact.last_contact < core.config.election_timeout,
            is_ready_to_lead: core.progress.is_ready_to_lead.load(Ordering::Relaxed),
            term: core.term(),
            last_log_id: last.max(purged),
        }
    }
}

/// The answers of the voters that this server reaches, including its own.
pub(super) struct Answers {
    voters: Vec<BTreeSet<u64>>,
    pub(super) by_server: BTreeMap<u64, Answer>,
}

impl Answers {
    pub(super) fn is_quorum(&self) -> bool {
        is_quorum(&self.voters, |id| self.by_server.contains_key(&id))
    }

    pub(super) fn is_working_quorum(&self) -> bool {
        self.is_quorum_of(|_| true)
    }

    /// Whether the working servers whose answers fit are a quorum.
    pub(super) fn is_quorum_of(&self, fits: impl Fn(&Answer) -> bool) -> bool {
        is_quorum(&self.voters, |id| self.by_server.get(&id).is_some_and(|answer| answer.is_working && fits(answer)))
    }

    /// Only working servers count, because the others do not answer a leader's heartbeats.
    pub(super) fn highest_term(&self) -> u64 {
        self.by_server.values().filter(|answer| answer.is_working).map(|answer| answer.term).max().unwrap_or_default()
    }
}

/// Probes all other voters. Returns once the answers suffice, or after an election timeout.
pub(super) async fn ask_until(core: &Core, suffice: impl Fn(&Answers) -> bool) -> Answers {
    let voters = core.membership().get_joint_config().clone();
    let mut answers = Answers { voters, by_server: BTreeMap::from([(core.id, Answer::own(core))]) };

    let mut probes = FuturesUnordered::from_iter(other_voters(core).into_iter().map(|id| ask(core, id)));
    while !suffice(&answers)
        && let Some(answer) = probes.next().await
    {
        answers.by_server.extend(answer);
    }
    answers
}

async fn ask(core: &Core, id: u64) -> Option<(u64, Answer)> {
    let call = EncodedCall { name: NAME.to_owned(), body: Bytes::new() };
    match member_calls::ask(core, id, call, core.config.election_timeout).await {
        Ok(body) => Some((id, wire::decode(&body).ok()?)),
        // Servers before 0.5.0 do not know the call, but their refusal shows that the link works.
        Err(TransportError::Refused(_)) => Some((id, Answer::default())),
        Err(TransportError::Unreachable(_) | TransportError::Unknown(_)) => None,
    }
}

/// A server that reaches a quorum of working servers, as a follower reports it to its leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Successor {
    /// The follower itself.
    Follower(u64),
    /// A server that does not hear the leader.
    BeyondReach,
}

/// The first successor that a follower reports.
pub(super) async fn find_successor(core: &Core) -> Option<Successor> {
    let ask = |id| member_calls::ask_for(core, id, SUCCESSOR, &(), core.config.election_timeout);

    let mut questions = FuturesUnordered::from_iter(other_voters(core).into_iter().map(ask));
    while let Some(answer) = questions.next().await {
        if let Some(Some(successor)) = answer {
            return Some(successor);
        }
    }
    None
}

fn other_voters(core: &Core) -> Vec<u64> {
    core.membership().voter_ids().filter(|id| *id != core.id).collect()
}

pub(crate) fn serve(core: &Core) -> io::Result<Bytes> {
    wire::encode(&Answer::own(core))
}

/// Boxed, because the answer to this call makes further calls.
pub(crate) fn serve_successor(core: &Core) -> BoxFuture<'_, io::Result<Bytes>> {
    let is_working = Answer::own(core).is_working;
    let successor = move |answers: &Answers| {
        if is_working && answers.is_working_quorum() {
            return Some(Successor::Follower(core.id));
        }
        answers.by_server.values().any(|answer| answer.is_ready_to_lead).then_some(Successor::BeyondReach)
    };

    async move {
        let answers = ask_until(core, |answers| successor(answers).is_some()).await;
        wire::encode(&successor(&answers))
    }
    .boxed()
}
