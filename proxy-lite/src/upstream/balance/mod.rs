//! Load balancing: selects the endpoint of a cluster for each request.
//!
//! ```text
//! Endpoints, Monitor, Detector ─> Balance (shared by all threads) ─> Usable ─> Balancer (one for each thread) ─> endpoint
//! ```

mod balancer;
mod hash_table;
mod priority;
mod random;
mod round_robin;
mod shared_table;
mod usable;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use weft_resilience::health::{Criteria, Standing};

use self::hash_table::{Entry, HashTable};
use self::shared_table::{SharedTable, Table};
use self::usable::Usable;
use super::load::Load;
use super::monitor::{LONG_WAIT_DEFAULT, Monitor};
use super::outlier_detection::{Detector, Ejection, Health};
use crate::address::NetAddr;
use crate::clock;
use crate::config::{Cluster, Endpoint, Endpoints, Policy, Protocol};
use crate::gate::Gate;
use crate::stats::HealthReport;

pub(super) use balancer::Balancer;
pub(super) use random::Weighted;

/// The endpoints of a cluster, and what all worker threads know about them. A change of the endpoints makes a new
/// value. Times are milliseconds since the cluster's first configuration.
#[derive(Debug)]
pub(crate) struct Balance {
    cluster: Arc<Cluster>,
    endpoints: Arc<Endpoints>,
    detector: Detector,
    monitor: Option<Arc<Monitor>>,
    gate: Option<Arc<Gate>>,
    /// For each endpoint, when it became a part of the cluster.
    since: Vec<u64>,
    priorities: Vec<Priority>,
    begun: Instant,
}

/// The endpoints with the same priority, by their positions in the cluster.
#[derive(Debug)]
struct Priority {
    endpoints: Vec<usize>,
    table: SharedTable,
}

impl Balance {
    /// Builds the balancing state of a cluster. Endpoints keep their age and health from its previous state, `before`.
    pub(crate) fn new(cluster: &Arc<Cluster>, endpoints: &Arc<Endpoints>, before: Option<&Arc<Self>>) -> Arc<Self> {
        if let Some(before) = before
            && Arc::ptr_eq(&before.cluster, cluster)
            && Arc::ptr_eq(&before.endpoints, endpoints)
        {
            return Arc::clone(before);
        }

        let begun = before.map_or_else(Instant::now, |before| before.begun);
        let now = millis_between(begun, Instant::now());
        let known: HashMap<_, _> = before.iter().flat_map(|before| before.known()).collect();
        let state =
            |endpoint: &Endpoint| known.get(&endpoint.address).cloned().unwrap_or_else(|| (now, Arc::default()));
        let (since, health): (Vec<u64>, Vec<Arc<Health>>) = endpoints.list.iter().map(state).unzip();

        let policy = &cluster.resilience;
        let monitor = policy.criteria.map(|criteria| {
            let known = before.and_then(|before| before.monitor.clone()).filter(|known| known.criteria == criteria);
            let monitor = known.unwrap_or_else(|| Arc::new(Monitor::new(criteria)));
            let addresses = endpoints.list.iter().map(|endpoint| endpoint.address.clone());
            monitor.set_endpoints(addresses.zip(health.iter().map(|health| Arc::clone(&health.load))).collect());
            monitor
        });
        // If the monitor judges failures, the cluster's outlier detection is meant for Envoy and for earlier versions.
        let outliers = if policy.criteria == Some(Criteria::All) { None } else { cluster.outliers };

        // The streams of a detected protocol need one too.
        let has_gate = policy.limits_load || (monitor.is_some() && cluster.protocol == Protocol::Tcp);

        let balance = Self {
            detector: Detector::new(outliers, health, before.map(|before| &before.detector)),
            monitor,
            gate: has_gate.then(|| before.and_then(|before| before.gate.clone()).unwrap_or_default()),
            since,
            priorities: priorities(&endpoints.list),
            begun,
            cluster: Arc::clone(cluster),
            endpoints: Arc::clone(endpoints),
        };

        // The hash tables are made now, so that no worker thread waits for them.
        drop(Usable::new(&balance, now));
        Arc::new(balance)
    }

    /// The hash table of these endpoints of a priority; `None`: the policy needs none. As in Envoy, an ejected endpoint
    /// is not in the table, so both proxies choose the same endpoints.
    fn table(&self, priority: &Priority, members: impl Iterator<Item = usize>) -> Option<Table> {
        let endpoints = Arc::clone(&self.endpoints);
        let entries = move |members: &[usize]| {
            let entry = |index: &usize| {
                let Endpoint { weight, address, hash_key, .. } = endpoints.list.get(*index)?;
                let address = hash_key.as_deref().map_or_else(|| address.to_string(), str::to_owned);
                Some(Entry { endpoint: u32::try_from(*index).ok()?, weight: *weight, address })
            };
            Vec::from_iter(members.iter().filter_map(entry))
        };

        let table = &priority.table;
        Some(match self.cluster.policy {
            Policy::RingHash { size_min, size_max } => {
                table.get(members.collect(), move |members| HashTable::ring(&entries(members), size_min, size_max))
            }
            Policy::Maglev { size } => {
                table.get(members.collect(), move |members| HashTable::maglev(&entries(members), size))
            }
            Policy::LeastRequest { .. } | Policy::RoundRobin { .. } | Policy::Random => return None,
        })
    }

    /// What is known about each endpoint, by its address.
    fn known(&self) -> impl Iterator<Item = (&NetAddr, (u64, Arc<Health>))> {
        let known = self.since.iter().copied().zip(self.detector.endpoints().iter().cloned());
        self.endpoints.list.iter().map(|endpoint| &endpoint.address).zip(known)
    }

    pub(super) fn load(&self, endpoint: usize) -> &Arc<Load> {
        &self.detector.endpoints()[endpoint].load
    }

    #[inline]
    pub(super) fn monitor(&self) -> Option<&Monitor> {
        self.monitor.as_deref()
    }

    #[inline]
    pub(super) const fn gate(&self) -> Option<&Arc<Gate>> {
        self.gate.as_ref()
    }

    pub(crate) fn health_report(&self) -> Option<Weak<dyn HealthReport>> {
        let monitor: Weak<Monitor> = Arc::downgrade(self.monitor.as_ref()?);
        Some(monitor)
    }

    /// Whether no endpoint has a symptom.
    #[inline]
    pub(super) fn is_well(&self) -> bool {
        let Some(monitor) = self.monitor() else { return true };
        monitor.refresh();
        monitor.is_well()
    }

    pub(crate) fn is_sticky(&self) -> bool {
        self.cluster.resilience.criteria == Some(Criteria::Sticky)
    }

    /// Whether a caller that leaves after this time has abandoned its request, instead of merely cancelling it.
    pub(crate) fn is_long_wait(&self, waited: Duration) -> bool {
        match self.monitor() {
            Some(monitor) => waited >= monitor.long_wait(),
            None => !self.cluster.resilience.mark.is_empty() && waited >= LONG_WAIT_DEFAULT,
        }
    }

    /// The endpoints whose requests are unlikely to be answered.
    pub(crate) fn hanging(&self) -> Vec<NetAddr> {
        self.monitor().map(Monitor::hanging).unwrap_or_default()
    }

    /// Whether the monitor keeps an endpoint from its usual share. A probe cannot choose among sticky requests, so such an
    /// endpoint gets all of its own.
    pub(super) fn is_withheld(&self, endpoint: usize) -> bool {
        match self.load(endpoint).counters.standing() {
            Standing::Serving => false,
            Standing::Probing { .. } => self.monitor.is_some() && !self.is_sticky(),
            Standing::Ejected => self.monitor.is_some(),
        }
    }

    /// The healthy endpoints apart from these, whatever the monitor says. A last resort has no healthy ones, and is called
    /// in panic mode; then all count.
    pub(super) fn healthy_except(&self, avoided: &[NetAddr]) -> impl Iterator<Item = usize> {
        let list = &self.endpoints.list;
        let is_last_resort = self.is_last_resort();
        let others = (0..list.len()).filter(|endpoint| !avoided.contains(&list[*endpoint].address));
        others.filter(move |endpoint| is_last_resort || self.is_healthy(*endpoint, || self.now()))
    }

    /// With these criteria, the panic threshold is not the user's.
    fn is_last_resort(&self) -> bool {
        self.cluster.panic_percent > 0 && self.cluster.resilience.criteria == Some(Criteria::All) && !self.has_healthy()
    }

    /// Whether an endpoint apart from these gets its usual share.
    pub(crate) fn has_serving(&self, avoided: &[NetAddr]) -> bool {
        self.healthy_except(avoided).any(|endpoint| !self.is_withheld(endpoint))
    }

    /// A number that grows whenever an endpoint is ejected, or its standing changes.
    fn changes(&self) -> u64 {
        self.detector.ejections() + self.monitor().map_or(0, Monitor::changes)
    }

    /// Whether an endpoint can get a request.
    pub(crate) fn is_usable(&self) -> bool {
        // Below the panic threshold, requests go to all endpoints, healthy or not.
        let may_panic = self.cluster.panic_percent > 0 && !self.endpoints.list.is_empty();
        may_panic || self.has_healthy()
    }

    /// Whether an endpoint is healthy. If not, an aggregate cluster sends the request to its next member.
    pub(crate) fn has_healthy(&self) -> bool {
        (0..self.endpoints.list.len()).any(|endpoint| self.is_healthy(endpoint, || self.now()))
    }

    /// An endpoint that may get connections. Choosing it affects no balancing.
    pub(crate) fn any_healthy(&self) -> Option<&NetAddr> {
        let list = &self.endpoints.list;
        let healthy = (0..list.len()).find(|&endpoint| self.is_healthy(endpoint, || self.now()))?;
        Some(&list.get(healthy)?.address)
    }

    fn is_healthy(&self, endpoint: usize, now: impl FnOnce() -> u64) -> bool {
        let both = self.endpoints.list.get(endpoint).zip(self.detector.endpoints().get(endpoint));
        both.is_some_and(|(endpoint, health)| {
            let check = self.cluster.health_check.as_ref();
            let fails_checks = check.is_some_and(|check| health.fails_checks(check.failures));
            endpoint.is_healthy && !fails_checks && health.ejected_until(now).is_none()
        })
    }

    /// The weight of an endpoint, which grows during its slow start.
    fn weight(&self, endpoint: usize, now: u64) -> f64 {
        let weight = self.endpoints.list.get(endpoint).map_or(1.0, |endpoint| f64::from(endpoint.weight));
        let Some(slow_start) = self.cluster.policy.slow_start() else { return weight };
        let since = self.since.get(endpoint).copied().unwrap_or_default();
        weight * slow_start.share_at(Duration::from_millis(now.saturating_sub(since)))
    }

    /// Records the result of a health check; `limit`: the number of failed ones after which the endpoint is unhealthy.
    pub(super) fn checked(&self, endpoint: usize, is_healthy: bool, limit: u32) {
        self.detector.checked(endpoint, is_healthy, limit);
    }

    /// Reports the status of a response to outlier detection. Returns the endpoints that are ejected now, each with the
    /// end of the ejection.
    pub(crate) fn report(&self, endpoint: usize, status: u16) -> impl Iterator<Item = (&NetAddr, Instant)> {
        let ejected = self.detector.report(endpoint, status, || self.now());
        ejected.into_iter().filter_map(|Ejection { endpoint, until }| {
            Some((&self.endpoints.list.get(endpoint)?.address, self.begun + Duration::from_millis(until)))
        })
    }

    fn now(&self) -> u64 {
        millis_between(self.begun, clock::now().into_std())
    }
}

fn priorities(endpoints: &[Endpoint]) -> Vec<Priority> {
    let mut by_priority: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
    for (index, endpoint) in endpoints.iter().enumerate() {
        by_priority.entry(endpoint.priority).or_default().push(index);
    }
    by_priority.into_values().map(|endpoints| Priority { endpoints, table: SharedTable::default() }).collect()
}

fn millis_between(begun: Instant, now: Instant) -> u64 {
    u64::try_from(now.saturating_duration_since(begun).as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
