//! The access logs that proxies send: refused calls, and all requests of the services that are tapped.
//!
//! ```text
//! proxy ─gRPC─> service ─> entry ─┬─> refusals of this server ─┬─ ClusterAccessLogs asks all servers ─> REST
//!   ^                             ├─> counts of the trial ─────┤
//!   │                             └─> taps of this server ─────┘
//!   └── runtime layer over xDS ──────────┘
//! ```
//!
//! The data is in the memory of the server that has received it, and not in Raft.

mod entry;
mod refusals;
mod service;
mod tap_session;
mod taps;
#[cfg(test)]
mod tests;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use weft_api::host::{AccessLogs, RefusalQuery, Refusals, ServersAsked, TapEvent, TapQuery, TooManyTaps, TrialCounts};
use weft_metrics::Metrics;
use weft_raft::Raft;
use weft_state::{StateView, Store};
use weft_xds::ledger::Ledger;

use crate::cluster::ask_all;
use refusals::RefusalTable;
pub(crate) use service::{ProxyAccessLogs, service};
pub(crate) use taps::TapSwitches;
use taps::Taps;
use trial::TrialTable;

/// The names of the requests that servers send to each other.
pub(crate) const REFUSALS: &str = "refusals";
pub(crate) const TAP: &str = "tap";
pub(crate) const TRIAL: &str = "trial";

/// How long a server waits for the answers of the others.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// A trial waits longer, because it fails without the answer of one server.
const TRIAL_ANSWER_MAX: Duration = Duration::from_secs(5);

/// The maximum number of concurrent taps of one server's clients.
const SESSIONS_MAX: usize = 8;

/// What this server has received from proxies. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LocalAccessLogs {
    refusals: Arc<Mutex<RefusalTable>>,
    taps: Arc<Taps>,
    trial: Arc<Mutex<TrialTable>>,
    store: Arc<Store>,
}

impl LocalAccessLogs {
    pub(crate) fn new(store: Arc<Store>, ledger: Ledger, metrics: Arc<Metrics>) -> Self {
        let refusals = Arc::new(Mutex::new(RefusalTable::new(metrics)));
        let trial = Arc::new(Mutex::new(TrialTable::new(weft_clock::now())));
        Self { refusals, taps: Taps::new(Arc::clone(&store), ledger), trial, store }
    }

    /// Taps the services of each trial while it runs. Runs forever.
    pub(crate) async fn follow_trials(self) {
        self.taps.follow_trials().await;
    }

    /// Tells the xDS streams which services are tapped.
    pub(crate) fn switches(&self) -> TapSwitches {
        self.taps.switches()
    }

    /// Answers the request [`REFUSALS`], [`TAP`] or [`TRIAL`] of a server.
    pub(crate) fn answer(&self, name: &str, question: &[u8]) -> Result<Vec<u8>, String> {
        let answer = || match name {
            TAP => serde_json::to_vec(&self.taps.poll(serde_json::from_slice(question)?)),
            TRIAL => serde_json::to_vec(&self.trial_counts(serde_json::from_slice(question)?)),
            _ => {
                let found = self.refusals.lock().select(&serde_json::from_slice(question)?, weft_clock::now());
                serde_json::to_vec(&found)
            }
        };
        answer().map_err(|error: serde_json::Error| error.to_string())
    }

    /// A server that does not know the trial yet has no counts, and none of its proxies reports.
    fn trial_counts(&self, id: u64) -> TrialCounts {
        let trial = StateView::new(&self.store.current()).trial().filter(|trial| trial.create_index == id);
        trial.map_or_else(TrialCounts::default, |trial| {
            let reporting = self.taps.tapping(|name| trial.value.services.get(name).is_some_and(|one| one.is_http));
            TrialCounts { reporting, ..self.trial.lock().counts(id, trial.value.since) }
        })
    }
}

/// The access logs of all servers.
pub(crate) struct ClusterAccessLogs {
    raft: Arc<Raft>,
    store: Arc<Store>,
    sessions: Arc<Semaphore>,
}

impl ClusterAccessLogs {
    pub(crate) fn new(raft: Arc<Raft>, store: Arc<Store>) -> Self {
        Self { raft, store, sessions: Arc::new(Semaphore::new(SESSIONS_MAX)) }
    }
}

impl AccessLogs for ClusterAccessLogs {
    fn refusals(&self, query: RefusalQuery) -> BoxFuture<'_, (Refusals, ServersAsked)> {
        async move {
            let all = ask_all::<Refusals>(&self.raft, REFUSALS, &query, ANSWER_MAX).await;
            let servers = ServersAsked { answered: all.answered.len(), unreported: all.unreported };
            (refusals::merge(all.answered.into_iter().map(|(_, answer)| answer)), servers)
        }
        .boxed()
    }

    fn trial(&self, id: u64) -> BoxFuture<'_, (Vec<TrialCounts>, ServersAsked)> {
        async move {
            let all = ask_all::<TrialCounts>(&self.raft, TRIAL, &id, TRIAL_ANSWER_MAX).await;
            let servers = ServersAsked { answered: all.answered.len(), unreported: all.unreported };
            (all.answered.into_iter().map(|(_, answer)| answer).collect(), servers)
        }
        .boxed()
    }

    fn tap(&self, query: TapQuery) -> Result<BoxStream<'static, TapEvent>, TooManyTaps> {
        let permit = Arc::clone(&self.sessions).try_acquire_owned().map_err(|_| TooManyTaps)?;
        Ok(tap_session::run(Arc::clone(&self.raft), Arc::clone(&self.store), query, permit))
    }
}
