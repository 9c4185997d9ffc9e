//! The requests that proxies have judged for the trial, as one server has received them.

use std::collections::BTreeMap;

use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{JudgedRequests, TappedRequest, TrialCounts, TrialPair};

/// The largest number of pairs. The counts are incomplete if there are more.
const PAIRS_MAX: usize = 5000;

/// The counts of the newest trial.
pub(super) struct TrialTable {
    /// When this server began to receive access logs.
    since: Timestamp,
    id: u64,
    pairs: BTreeMap<TrialPair, JudgedRequests>,
    plain_connections: BTreeMap<ServiceName, u64>,
    is_full: bool,
}

impl TrialTable {
    pub(super) const fn new(since: Timestamp) -> Self {
        Self { since, id: 0, pairs: BTreeMap::new(), plain_connections: BTreeMap::new(), is_full: false }
    }

    /// Forgets the counts of earlier trials. Returns whether this trial is the newest.
    fn turn_to(&mut self, id: u64) -> bool {
        if id > self.id {
            *self = Self { id, ..Self::new(self.since) };
        }
        id == self.id
    }

    /// Counts a connection without TLS to a service of the trial `id`. Those that began earlier count as one.
    pub(super) fn add_plain(&mut self, id: u64, to: &ServiceName, is_new: bool) {
        if self.turn_to(id) {
            let count = self.plain_connections.entry(to.clone()).or_default();
            *count = (*count + u64::from(is_new)).max(1);
        }
    }

    /// Counts a request that the candidate of the trial `id` would allow or refuse.
    pub(super) fn add(&mut self, id: u64, pair: TrialPair, tapped: &TappedRequest, would_allow: bool) {
        if !self.turn_to(id) {
            return;
        }
        if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(&pair) {
            self.is_full = true;
            return;
        }
        let was_allowed = !tapped.details.starts_with("rbac_access_denied");
        let (refused, allowed) = (was_allowed && !would_allow, !was_allowed && would_allow);
        let examples = refused.then(|| tapped.request.clone()).into_iter().collect();
        let one = JudgedRequests { requests: 1, refused: refused.into(), allowed: allowed.into(), examples };
        self.pairs.entry(pair).or_default().add(one);
    }

    /// The counts of the trial `id`, which has started at `since`.
    pub(super) fn counts(&self, id: u64, since: Timestamp) -> TrialCounts {
        let pairs = self.pairs.iter().filter(|_| id == self.id).map(|(pair, judged)| (pair.clone(), judged.clone()));
        let has_lost = self.since > since || (self.is_full && id == self.id);
        let plain_connections = if id == self.id { self.plain_connections.clone() } else { BTreeMap::new() };
        TrialCounts { pairs: pairs.collect(), has_lost, plain_connections, ..TrialCounts::default() }
    }
}
