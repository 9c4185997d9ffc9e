//! Requests that servers send to any member of the cluster, and its answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use weft_raft::Raft;
use weft_state::Store;
use weft_xds::ledger::Ledger;

use crate::access_logs::{self, LocalAccessLogs};
use crate::edges::{EDGE_HISTORY, EDGES, LocalEdges};
use crate::peering::{PEERING_STREAMS, Streams};
use crate::proxies::{Deregistered, resources, standings};

/// Answers the requests that servers send to any member. `ledger` has the proxies that are connected to this server.
pub(crate) fn serve_members(
    raft: &Arc<Raft>,
    store: Arc<Store>,
    ledger: Ledger,
    deregistered: Deregistered,
    streams: Streams,
    edges: LocalEdges,
    logs: LocalAccessLogs,
) {
    let weak = Arc::downgrade(raft);
    raft.on_call(move |name, body| {
        let (raft, ledger, streams) = (weak.upgrade(), ledger.clone(), streams.clone());
        let (store, edges, logs) = (Arc::clone(&store), edges.clone(), logs.clone());
        let deregistered = deregistered.clone();
        async move {
            let raft = raft.ok_or_else(|| "this server is shutting down".to_owned())?;
            let answer = match name.as_str() {
                standings::PROXY_STANDINGS => standings::answer(&raft, &store, (&ledger, &deregistered), &body).await?,
                standings::PROXIES_PENDING => standings::answer_pending(&raft, &ledger, &body).await?,
                crate::proxies::streams::PROXY_STREAMS => crate::proxies::streams::answer(&ledger, &body)?,
                resources::PROXY_RESOURCES => resources::answer(&ledger, &body).await?,
                EDGES | EDGE_HISTORY => edges.answer(&name, &body)?,
                access_logs::REFUSALS | access_logs::TAP | access_logs::TRIAL => logs.answer(&name, &body)?,
                PEERING_STREAMS => streams.answer()?,
                other => return Err(format!("this server does not support the request {other:?}: upgrade it")),
            };
            Ok(Bytes::from(answer))
        }
        .boxed()
    });
}

/// The answers of all servers to one request.
pub(crate) struct Answers<A> {
    /// The name and the answer of each server that has answered in time.
    pub(crate) answered: Vec<(String, A)>,
    /// The names of the other servers.
    pub(crate) unreported: Vec<String>,
}

/// Sends the request `name` to all members, including this server, once. The question and the answers are JSON.
pub(crate) async fn ask_all<A: DeserializeOwned>(
    raft: &Raft,
    name: &str,
    question: &impl Serialize,
    max_wait: Duration,
) -> Answers<A> {
    let question = Bytes::from(serde_json::to_vec(question).unwrap_or_default());
    let members = raft.cluster_state().members;
    let answers = join_all(members.iter().map(|member| raft.ask(member.id, name, question.clone(), max_wait))).await;
    let mut all = Answers { answered: Vec::new(), unreported: Vec::new() };
    for (member, answer) in members.into_iter().zip(answers) {
        match answer.ok().and_then(|answer| serde_json::from_slice(&answer).ok()) {
            Some(answer) => all.answered.push((member.server.name, answer)),
            None => all.unreported.push(member.server.name),
        }
    }
    all
}
