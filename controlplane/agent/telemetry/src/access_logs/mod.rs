//! The access logs that proxies send: refused calls, and all requests of the services that are tapped.
//!
//! ```text
//! proxy ─gRPC─> service ─> entry ─┬─> refusals of this server ─┬─ calls to all servers ─> REST
//!   ^                             ├─> counts of the trial ─────┤
//!   │                             └─> taps of this server ─────┘
//!   └── runtime layer over xDS ──────────┘
//! ```
//!
//! The data is in the memory of the server that has received it, and not in Raft.

mod entry;
mod plain_callers;
mod refusals;
mod service;
mod tap_session;
mod taps;
#[cfg(test)]
mod tests;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weft_calls::Handlers;
use weft_host::{PLAIN_CALLERS, REFUSALS, TRIAL_COUNTS};
use weft_metrics::Metrics;
use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{RefusalQuery, TrialCounts};
use weft_policy::trial::PLAIN_REPORT_DELAY;
use weft_state::{StateView, Store};
use weft_xds::ledger::Ledger;
use weft_xds::source::TapSwitches;

use plain_callers::PlainCallerTable;
use refusals::RefusalTable;
pub use service::{ProxyAccessLogs, service};
pub use tap_session::TapSessions;
use taps::{POLL_TAP, Taps};
use trial::TrialTable;

/// What this server has received from proxies. Cheap to clone.
#[derive(Clone)]
pub struct LocalAccessLogs {
    refusals: Arc<Mutex<RefusalTable>>,
    plain_callers: Arc<Mutex<PlainCallerTable>>,
    taps: Arc<Taps>,
    trial: Arc<Mutex<TrialTable>>,
    store: Arc<Store>,
}

impl LocalAccessLogs {
    pub fn new(store: Arc<Store>, ledger: Ledger, metrics: Arc<Metrics>) -> Self {
        let refusals = Arc::new(Mutex::new(RefusalTable::new(metrics)));
        let trial = Arc::new(Mutex::new(TrialTable::new(weft_host::now())));
        Self { refusals, plain_callers: Arc::default(), taps: Taps::new(Arc::clone(&store), ledger), trial, store }
    }

    /// Taps the services of each trial while it runs. Runs forever.
    pub async fn follow_trials(self) {
        self.taps.follow_trials().await;
    }

    /// Tells the xDS streams which services are tapped.
    pub fn switches(&self) -> TapSwitches {
        self.taps.switches()
    }

    /// Tells other servers what this one has received.
    pub fn serve(&self, member: &mut Handlers) {
        member.add(REFUSALS, self, async |logs, query| Ok(logs.refusals.lock().select(&query, weft_host::now())));
        member.add(PLAIN_CALLERS, self, async |logs, query| {
            Ok(logs.plain_callers.lock().select(&query, weft_host::now()))
        });
        member.add(POLL_TAP, self, async |logs, poll| Ok(logs.taps.poll(poll)));
        member.add(TRIAL_COUNTS, self, async |logs, id| Ok(logs.trial_counts(id)));
    }

    /// A server that does not know the trial yet has no counts, and none of its proxies reports.
    fn trial_counts(&self, id: u64) -> TrialCounts {
        let trial = StateView::new(&self.store.current()).trial().filter(|trial| trial.create_index == id);
        trial.map_or_else(TrialCounts::default, |trial| {
            let reporting = self.taps.tapping(|name| trial.value.services.get(name).is_some_and(|one| one.is_http));
            let is_strict = |name: &ServiceName| trial.value.services.get(name).is_some_and(|one| one.becomes_strict);
            let (now, since) = (weft_host::now(), trial.value.since);
            let reporting_plain = self.taps.proxies(is_strict, |record| {
                let connected = Timestamp::default().plus(Duration::from_millis(record.connected_at_ms));
                record.identity.reports_plain_callers && connected <= since.max(now.minus(PLAIN_REPORT_DELAY))
            });
            let mut counts = TrialCounts { reporting, reporting_plain, ..self.trial.lock().counts(id, since) };
            // This server may have learnt of the trial late.
            let during = RefusalQuery { window: now.since(since), ..RefusalQuery::default() };
            let callers = self.plain_callers.lock().select(&during, now);
            for caller in callers.iter().filter(|caller| is_strict(&caller.to)) {
                counts.plain_connections.entry(caller.to.clone()).or_insert(1);
            }
            counts
        })
    }
}
