//! The endpoints of a cluster that get requests now, in the form that the policy of the cluster needs.

use std::time::Duration;

use super::priority::{Count, Load, loads};
use super::random::{Candidates, Weighted};
use super::round_robin::Turns;
use super::shared_table::Table;
use super::{Balance, Priority};
use crate::config::Policy;

/// The number of steps in which the weight of a new endpoint grows.
const SLOW_START_STEPS: u32 = 100;

/// How long an outdated hash table is used before the thread looks for the new one.
const OUTDATED_MS: u64 = 20;

/// The endpoints that get requests, until one of them is ejected, another one returns, or a weight changes.
pub(super) struct Usable {
    /// [`Balance::changes`] at the time when this value was made.
    changes: u64,
    /// The healthy endpoints that only get probes, or nothing.
    pub(super) withheld: Vec<usize>,
    /// When an endpoint returns or a weight changes; `None`: never.
    pub(super) until: Option<u64>,
    pub(super) levels: Vec<Level>,
}

/// The endpoints of one priority.
pub(super) struct Level {
    /// The percentage of the cluster's requests that these endpoints get.
    load: usize,
    candidates: Candidates,
    selection: Selection,
}

enum Selection {
    /// This number of endpoints is drawn, and the best one of them gets the request.
    Draws(u32),
    Turns(Turns),
    Table(Table),
}

impl Usable {
    /// Works out which endpoints get requests at the time `now`, and the load of each priority.
    pub(super) fn new(balance: &Balance, now: u64) -> Self {
        // Read the number of changes first: if an endpoint is ejected meanwhile, this value is not valid.
        let changes = balance.changes();

        let is_last_resort = balance.is_last_resort();
        let healthy = (0..balance.endpoints.list.len())
            .filter(|endpoint| is_last_resort || balance.is_healthy(*endpoint, || now));
        let (withheld, mut serving): (Vec<_>, Vec<_>) = healthy.partition(|endpoint| balance.is_withheld(*endpoint));
        if serving.is_empty() {
            serving.clone_from(&withheld);
        }

        let count = |priority: &Priority| Count {
            healthy: priority.endpoints.iter().filter(|endpoint| serving.binary_search(endpoint).is_ok()).count(),
            all: priority.endpoints.len(),
        };
        let counts: Vec<_> = balance.priorities.iter().map(count).collect();
        let overprovisioning = balance.endpoints.overprovisioning;
        // The monitor itself brings endpoints back if the others are overloaded.
        let panic = if withheld.is_empty() { balance.cluster.panic_percent } else { 0 };
        let loads = loads(&counts, overprovisioning as usize, panic as usize);
        let levels = balance
            .priorities
            .iter()
            .zip(loads)
            .map(|(priority, load)| Level::new(balance, priority, load, &serving, now));
        let levels = Vec::from_iter(levels);

        // The result expires when an ejected endpoint returns, a weight changes, or an outdated hash table is due.
        let returns = balance.detector.endpoints().iter().filter_map(|health| health.ejected_until(|| now));
        let is_outdated = levels.iter().any(|level| matches!(level.selection, Selection::Table(Table::Outdated(_))));
        let until = returns.chain(next_weights(balance, now)).chain(is_outdated.then_some(now + OUTDATED_MS)).min();
        Self { changes, withheld, until, levels }
    }

    pub(super) fn in_turns(mut self, in_turns: bool) -> Self {
        if !in_turns {
            return self;
        }
        for level in &mut self.levels {
            if matches!(level.selection, Selection::Draws(_)) {
                level.selection = Selection::Turns(Turns::new(level.candidates.list()));
            }
        }
        self
    }

    pub(super) fn is_valid(&self, balance: &Balance) -> bool {
        self.changes == balance.changes() && self.until.is_none_or(|until| balance.now() < until)
    }

    /// Selects a priority by its load: all requests with the same hash go to the same one.
    pub(super) fn level(&self, hash: Option<u64>) -> usize {
        if self.levels.len() < 2 {
            return 0;
        }
        let mut point = (hash.unwrap_or_else(rand::random) % 100) as usize;
        let is_hit = |level: &Level| {
            let is_hit = point < level.load;
            point = point.saturating_sub(level.load);
            is_hit
        };
        self.levels.iter().position(is_hit).unwrap_or_default()
    }
}

/// When the weights of the endpoints have changed because of a slow start.
fn next_weights(balance: &Balance, now: u64) -> Option<u64> {
    let window = balance.cluster.policy.slow_start()?.window;
    let age = Duration::from_millis(now.saturating_sub(*balance.since.iter().max()?));
    let step = (window / SLOW_START_STEPS).clamp(Duration::from_millis(10), Duration::from_secs(1));
    (age < window).then(|| now + step.as_millis() as u64)
}

impl Level {
    /// Collects the serving endpoints of a priority, or all in panic mode, and prepares the choice among them.
    fn new(balance: &Balance, priority: &Priority, load: Load, serving: &[usize], now: u64) -> Self {
        let used =
            priority.endpoints.iter().filter(|endpoint| load.is_panic || serving.binary_search(endpoint).is_ok());
        let weighted = used.map(|endpoint| Weighted { endpoint: *endpoint, weight: balance.weight(*endpoint, now) });
        let candidates: Candidates = weighted.collect();

        let table = balance.table(priority, candidates.list().iter().map(|candidate| candidate.endpoint));
        let selection = match (table, &balance.cluster.policy) {
            (Some(table), _) => Selection::Table(table),
            (None, Policy::RoundRobin { .. }) => Selection::Turns(Turns::new(candidates.list())),
            (None, Policy::LeastRequest { choices, .. }) => Selection::Draws(*choices),
            (None, Policy::Random | Policy::RingHash { .. } | Policy::Maglev { .. }) => Selection::Draws(1),
        };
        Self { load: load.percent, candidates, selection }
    }

    pub(super) const fn has_load(&self) -> bool {
        self.load > 0
    }

    pub(super) const fn uses_hash(&self) -> bool {
        matches!(self.selection, Selection::Table(_))
    }

    /// Selects an endpoint that is not in `skipped`. `is_better` tells whether its first argument should get the
    /// request instead of the second one.
    pub(super) fn select(
        &mut self,
        hash: Option<u64>,
        skipped: &[usize],
        is_better: impl Fn(Weighted, Weighted) -> bool,
    ) -> Option<usize> {
        let Self { candidates, selection, .. } = self;
        match selection {
            Selection::Draws(count) if skipped.is_empty() => Some(candidates.best(*count, is_better)?.endpoint),
            Selection::Draws(count) => Some(candidates.without(skipped).best(*count, is_better)?.endpoint),

            Selection::Turns(turns) if skipped.is_empty() => turns.next(),
            Selection::Turns(turns) => turns.next_except(skipped),

            Selection::Table(table) => {
                // Without this check, a search for an endpoint that is not there would read the whole table.
                let is_left = |endpoint: usize| !skipped.contains(&endpoint);
                let first = candidates.list().iter().find(|candidate| is_left(candidate.endpoint))?;

                let hash = hash.unwrap_or_else(rand::random);
                match table {
                    Table::Current(table) => table.find(hash, is_left),
                    // Until the new table is built, the old one may list endpoints that are no longer usable.
                    Table::Outdated(table) => {
                        let is_candidate =
                            |endpoint| candidates.list().iter().any(|candidate| candidate.endpoint == endpoint);
                        let selected = table.find(hash, |endpoint| is_left(endpoint) && is_candidate(endpoint));
                        selected.or(Some(first.endpoint))
                    }
                }
            }
        }
    }
}
