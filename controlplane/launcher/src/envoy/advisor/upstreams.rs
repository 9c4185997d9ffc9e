//! Judges the endpoints that Envoy calls, from its load reports. Without IO.
//!
//! A load report has counts but no times, so the response time is estimated from the waiting requests (Little's law).
//! Only while that estimate looks suspicious does Envoy log a sample of the exact times.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::time::Duration;

use weft_proto::address::socket;
use weft_proto::envoy::access_log_entry::AccessLogCommon;
use weft_proto::envoy::endpoint::{ClusterStats, UpstreamEndpointStats};
use weft_resilience::Tally;
use weft_resilience::health::{ServiceHealth, choose_target};
use weft_resilience::report::{ENTRIES_MAX, SickInstance};
use weft_resilience::wire::{ClusterPolicy, OUTBOUND_LOG, retries_key};

use super::clusters::Clusters;
use super::switches::{Switches, sample_share};

/// How often Envoy reports while it has calls, and otherwise. A report lists all clusters, so many of them slow it down.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_PER_CLUSTER: Duration = Duration::from_millis(2);
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// Load reports do not say that an endpoint was removed, so one without calls is forgotten after this time.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// An estimate is suspicious if it exceeds this multiple of the usual time by this margin.
const SUSPICIOUS_FACTOR: u32 = 3;
const SUSPICIOUS_MARGIN: Duration = Duration::from_millis(50);
const SUSPICION: Duration = Duration::from_secs(3);
const TIMES_PER_SECOND: f64 = 100.0;

/// A burst of this many requests looks slow if it has begun just before a report, so the next report has to agree.
const BURST: u32 = 8;

/// The share of the requests that keep their retry policy while a service fails nearly all of them.
const FUTILE_RETRY_PERCENT: u32 = 5;

#[derive(Default)]
pub(super) struct Upstreams {
    clusters: Clusters,
    /// The clusters that have had calls.
    called: BTreeMap<String, Upstream>,
    names_digest: u64,
    updated: Duration,
    called_at: Duration,
    suspicious_until: Duration,
    rate: f64,
}

struct Upstream {
    health: ServiceHealth,
    /// In the order of the instances in `health`.
    endpoints: BTreeMap<SocketAddr, Endpoint>,
    /// The requests that were abandoned at hanging endpoints, and are not reported yet.
    abandoned: u64,
    /// Whether the previous report has looked slow.
    was_slow: bool,
}

#[derive(Default)]
struct Endpoint {
    unanswered: u32,
    times: Vec<Duration>,
    reported_at: Duration,
}

impl Upstreams {
    pub(super) fn configure(&mut self, clusters: Clusters) {
        let criteria = |name: &str| clusters.policies.get(name)?.criteria;
        self.called.retain(|name, upstream| criteria(name) == Some(upstream.health.criteria()));
        self.clusters = clusters;
    }

    /// Returns whether a report has other clusters than the previous one.
    pub(super) fn note_names(&mut self, report: &[ClusterStats]) -> bool {
        let digest = report.iter().fold(0, |digest, cluster| {
            let mut hasher = DefaultHasher::new();
            cluster.cluster_name.hash(&mut hasher);
            digest ^ hasher.finish()
        });
        std::mem::replace(&mut self.names_digest, digest) != digest
    }

    pub(super) fn update(&mut self, report: &[ClusterStats], now: Duration) {
        let elapsed = now.saturating_sub(self.updated).max(Duration::from_millis(1));
        self.updated = now;

        let mut requests = 0.0;
        for cluster in report {
            let name = &cluster.cluster_name;
            let Some(&ClusterPolicy { criteria: Some(criteria), .. }) = self.clusters.policies.get(name) else {
                continue;
            };
            let endpoints =
                cluster.upstream_locality_stats.iter().flat_map(|locality| &locality.upstream_endpoint_stats);
            let counts: BTreeMap<_, _> =
                endpoints.filter_map(|counts| Some((socket(counts.address.as_ref())?, counts))).collect();
            if counts.is_empty() && !self.called.contains_key(name) {
                continue;
            }

            let upstream = self.called.entry(name.clone()).or_insert_with(|| Upstream {
                health: ServiceHealth::new(criteria),
                endpoints: BTreeMap::new(),
                abandoned: 0,
                was_slow: false,
            });
            let tallies = upstream.update(&counts, elapsed, now);
            requests += tallies.iter().map(|tally| f64::from(tally.begun)).sum::<f64>();
            if upstream.check_times(&tallies) {
                self.suspicious_until = now + SUSPICION;
            }
        }

        self.rate = (3.0 * self.rate + requests / elapsed.as_secs_f64()) / 4.0;
        if requests > 0.0 {
            self.called_at = now;
        }
    }

    /// Takes the time from the end of a request to the beginning of its response.
    pub(super) fn add_time(&mut self, entry: &AccessLogCommon) {
        let Some(address) = socket(entry.upstream_remote_address.as_ref()) else { return };
        let Some(answered) = entry.time_to_first_upstream_rx_byte.map(super::duration) else { return };
        let sent = entry.time_to_last_upstream_tx_byte.map_or(answered, super::duration);

        // The entry may name an aggregate cluster instead of the endpoint's.
        for endpoint in self.called.values_mut().filter_map(|upstream| upstream.endpoints.get_mut(&address)) {
            if endpoint.times.len() < TIMES_PER_SECOND as usize {
                endpoint.times.push(answered.saturating_sub(sent));
            }
        }
    }

    pub(super) fn report_interval(&self, clusters: usize, now: Duration) -> Duration {
        let wanted = if now < self.called_at + IDLE_AFTER { BUSY_INTERVAL } else { IDLE_INTERVAL };
        wanted.max(INTERVAL_PER_CLUSTER.saturating_mul(clusters.try_into().unwrap_or(u32::MAX)))
    }

    pub(super) fn sick_instances(&self, now: Duration) -> Vec<SickInstance> {
        let mut failed_over = BTreeSet::new();
        for members in &self.clusters.failovers {
            let condition = |name| self.called.get(name).map(|upstream: &Upstream| upstream.health.condition(0, now));
            // Members without healthy endpoints have had no calls, and Envoy skips them itself.
            let has_calls =
                |name| self.called.get(name).is_some_and(|upstream: &Upstream| !upstream.endpoints.is_empty());
            let members = &members[members.iter().position(has_calls).unwrap_or_default()..];
            let conditions: Vec<_> = members.iter().map(|name| condition(name).unwrap_or_default()).collect();
            failed_over.extend(members.iter().take(choose_target(&conditions)));
        }

        let mut entries = Vec::new();
        for (name, upstream) in self.called.iter().filter(|(_, upstream)| !upstream.health.is_well()) {
            let addresses: Vec<SocketAddr> = upstream.endpoints.keys().copied().collect();
            let address = |position: usize| addresses.get(position).copied();
            entries.extend(upstream.health.report(name, &address, failed_over.contains(name), now));
        }
        entries.truncate(ENTRIES_MAX);
        entries
    }

    pub(super) fn set_switches(&self, switches: &mut Switches, now: Duration) {
        if now < self.suspicious_until {
            switches.set_log(OUTBOUND_LOG, sample_share(TIMES_PER_SECOND, self.rate));
        }
        for (name, upstream) in &self.called {
            if upstream.health.is_broken()
                && let Some(ClusterPolicy { mark, budgets_retries: true, .. }) = self.clusters.policies.get(name)
            {
                switches.set_route(retries_key(mark), FUTILE_RETRY_PERCENT);
            }
        }
    }

    /// Takes the number of abandoned requests of each cluster.
    pub(super) fn take_abandoned(&mut self) -> impl Iterator<Item = (&String, u64)> {
        self.called.iter_mut().map(|(name, upstream)| (name, std::mem::take(&mut upstream.abandoned)))
    }
}

impl Upstream {
    fn update(
        &mut self,
        counts: &BTreeMap<SocketAddr, &UpstreamEndpointStats>,
        elapsed: Duration,
        now: Duration,
    ) -> Vec<Tally> {
        let before: Vec<SocketAddr> = self.endpoints.keys().copied().collect();
        for address in counts.keys() {
            self.endpoints.entry(*address).or_default().reported_at = now;
        }
        self.endpoints.retain(|_, endpoint| now < endpoint.reported_at + FORGET_AFTER);
        if !self.endpoints.keys().eq(&before) {
            let previous: Vec<_> = self.endpoints.keys().map(|address| before.binary_search(address).ok()).collect();
            self.health.set_instances(&previous);
        }

        let idle = UpstreamEndpointStats::default();
        let mut tallies = Vec::new();
        for (address, endpoint) in &mut self.endpoints {
            tallies.push(endpoint.tally(counts.get(address).unwrap_or(&&idle), elapsed));
        }
        self.health.update(&tallies, now);

        // Envoy does not say how long a caller has waited, and the end of a stream looks like a cancellation.
        for (position, tally) in tallies.iter().enumerate() {
            if tally.abandoned > 0 && self.health.hangs(position, now) {
                self.abandoned += u64::from(tally.abandoned);
            }
        }
        tallies
    }

    /// Returns whether the exact times are needed.
    fn check_times(&mut self, tallies: &[Tally]) -> bool {
        let Some(usual) = self.health.usual_time() else { return false };
        let limit = usual * SUSPICIOUS_FACTOR + SUSPICIOUS_MARGIN;
        // One request that happens to be under way at the moment of a report means nothing.
        let is_slow = |tally: &Tally| {
            (tally.waiting > 1 || tally.quickest.is_some()) && tally.answer_time > limit * tally.answered
        };
        let was_slow = std::mem::replace(&mut self.was_slow, tallies.iter().any(is_slow));

        let is_suspicious = |tally: &Tally| is_slow(tally) && (was_slow || tally.waiting < BURST);
        !self.health.is_well() || tallies.iter().any(is_suspicious)
    }
}

impl Endpoint {
    fn tally(&mut self, counts: &UpstreamEndpointStats, elapsed: Duration) -> Tally {
        let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let begun = count(counts.total_issued_requests);
        let good = count(counts.total_successful_requests);
        let failed = count(counts.total_error_requests);

        // The requests that have neither an outcome nor are in progress were abandoned.
        let open = self.unanswered.saturating_add(begun).saturating_sub(good).saturating_sub(failed);
        let waiting = open.min(count(counts.total_requests_in_progress));
        self.unanswered = waiting;

        let times = std::mem::take(&mut self.times);
        let quickest = if good > 0 { times.iter().min().copied() } else { None };
        let answer_time = match times.iter().sum::<Duration>().checked_div(count(times.len() as u64)) {
            Some(mean) => mean.saturating_mul(good),
            None if good > 0 => elapsed.saturating_mul(waiting),
            None => Duration::ZERO,
        };
        Tally {
            begun,
            good,
            failed,
            abandoned: open - waiting,
            waiting,
            answered: good,
            answer_time,
            quickest,
            ..Tally::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weft_proto::message;

    #[test]
    fn a_burst_is_suspicious_only_if_it_still_waits_at_the_next_report() {
        let mut health = ServiceHealth::new(weft_resilience::health::Criteria::All);
        health.set_instances(&[None]);
        let quick = Tally { begun: 100, good: 100, answered: 100, answer_time: BUSY_INTERVAL, ..Tally::default() };
        for report in 1..20 {
            health.update(&[quick], BUSY_INTERVAL * report);
        }

        let mut upstream = Upstream { health, endpoints: BTreeMap::new(), abandoned: 0, was_slow: false };
        let burst = Tally { waiting: 64, answer_time: BUSY_INTERVAL * 64, ..quick };
        assert_eq!(
            [burst, quick, burst, burst].map(|tally| upstream.check_times(&[tally])),
            [false, false, false, true]
        );
    }

    #[test]
    fn only_requests_that_vanish_without_an_outcome_are_abandoned() {
        let mut endpoint = Endpoint::default();
        let mut report = |issued, successful, errors, in_progress| {
            let counts = message!(UpstreamEndpointStats {
                total_issued_requests: issued,
                total_successful_requests: successful,
                total_error_requests: errors,
                total_requests_in_progress: in_progress,
            });
            let tally = endpoint.tally(&counts, BUSY_INTERVAL);
            (tally.waiting, tally.abandoned)
        };

        // A download is in progress after its response has begun, and a failed connection is never issued.
        assert_eq!(report(1, 1, 0, 1), (0, 0));
        assert_eq!(report(0, 0, 1, 0), (0, 0));
        assert_eq!(report(5, 1, 1, 3), (3, 0));
        assert_eq!(report(0, 1, 0, 0), (0, 2));
    }
}
