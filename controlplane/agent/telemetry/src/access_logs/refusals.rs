//! The refusals of the last hour: a count for each caller, service and rule, and the latest refusals of each service.
//! One service cannot displace the refusals of another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use weft_metrics::limits::{Limit, MeasureTable, Usage};
use weft_metrics::{Counter, Metrics};
use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{Refusal, RefusalCount, RefusalQuery, Refusals, RefusedPair};

use super::expiring_table::KEPT;

/// Refusals are counted in steps of this many seconds.
const STEP: i64 = 10;

/// The least time between two lines of the agent's log about one pair.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The limits for one service and for all together.
pub(super) const RECENT_MAX: usize = Refusals::RECENT_MAX;
pub(super) const ALL_RECENT_MAX: usize = 20_000;
pub(super) const PAIRS_MAX: usize = 500;
const ALL_PAIRS_MAX: usize = 5000;

/// The maximum number of metric series. The refusals of further pairs are counted in one series with empty labels.
const SERIES_MAX: usize = 1000;

/// How long a series outlasts its last refusal while there is room. Prometheus cannot compute a rate from the first value
/// of a series, so it would never show rare refusals if their series ended sooner.
const SERIES_KEPT: Duration = Duration::from_secs(48 * 3600);

pub(super) struct RefusalTable {
    services: BTreeMap<ServiceName, OfService>,
    /// The numbers of pairs and of recent refusals of all services.
    pairs: usize,
    recent: usize,
    /// The number of pairs of each caller.
    of_callers: BTreeMap<Option<ServiceName>, usize>,
    omitted: Counts,
    expired_at: Timestamp,
    metrics: Arc<Metrics>,
    series: BTreeMap<Option<RefusedPair>, Series>,
}

struct Series {
    counter: Counter,
    last: Timestamp,
}

#[derive(Default)]
struct OfService {
    pairs: BTreeMap<RefusedPair, OfPair>,
    /// The oldest is first.
    recent: VecDeque<Refusal>,
}

#[derive(Default)]
struct OfPair {
    counts: Counts,
    last: Timestamp,
    revision: Option<u64>,
    logged_at: Timestamp,
    unlogged: u64,
}

/// The steps that have refusals, each with their number. The oldest is first.
#[derive(Default)]
struct Counts(VecDeque<(i64, u64)>);

impl Counts {
    fn add(&mut self, now: Timestamp) {
        match self.0.back_mut().filter(|(last, _)| *last >= step(now)) {
            Some((_, count)) => *count += 1,
            None => self.0.push_back((step(now), 1)),
        }
    }

    fn since(&self, start: Timestamp) -> u64 {
        self.0.iter().filter(|(at, _)| *at >= step(start)).map(|(_, count)| count).sum()
    }

    /// Removes the steps before `start`, and returns whether any remain.
    fn keep_since(&mut self, start: Timestamp) -> bool {
        self.0.retain(|(at, _)| *at >= step(start));
        !self.0.is_empty()
    }
}

fn step(time: Timestamp) -> i64 {
    time.seconds() / STEP
}

impl RefusalTable {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        let services = BTreeMap::new();
        let series = BTreeMap::new();
        Self {
            services,
            pairs: 0,
            recent: 0,
            of_callers: BTreeMap::new(),
            omitted: Counts::default(),
            expired_at: Timestamp(0),
            metrics,
            series,
        }
    }

    /// Counts a refusal. If a line in the agent's log is due, returns the number of the pair's refusals since the last one.
    pub(super) fn add(&mut self, refusal: Refusal, now: Timestamp) -> Option<u64> {
        self.expire(now);
        self.counter(&refusal.pair, now).increment();
        let due = self.count(&refusal, now);
        self.keep(refusal);
        due
    }

    fn count(&mut self, refusal: &Refusal, now: Timestamp) -> Option<u64> {
        let pairs = &mut self.services.entry(refusal.pair.to.clone()).or_default().pairs;
        if !pairs.contains_key(&refusal.pair) {
            let of_caller = self.of_callers.get(&refusal.pair.from).copied().unwrap_or_default();
            if pairs.len().max(of_caller) >= PAIRS_MAX || self.pairs >= ALL_PAIRS_MAX {
                self.omitted.add(now);
                return None;
            }
            self.pairs += 1;
            self.of_callers.insert(refusal.pair.from.clone(), of_caller + 1);
        }

        let pair = pairs.entry(refusal.pair.clone()).or_default();
        pair.counts.add(now);
        (pair.last, pair.revision) = (pair.last, pair.revision).max((refusal.time, refusal.revision));
        pair.unlogged += 1;

        // The system clock may also have jumped back.
        let since_logged = now.since(pair.logged_at).max(pair.logged_at.since(now));
        if since_logged < LOG_PAUSE {
            return None;
        }
        pair.logged_at = now;
        Some(std::mem::take(&mut pair.unlogged))
    }

    /// Keeps a refusal among the recent ones. At the limit for all services, the service that has most loses one.
    fn keep(&mut self, refusal: Refusal) {
        let recent = &mut self.services.entry(refusal.pair.to.clone()).or_default().recent;
        recent.push_back(refusal);
        if recent.len() > RECENT_MAX {
            recent.pop_front();
        } else if self.recent < ALL_RECENT_MAX {
            self.recent += 1;
        } else if let Some(largest) = self.services.values_mut().max_by_key(|service| service.recent.len()) {
            largest.recent.pop_front();
            if largest.recent.len() * 2 < largest.recent.capacity() {
                largest.recent.shrink_to_fit();
            }
        }
    }

    fn counter(&mut self, pair: &RefusedPair, now: Timestamp) -> &Counter {
        let key = Some(pair.clone());
        let key = if self.series.len() < SERIES_MAX || self.series.contains_key(&key) { key } else { None };
        let series = self.series.entry(key).or_insert_with_key(|pair| {
            let label =
                |text: fn(&RefusedPair) -> Option<&str>| pair.as_ref().and_then(text).unwrap_or_default().to_owned();
            let labels = vec![
                ("source", label(|pair| pair.from.as_ref().map(ServiceName::as_str))),
                ("peer", label(|pair| pair.peer.as_deref())),
                ("destination", label(|pair| Some(pair.to.as_str()))),
                ("rule", label(|pair| Some(&pair.rule))),
            ];
            Series { counter: self.metrics.counter("mesh.refusals", labels), last: now }
        });
        series.last = now;
        &series.counter
    }

    /// Removes what is older than an hour, once in each step.
    pub(super) fn expire(&mut self, now: Timestamp) {
        if step(std::mem::replace(&mut self.expired_at, now)) == step(now) {
            return;
        }
        self.expire_series(now);

        let start = now.minus(KEPT);
        self.omitted.keep_since(start);
        self.services.retain(|_, service| {
            service.pairs.retain(|_, pair| pair.counts.keep_since(start));
            service.recent.retain(|refusal| refusal.time >= start);
            !service.pairs.is_empty() || !service.recent.is_empty()
        });

        self.of_callers.clear();
        for pair in self.services.values().flat_map(|service| service.pairs.keys()) {
            *self.of_callers.entry(pair.from.clone()).or_default() += 1;
        }
        self.pairs = self.of_callers.values().sum();
        self.recent = self.services.values().map(|service| service.recent.len()).sum();
    }

    fn expire_series(&mut self, now: Timestamp) {
        let kept = if self.series.len() < SERIES_MAX { SERIES_KEPT } else { KEPT };
        for (_, series) in self.series.extract_if(.., |_, series| now.since(series.last) > kept) {
            self.metrics.remove(&series.counter);
        }
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Refusals {
        let start = now.minus(query.window);
        let pairs = self.services.values().flat_map(|service| &service.pairs).filter(|(pair, _)| selects(query, pair));
        let pairs = pairs.map(|(pair, OfPair { counts, last, revision, .. })| RefusalCount {
            pair: pair.clone(),
            count: counts.since(start),
            last: *last,
            revision: *revision,
        });

        let recent = self.services.values().flat_map(|service| &service.recent);
        // The list is cut, so the refusals of other services would displace those that the token may read.
        let is_readable = |pair: &RefusedPair| {
            query
                .readable
                .as_ref()
                .is_none_or(|names| pair.from.iter().chain([&pair.to]).any(|service| names.contains(service)))
        };
        let recent = recent.filter(|refusal| is_readable(&refusal.pair));
        let mut recent: Vec<_> =
            recent.filter(|refusal| refusal.time >= start && selects(query, &refusal.pair)).collect();
        recent.sort_by_key(|refusal| Reverse(refusal.time));

        Refusals {
            pairs: pairs.filter(|pair| pair.count > 0).collect(),
            recent: recent.into_iter().take(RECENT_MAX).cloned().collect(),
            omitted: self.omitted.since(start),
        }
    }
}

fn selects(query: &RefusalQuery, pair: &RefusedPair) -> bool {
    let is_caller = |name: &ServiceName| pair.from.as_ref() == Some(name);
    query.from.as_ref().is_none_or(is_caller)
        && query.to.as_ref().is_none_or(|to| *to == pair.to)
        && query.service.as_ref().is_none_or(|service| is_caller(service) || *service == pair.to)
}

impl MeasureTable for RefusalTable {
    fn measure(&mut self) -> Vec<Usage> {
        self.expire(weft_host::now());
        let of_callees = self.services.values().map(|service| service.pairs.len());
        let of_one = of_callees.chain(self.of_callers.values().copied()).max().unwrap_or_default();
        vec![
            Limit::RefusedPairs.usage(of_one, PAIRS_MAX),
            Limit::RefusedPairs.usage(self.pairs, ALL_PAIRS_MAX),
            Limit::RefusalSeries.usage(self.series.len(), SERIES_MAX),
        ]
    }
}
