//! The calls between services in the last hour. An edge is a pair of a calling and a called service.
//!
//! ```text
//! proxy ─OTLP─> service ─> report ─> failover ─> Table of this server
//! REST ─> ClusterEdges ─Question─> Table of each server ─answers─> merge ─> rows
//!                         other datacenters ─Outgoing──────────────────┘
//! ```
//!
//! The tables are in memory and not in Raft. An Envoy that knows several servers sends each report to another one, so
//! counts are added up across servers, and proxies are told apart by an ID that is the same on all servers.

mod advice;
mod canaries;
mod counts;
mod failover;
mod merge;
mod otlp;
mod outcomes;
mod outgoing;
mod proxy_table;
mod report;
mod series;
mod service;
mod symptoms;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;
use weft_calls::{AllServers, Call, Handlers};
use weft_host::advice::{ADVICE_TTL, AdviceTable};
use weft_host::canary::STEP_COUNTS;
use weft_host::{Edges, OUTCOMES, SYMPTOMS};
use weft_mesh::ProxyId;
use weft_metrics::limits::watched;
use weft_model::Datacenter;
use weft_policy::observed::{EdgeHistory, EdgeQuery, EdgeSummary};

use advice::{ADVICE, Advice};
pub(crate) use report::Callee;
pub use service::{ProxyMetrics, service};
use table::{History, Question, Summary, Table};

/// Asks a server for the sums of its edges, and for their points in time.
const EDGES: Call<Question, Summary> = Call::new("edges");
const EDGE_HISTORY: Call<Question, History> = Call::new("edge-history");

/// How long the other servers may take to answer, and the further time for each edge.
const ANSWER_MAX: Duration = Duration::from_millis(500);
const ANSWER_PER_EDGE: Duration = Duration::from_micros(100);

/// The edges that proxies have reported to this server. Cheap to clone.
#[derive(Clone)]
pub struct LocalEdges {
    table: Arc<Mutex<Table>>,
    canaries: Arc<Mutex<canaries::Steps>>,
    outcomes: Arc<Mutex<outcomes::OutcomeTable>>,
    symptoms: Arc<Mutex<symptoms::SymptomTable>>,
    pending: Arc<Mutex<advice::PendingCounts>>,
    advice: AdviceTable,
}

impl LocalEdges {
    /// `advice` leads to the xDS streams of this server.
    pub fn new(advice: AdviceTable) -> Self {
        Self {
            table: watched(Mutex::new(Table::new(weft_host::now()))),
            canaries: Arc::default(),
            outcomes: watched(Mutex::default()),
            symptoms: Arc::default(),
            pending: Arc::default(),
            advice,
        }
    }

    /// Tells other servers about the edges of this one.
    pub fn serve(&self, member: &mut Handlers) {
        member.add(EDGES, self, async |edges, question| Ok(edges.table.lock().summary(&question)));
        member.add(EDGE_HISTORY, self, async |edges, question| Ok(edges.table.lock().history(&question)));
        member.add(OUTCOMES, self, async |edges, query| Ok(edges.outcomes.lock().select(&query, weft_host::now())));
        member.add(STEP_COUNTS, self, async |edges, question| {
            let now = weft_host::now();
            edges.canaries.lock().answer(&question, || edges.table.lock().before_step(&question.versions, now), now)
        });
        member.add(SYMPTOMS, self, async |edges, ()| Ok(edges.symptoms.lock().current(Instant::now())));
        member.add(ADVICE, self, async |edges, advice| {
            edges.apply(advice);
            Ok(())
        });
    }

    fn apply(&self, advice: Advice) {
        let Advice { service, report, degraded, counts } = advice;
        let proxy = ProxyId { node: report.node.clone(), id: report.id.clone() };
        let now = Instant::now();

        self.advice.set(&proxy, degraded);
        self.symptoms.lock().record(&service, report, ADVICE_TTL, now);
        self.pending.lock().add(&proxy, service, counts, now);
    }
}

/// The edges of all servers.
pub struct ClusterEdges {
    pub all: AllServers,
    pub local: LocalEdges,
}

impl ClusterEdges {
    fn max_wait(&self) -> Duration {
        ANSWER_MAX + ANSWER_PER_EDGE * u32::try_from(self.local.table.lock().edges()).unwrap_or(u32::MAX)
    }
}

impl Edges for ClusterEdges {
    fn summary(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeSummary> {
        async move {
            let question = Question::with_trend(query, weft_host::now());
            let here = || self.local.table.lock().summary(&question);
            let (answers, servers) = self.all.ask_with_own(EDGES, &question, self.max_wait(), here).await.split();
            merge::summary(&question, answers, servers)
        }
        .boxed()
    }

    fn history(&self, query: EdgeQuery) -> BoxFuture<'_, EdgeHistory> {
        async move {
            let mut question = Question::new(query, weft_host::now());
            // A step is a gap if none of the callers has reported. One server may not know all of them.
            if question.query.from.is_some() || question.query.to.is_some() {
                let (answers, _) = self.all.ask(EDGES, &question, self.max_wait()).await.split();
                question.callers = merge::callers(&question, &answers);
            }
            let (answers, servers) = self.all.ask(EDGE_HISTORY, &question, self.max_wait()).await.split();
            merge::history(&question, answers, servers)
        }
        .boxed()
    }

    fn outgoing(&self, query: EdgeQuery, to: Datacenter) -> BoxFuture<'_, Value> {
        async move {
            let question = Question { datacenter: Some(to), ..Question::new(query, weft_host::now()) };
            let (sums, points) = futures::join!(
                self.all.ask(EDGES, &question, self.max_wait()),
                self.all.ask(EDGE_HISTORY, &question, self.max_wait())
            );
            weft_codec::json::value(&outgoing::Outgoing::new(&question, sums.split(), points.split().0))
        }
        .boxed()
    }
}
