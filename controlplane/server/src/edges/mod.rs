//! The calls between services in the last hour. An edge is a pair of a calling and a called service.
//!
//! ```text
//! proxy ─OTLP─> service ─> report ─> failover ─> Table of this server
//! REST ─> ClusterEdges ─Question─> Table of each server ─answers─> merge ─> rows
//! ```
//!
//! The tables are in memory and not in Raft. An Envoy that knows several servers sends each report to another one, so
//! counts are added up across servers, and proxies are told apart by an ID that is the same on all servers.

mod counts;
mod failover;
mod merge;
mod report;
mod series;
mod service;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use weft_api::host::{EdgeHistory, EdgeQuery, EdgeSummary, Edges, ServersAsked};
use weft_raft::Raft;

use crate::cluster::ask_all;
pub(crate) use report::Callee;
pub(crate) use service::{ProxyMetrics, service};
use table::{Question, Summary, Table};

/// The names of the requests for the sums of a server's edges, and for their points in time.
pub(crate) const EDGES: &str = "edges";
pub(crate) const EDGE_HISTORY: &str = "edge-history";

/// How long the other servers may take to answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// The edges that proxies have reported to this server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LocalEdges(Arc<Mutex<Table>>);

impl LocalEdges {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Table::new(weft_clock::now()))))
    }

    /// Answers the request [`EDGES`] or [`EDGE_HISTORY`] of a server.
    pub(crate) fn answer(&self, name: &str, question: &[u8]) -> Result<Vec<u8>, String> {
        let question: Question = serde_json::from_slice(question).map_err(|error| error.to_string())?;
        let answer = if name == EDGES {
            let summary = self.0.lock().summary(&question);
            serde_json::to_vec(&summary)
        } else {
            let history = self.0.lock().history(&question);
            serde_json::to_vec(&history)
        };
        answer.map_err(|error| error.to_string())
    }
}

/// The edges of all servers.
pub(crate) struct ClusterEdges(pub(crate) Arc<Raft>);

impl ClusterEdges {
    async fn ask<A: DeserializeOwned>(&self, name: &str, question: &Question) -> (Vec<A>, ServersAsked) {
        let all = ask_all(&self.0, name, question, ANSWER_MAX).await;
        let servers = ServersAsked { answered: all.answered.len(), unreported: all.unreported };
        (all.answered.into_iter().map(|(_, answer)| answer).collect(), servers)
    }
}

impl Edges for ClusterEdges {
    fn summary(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeSummary> {
        async move {
            let question = Question::with_trend(query, weft_clock::now());
            let (answers, servers) = self.ask(EDGES, &question).await;
            merge::summary(&question, answers, servers)
        }
        .boxed()
    }

    fn history(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeHistory> {
        async move {
            let mut question = Question::new(query, weft_clock::now());
            // A step is a gap if none of the callers has reported. One server may not know all of them.
            if question.query.from.is_some() || question.query.to.is_some() {
                let (answers, _) = self.ask::<Summary>(EDGES, &question).await;
                question.callers = merge::callers(&question, &answers);
            }
            let (answers, servers) = self.ask(EDGE_HISTORY, &question).await;
            merge::history(&question, answers, servers)
        }
        .boxed()
    }
}
