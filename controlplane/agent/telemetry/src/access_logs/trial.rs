//! The requests that proxies have judged for trials, as one server has received them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_metrics::limits::{Limit, Measure, Usage};
use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{JudgedRequests, TappedRequest, TrialCounts, TrialPair};
use weft_state::{StateView, Store};

/// The largest number of pairs. The counts are incomplete if there are more.
const PAIRS_MAX: usize = 5000;

/// The number of trials whose counts a server keeps.
const TRIALS_MAX: usize = 64;

/// The counts of the trials that have had calls last.
pub(super) struct TrialTable {
    /// When this server began to receive access logs.
    since: Timestamp,
    trials: BTreeMap<u64, Counts>,
    /// The highest ID of a trial whose counts were dropped.
    dropped: u64,
    /// The number of counted requests and connections.
    counted: u64,
}

#[derive(Clone, Default)]
struct Counts {
    pairs: BTreeMap<TrialPair, JudgedRequests>,
    plain_connections: BTreeMap<ServiceName, u64>,
    is_incomplete: bool,
    /// The value of `TrialTable::counted` at the last use.
    used_at: u64,
}

/// Measures the trials that still run. The table also has the counts of earlier ones.
pub(super) struct RunningTrials {
    pub(super) table: Arc<Mutex<TrialTable>>,
    pub(super) store: Arc<Store>,
}

impl Measure for RunningTrials {
    fn measure(&self) -> Vec<Usage> {
        let state = self.store.current();
        let view = StateView::untracked(&state);
        let table = self.table.lock();
        let running = view.trials().filter_map(|trial| table.trials.get(&trial.create_index));
        running.map(|counts| Limit::TrialPairs.usage(counts.pairs.len(), PAIRS_MAX)).collect()
    }
}

impl TrialTable {
    pub(super) const fn new(since: Timestamp) -> Self {
        Self { since, trials: BTreeMap::new(), dropped: 0, counted: 0 }
    }

    fn of(&mut self, id: u64) -> &mut Counts {
        if self.trials.len() >= TRIALS_MAX && !self.trials.contains_key(&id) {
            let idle = self.trials.iter().min_by_key(|(_, counts)| counts.used_at).map_or(0, |(id, _)| *id);
            self.trials.remove(&idle);
            self.dropped = self.dropped.max(idle);
        }
        self.counted += 1;
        let counts =
            self.trials.entry(id).or_insert_with(|| Counts { is_incomplete: id <= self.dropped, ..Counts::default() });
        counts.used_at = self.counted;
        counts
    }

    /// Counts a connection without TLS to a service of the trial `id`. Those that began earlier count as one.
    pub(super) fn add_plain(&mut self, id: u64, to: &ServiceName, is_new: bool) {
        let count = self.of(id).plain_connections.entry(to.clone()).or_default();
        *count = (*count + u64::from(is_new)).max(1);
    }

    /// Counts a request that the candidate of the trial `id` would allow or refuse.
    pub(super) fn add(&mut self, id: u64, pair: TrialPair, tapped: &TappedRequest, would_allow: bool) {
        let counts = self.of(id);
        if counts.pairs.len() >= PAIRS_MAX && !counts.pairs.contains_key(&pair) {
            counts.is_incomplete = true;
            return;
        }
        let was_allowed = !tapped.details.starts_with("rbac_access_denied");
        let refused = was_allowed && !would_allow;
        let allowed = !was_allowed && would_allow;
        let examples = refused.then(|| tapped.request.clone()).into_iter().collect();
        let one = JudgedRequests { requests: 1, refused: refused.into(), allowed: allowed.into(), examples };
        counts.pairs.entry(pair).or_default().add(one);
    }

    /// The counts of the trial `id`, which has started at `since`.
    pub(super) fn counts(&self, id: u64, since: Timestamp) -> TrialCounts {
        let missing = || Counts { is_incomplete: id <= self.dropped, ..Counts::default() };
        let Counts { pairs, plain_connections, is_incomplete, .. } =
            self.trials.get(&id).cloned().unwrap_or_else(missing);
        let has_lost = self.since > since || is_incomplete;
        TrialCounts { pairs: pairs.into_iter().collect(), has_lost, plain_connections, ..TrialCounts::default() }
    }
}
