//! Feeds the outcomes of a cluster's attempts to its [`ServiceHealth`], and publishes the verdicts to the worker threads.
//! A request only changes counters. The thread that finds an update due makes it, so an idle cluster costs nothing.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use weft_resilience::health::{Condition, Criteria, ServiceHealth, Standing};
use weft_resilience::report::SickInstance;
use weft_resilience::{Outcome, Tally};

use super::departed::Departed;
use super::load::Load;
use crate::address::NetAddr;
use crate::clock;
use crate::stats::HealthReport;

const UPDATE_EVERY: Duration = Duration::from_millis(50);

/// A failure causes an update immediately, unless the cluster is so large that updates have to keep this distance.
const SPACING_PER_ENDPOINT: Duration = Duration::from_micros(10);
const SPACING_FROM: usize = 32;

/// A caller that leaves has abandoned its request if it has waited for this many usual response times, or for the margin
/// beyond one, and at least for the minimum. The default applies while the usual time is not known.
const LONG_WAIT_FACTOR: u32 = 3;
const LONG_WAIT_MARGIN: Duration = Duration::from_millis(500);
const LONG_WAIT_MIN: Duration = Duration::from_millis(100);
pub(super) const LONG_WAIT_DEFAULT: Duration = Duration::from_secs(1);

/// A waiting request is a long one, such as a poll, if its endpoint still answers others this long after it began. That is
/// remembered for the second time.
const OVERTAKEN_AFTER: Duration = Duration::from_millis(300);
const LONG_REQUESTS_MEMORY: Duration = Duration::from_secs(300);

/// The [`Tally`] and the [`Standing`] of one endpoint, for all threads.
#[derive(Debug, Default)]
pub(super) struct Counters {
    begun: AtomicU32,
    waiting: AtomicU32,
    outcomes: [AtomicU32; 5],
    answered: AtomicU32,
    answer_micros: AtomicU64,
    /// The complement of the quickest response's microseconds, so that zero means that there was none.
    quickest: AtomicU64,
    /// When the last tally with a response began, in microseconds.
    answered_at: AtomicU64,
    /// Zero while the endpoint serves. Otherwise one more than the number of attempts that may wait for it.
    allowance: AtomicU32,
}

impl Counters {
    pub(super) fn begin_attempt(&self) {
        self.begun.fetch_add(1, Relaxed);
    }

    pub(super) fn begin_wait(&self) {
        self.waiting.fetch_add(1, Relaxed);
    }

    pub(super) fn end_wait(&self) {
        self.waiting.fetch_sub(1, Relaxed);
    }

    pub(super) fn answered(&self, took: Duration) {
        let micros = took.as_micros() as u64;
        self.answered.fetch_add(1, Relaxed);
        self.answer_micros.fetch_add(micros, Relaxed);
        if !micros > self.quickest.load(Relaxed) {
            self.quickest.fetch_max(!micros, Relaxed);
        }
    }

    pub(super) fn count(&self, outcome: Outcome) {
        self.outcomes[outcome as usize].fetch_add(1, Relaxed);
    }

    fn take(&self) -> Tally {
        let of = |outcome: Outcome| self.outcomes[outcome as usize].swap(0, Relaxed);
        let quickest = self.quickest.swap(0, Relaxed);
        Tally {
            begun: self.begun.swap(0, Relaxed),
            good: of(Outcome::Good),
            failed: of(Outcome::Failed),
            undelivered: of(Outcome::Undelivered),
            shed: of(Outcome::Shed),
            abandoned: of(Outcome::Abandoned),
            waiting: self.waiting.load(Relaxed),
            answered: self.answered.swap(0, Relaxed),
            answer_time: Duration::from_micros(self.answer_micros.swap(0, Relaxed)),
            quickest: (quickest != 0).then(|| Duration::from_micros(!quickest)),
        }
    }

    pub(super) fn has_answered_within(&self, time: Duration) -> bool {
        Duration::from_micros(self.answered_at.load(Relaxed)) + time > clock::since_start()
    }

    pub(super) fn standing(&self) -> Standing {
        match self.allowance.load(Relaxed) {
            0 => Standing::Serving,
            1 => Standing::Ejected,
            allowance => Standing::Probing { waiting_max: allowance - 1 },
        }
    }

    fn set_standing(&self, standing: Standing) {
        let allowance = match standing {
            Standing::Serving => 0,
            Standing::Ejected => 1,
            Standing::Probing { waiting_max } => waiting_max.saturating_add(1),
        };
        self.allowance.store(allowance, Relaxed);
    }

    /// Whether the endpoint is being probed, and has room for another request.
    pub(super) fn takes_probe(&self) -> bool {
        matches!(self.standing(), Standing::Probing { waiting_max } if self.waiting.load(Relaxed) < waiting_max)
    }
}

/// The health of a cluster's endpoints. It stays when the endpoints change.
#[derive(Debug)]
pub(crate) struct Monitor {
    pub(super) criteria: Criteria,
    state: Mutex<State>,
    /// These three in microseconds.
    has_long_requests_until: AtomicU64,
    updated: AtomicU64,
    long_wait: AtomicU64,
    /// How often an endpoint has changed its kind of standing, and how often one was ejected.
    changes: AtomicU64,
    ejections: AtomicU64,
    is_well: AtomicBool,
    is_failed_over: AtomicBool,
}

#[derive(Debug)]
struct State {
    health: ServiceHealth,
    endpoints: Vec<(NetAddr, Arc<Load>)>,
    departed: Departed,
}

impl State {
    /// The report about the current endpoints.
    fn report(&self, cluster: &str, is_failed_over: bool, now: Duration) -> Vec<SickInstance> {
        let address = |position: usize| {
            let (address, _) = self.endpoints.get(position)?;
            if let NetAddr::Ip(address) = address { Some(*address) } else { None }
        };
        self.health.report(cluster, &address, is_failed_over, now)
    }
}

impl Monitor {
    pub(super) fn new(criteria: Criteria) -> Self {
        Self {
            criteria,
            state: Mutex::new(State {
                health: ServiceHealth::new(criteria),
                endpoints: Vec::new(),
                departed: Departed::default(),
            }),
            has_long_requests_until: AtomicU64::new(0),
            updated: AtomicU64::new(0),
            long_wait: AtomicU64::new(LONG_WAIT_DEFAULT.as_micros() as u64),
            changes: AtomicU64::new(0),
            ejections: AtomicU64::new(0),
            is_well: AtomicBool::new(true),
            is_failed_over: AtomicBool::new(false),
        }
    }

    pub(super) fn set_endpoints(&self, endpoints: Vec<(NetAddr, Arc<Load>)>) {
        let state = &mut *self.state.lock();
        let known: HashMap<&NetAddr, usize> = state.endpoints.iter().map(|(address, _)| address).zip(0..).collect();
        let previous: Vec<_> = endpoints.iter().map(|(address, _)| known.get(address).copied()).collect();

        let now = clock::since_start();
        let sick = state.report("", self.is_failed_over.load(Relaxed), now);
        let addresses = LazyCell::new(|| endpoints.iter().map(|(address, _)| address).collect::<HashSet<_>>());
        state.departed.note(sick, |address| addresses.contains(&NetAddr::Ip(address)), now);
        drop(addresses);

        state.health.set_instances(&previous);
        state.endpoints = endpoints;
        self.update(state);
    }

    /// Judges the endpoints if that is due.
    #[inline]
    pub(super) fn refresh(&self) {
        if self.age() >= UPDATE_EVERY
            && let Some(mut state) = self.state.try_lock()
        {
            self.update(&mut state);
        }
    }

    /// Judges the endpoints after a failure, so that the next attempt already avoids a sick one.
    #[cold]
    pub(super) fn refresh_now(&self) {
        let state = &mut *self.state.lock();
        if self.age() >= SPACING_PER_ENDPOINT * state.endpoints.len().saturating_sub(SPACING_FROM) as u32 {
            self.update(state);
        }
    }

    fn age(&self) -> Duration {
        clock::since_start().saturating_sub(Duration::from_micros(self.updated.load(Relaxed)))
    }

    #[cold]
    fn update(&self, state: &mut State) {
        // The cached clocks of the threads differ a little, and the time must not run backwards.
        let micros = (clock::since_start().as_micros() as u64).max(self.updated.load(Relaxed));
        let previous = self.updated.swap(micros, Relaxed);
        let tallies: Vec<_> = state.endpoints.iter().map(|(_, load)| load.counters.take()).collect();
        let now = Duration::from_micros(micros);
        state.health.update(&tallies, now);

        for (position, (address, load)) in state.endpoints.iter().enumerate() {
            if tallies[position].answered > 0 {
                load.counters.answered_at.store(previous, Relaxed);
            }

            // Two slow responses keep calls away for many seconds, but are too few to eject and report the endpoint.
            if state.health.awaits_slow_responses(position, now) {
                load.forget_latency();
            }

            let before = load.counters.standing();
            let standing = state.health.standing(position);
            load.counters.set_standing(standing);

            if std::mem::discriminant(&before) != std::mem::discriminant(&standing) {
                tracing::debug!(%address, ?standing, "the health of an endpoint has changed");
                self.ejections.fetch_add((standing == Standing::Ejected).into(), Relaxed);
                load.forget_latency();
                self.changes.fetch_add(1, Release);
            }
        }

        self.is_well.store(state.health.is_well(), Relaxed);
        if let Some(usual) = state.health.usual_time() {
            let long_wait = (usual * LONG_WAIT_FACTOR).clamp(LONG_WAIT_MIN, usual + LONG_WAIT_MARGIN);
            self.long_wait.store(long_wait.as_micros() as u64, Relaxed);
        }
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Acquire)
    }

    pub(super) fn is_well(&self) -> bool {
        self.is_well.load(Relaxed)
    }

    pub(super) fn long_wait(&self) -> Duration {
        Duration::from_micros(self.long_wait.load(Relaxed))
    }

    pub(super) fn condition(&self) -> Condition {
        self.refresh();
        let state = self.state.lock();
        let serving = state.endpoints.iter().filter(|(_, load)| load.counters.standing() == Standing::Serving);
        let waiting = serving.map(|(_, load)| load.counters.waiting.load(Relaxed)).sum();
        state.health.condition(waiting, clock::since_start())
    }

    /// The condition for a request that has already lost an attempt, and must not be risked as a probe.
    pub(super) fn condition_without_probes(&self) -> Condition {
        self.refresh();
        self.state.lock().health.condition(u32::MAX, clock::since_start())
    }

    pub(super) fn set_failed_over(&self, is_failed_over: bool) {
        self.is_failed_over.store(is_failed_over, Relaxed);
    }

    /// Whether the service has requests that wait long on purpose, given that one has `waited` at this endpoint.
    pub(super) fn has_long_requests(&self, endpoint: &Counters, waited: Duration) -> bool {
        self.refresh();
        let now = clock::since_start();
        if endpoint.has_answered_within(waited.saturating_sub(OVERTAKEN_AFTER)) {
            self.has_long_requests_until.store((now + LONG_REQUESTS_MEMORY).as_micros() as u64, Relaxed);
        }
        now < Duration::from_micros(self.has_long_requests_until.load(Relaxed))
    }

    /// The endpoints whose requests are unlikely to be answered.
    pub(super) fn hanging(&self) -> Vec<NetAddr> {
        self.refresh();
        if self.is_well() {
            return Vec::new();
        }

        let state = self.state.lock();
        let endpoints = state.endpoints.iter().enumerate();
        let hanging = endpoints.filter(|(position, _)| state.health.hangs(*position, clock::since_start()));
        hanging.map(|(_, (address, _))| address.clone()).collect()
    }
}

impl HealthReport for Monitor {
    fn sick_instances(&self, cluster: &str) -> Vec<SickInstance> {
        self.refresh();
        let state = self.state.lock();
        let now = clock::since_start();

        let mut sick = state.report(cluster, self.is_failed_over.load(Relaxed), now);
        sick.extend(state.departed.report(cluster, now));
        sick
    }

    fn ejected(&self) -> Vec<NetAddr> {
        let state = self.state.lock();
        let ejected = state.endpoints.iter().filter(|(_, load)| load.counters.standing() == Standing::Ejected);
        ejected.map(|(address, _)| address.clone()).collect()
    }

    fn ejections(&self) -> u64 {
        self.ejections.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn endpoint(port: u16) -> (NetAddr, Arc<Load>) {
        (NetAddr::Ip(SocketAddr::from(([127, 0, 0, 1], port))), Arc::default())
    }

    fn sick_ports(monitor: &Monitor) -> Vec<u16> {
        monitor.sick_instances("api").iter().filter_map(|entry| Some(entry.address?.port())).collect()
    }

    #[test]
    fn a_crashed_endpoint_is_reported_after_its_removal_until_it_returns() {
        let crashed = endpoint(1);
        let good = endpoint(2);
        let monitor = Monitor::new(Criteria::All);
        monitor.set_endpoints(vec![crashed.clone(), good.clone()]);

        crashed.1.counters.begin_attempt();
        crashed.1.counters.count(Outcome::Undelivered);
        monitor.refresh_now();
        assert_eq!(sick_ports(&monitor), [1]);

        monitor.set_endpoints(vec![good.clone()]);
        assert_eq!(sick_ports(&monitor), [1]);

        monitor.set_endpoints(vec![endpoint(1), good]);
        assert!(sick_ports(&monitor).is_empty());
    }
}
