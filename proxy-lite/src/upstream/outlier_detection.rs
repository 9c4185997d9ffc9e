//! Outlier detection as in Envoy: endpoints that fail repeatedly, or more often than the others, are ejected for a
//! while. The state is shared by all worker threads. Times are milliseconds since a cluster's first configuration.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::load::Load;
use crate::config::{Outliers, Rate};

/// The results of the requests to an endpoint, and its ejections.
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) load: Arc<Load>,
    /// The results of this proxy's health checks. 0: there is none; otherwise one more than the number of failed checks
    /// since the last one that succeeded.
    checks: AtomicU32,
    /// Consecutive errors, and consecutive errors with the status 502, 503 or 504.
    errors: AtomicU32,
    gateway_errors: AtomicU32,
    /// The numbers of requests and of failed requests in the current interval.
    requests: AtomicU32,
    failures: AtomicU32,
    /// When the last ejection ends or has ended; 0: the endpoint was never ejected.
    ejected_until: AtomicU64,
    /// The number by which the next ejection time is multiplied is one larger. It falls while the endpoint stays well.
    ejections: AtomicU32,
}

/// The outlier detection of one cluster.
#[derive(Debug)]
pub(super) struct Detector {
    settings: Option<Outliers>,
    /// The state of each endpoint, in the order of the cluster's endpoints.
    endpoints: Vec<Arc<Health>>,
    /// The cluster has enough endpoints to compare their failure rates.
    compares_rates: bool,
    shared: Arc<Shared>,
}

/// The part of the state that stays when the endpoints of the cluster change.
#[derive(Debug, Default)]
struct Shared {
    /// The number of ejections so far.
    ejections: AtomicU64,
    /// When the failure rates of the endpoints are compared next.
    compared_next: AtomicU64,
    /// One thread at a time ejects an endpoint, so that the limit for the share of ejected endpoints holds.
    ejecting: Mutex<()>,
}

/// An endpoint, by its position in the cluster, and the end of its ejection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ejection {
    pub(super) endpoint: usize,
    pub(super) until: u64,
}

/// The requests to an endpoint in the last interval.
struct Volume {
    endpoint: usize,
    requests: u32,
    /// The percentage of successful requests.
    success: f64,
}

impl Health {
    /// Whether this number of health checks in a row has failed.
    pub(super) fn fails_checks(&self, limit: u32) -> bool {
        self.checks.load(Ordering::Relaxed) > limit
    }

    /// When the current ejection ends; `None`: the endpoint is not ejected.
    pub(super) fn ejected_until(&self, now: impl FnOnce() -> u64) -> Option<u64> {
        let until = self.ejected_until.load(Ordering::Relaxed);
        (until > 0 && now() < until).then_some(until)
    }

    /// Counts an error, and returns the numbers of consecutive errors and gateway errors.
    fn count_error(&self, status: u16) -> (u32, u32) {
        let errors = self.errors.fetch_add(1, Ordering::Relaxed).saturating_add(1);
        if matches!(status, 502..=504) {
            return (errors, self.gateway_errors.fetch_add(1, Ordering::Relaxed).saturating_add(1));
        }
        self.gateway_errors.store(0, Ordering::Relaxed);
        (errors, 0)
    }

    fn has_errors(&self) -> bool {
        [&self.errors, &self.gateway_errors].iter().any(|count| count.load(Ordering::Relaxed) > 0)
    }

    fn forget_errors(&self) {
        // Without errors, this thread does not write to memory that other threads read.
        if self.has_errors() {
            self.errors.store(0, Ordering::Relaxed);
            self.gateway_errors.store(0, Ordering::Relaxed);
        }
    }

    /// Ejects the endpoint, and returns the end of the ejection. `jitter` is added to the ejection time.
    fn eject(&self, settings: &Outliers, jitter: u64, now: u64) -> u64 {
        let interval = interval(settings);
        let base = millis(settings.time);
        let most = millis(settings.time_max);
        let well_for = now.saturating_sub(self.ejected_until.load(Ordering::Relaxed)) / interval;
        let mut times = u64::from(self.ejections.load(Ordering::Relaxed)).saturating_sub(well_for);
        if base * times < most + base {
            times += 1;
        }
        let ended = now + (base * times).min(most) + jitter;
        // An endpoint returns at the end of an interval.
        let until = ended.div_ceil(interval) * interval;
        self.forget_errors();
        self.ejections.store(u32::try_from(times).unwrap_or(u32::MAX), Ordering::Relaxed);
        self.ejected_until.store(until, Ordering::Relaxed);
        until
    }
}

impl Detector {
    /// `endpoints` holds the known state of each endpoint, or a new one. `before`: the detector of the same cluster
    /// before its endpoints changed.
    pub(super) fn new(settings: Option<Outliers>, endpoints: Vec<Arc<Health>>, before: Option<&Self>) -> Self {
        let has_enough = |rate: &Rate| rate.enforced > 0 && endpoints.len() >= rate.endpoints_min as usize;
        let compares_rates = settings
            .as_ref()
            .is_some_and(|settings| has_enough(&settings.success_rate) || has_enough(&settings.failure_rate));
        let shared = before.map(|before| Arc::clone(&before.shared)).unwrap_or_default();
        Self { settings, endpoints, compares_rates, shared }
    }

    pub(super) fn endpoints(&self) -> &[Arc<Health>] {
        &self.endpoints
    }

    /// Records the result of a health check. An endpoint is unhealthy after `limit` failed checks in a row, or if the
    /// first check fails.
    pub(super) fn checked(&self, endpoint: usize, is_healthy: bool, limit: u32) {
        let Some(health) = self.endpoints.get(endpoint) else { return };
        let before = health.checks.load(Ordering::Relaxed);
        let now = match before {
            _ if is_healthy => 1,
            0 => limit.saturating_add(1),
            failures => failures.saturating_add(1),
        };
        health.checks.store(now, Ordering::Relaxed);
        if (before > limit) != (now > limit) {
            // The other threads select the usable endpoints again.
            self.shared.ejections.fetch_add(1, Ordering::Release);
        }
    }

    /// The number of ejections and of results of health checks so far. While it stays the same, endpoints only return.
    pub(super) fn ejections(&self) -> u64 {
        self.shared.ejections.load(Ordering::Acquire)
    }

    /// Records the status of an endpoint's response, and returns the ejections that follow: of this endpoint after too
    /// many consecutive errors, and of any endpoint if the periodic comparison of failure rates is due. A request
    /// without a response counts as 503, even after a timeout.
    pub(super) fn report(&self, endpoint: usize, status: u16, now: impl FnOnce() -> u64) -> Vec<Ejection> {
        let Some((settings, health)) = self.settings.as_ref().zip(self.endpoints.get(endpoint)) else {
            return Vec::new();
        };

        let is_error = status >= 500;
        // Most results change nothing.
        if !is_error && !self.compares_rates && !health.has_errors() {
            return Vec::new();
        }

        let now = now();
        let mut ejected = self.compare_rates(settings, now);
        if health.ejected_until(|| now).is_some() {
            // While too few endpoints are healthy, ejected ones get requests, too. These do not count.
            return ejected;
        }

        if self.compares_rates {
            health.requests.fetch_add(1, Ordering::Relaxed);
        }
        if !is_error {
            health.forget_errors();
            return ejected;
        }

        health.failures.fetch_add(1, Ordering::Relaxed);
        let (errors, gateway_errors) = health.count_error(status);
        // A threshold of 0 is off. A new configuration may have lowered it below the errors so far, hence `>=`.
        let is_reached = |threshold: u32, errors: u32| threshold > 0 && errors >= threshold;
        // `eject` may decline: `enforced` is a probability in percent, and `max_ejection_percent` applies.
        if is_reached(settings.gateway_errors.count, gateway_errors) {
            health.gateway_errors.store(0, Ordering::Relaxed);
            ejected.extend(self.eject(settings, endpoint, settings.gateway_errors.enforced, now));
        }
        if is_reached(settings.errors.count, errors) {
            health.errors.store(0, Ordering::Relaxed);
            ejected.extend(self.eject(settings, endpoint, settings.errors.enforced, now));
        }
        ejected
    }

    /// Ejects, once in each interval, the endpoints that have failed more often than the others.
    fn compare_rates(&self, settings: &Outliers, now: u64) -> Vec<Ejection> {
        if !self.compares_rates || now < self.shared.compared_next.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let next = (now / interval(settings) + 1) * interval(settings);
        if self.shared.compared_next.swap(next, Ordering::Relaxed) == next {
            // Another thread compares the rates.
            return Vec::new();
        }

        let volumes = self.endpoints.iter().enumerate().filter_map(|(endpoint, health)| {
            let requests = health.requests.swap(0, Ordering::Relaxed);
            let failures = health.failures.swap(0, Ordering::Relaxed).min(requests);
            let success = f64::from(requests - failures) * 100.0 / f64::from(requests);
            let counts = requests > 0 && health.ejected_until(|| now).is_none();
            counts.then_some(Volume { endpoint, requests, success })
        });

        let to_eject = outliers(settings, &volumes.collect::<Vec<_>>());
        to_eject.into_iter().filter_map(|(endpoint, enforced)| self.eject(settings, endpoint, enforced, now)).collect()
    }

    /// Ejects an endpoint with the probability `enforced` in percent, unless too many endpoints are ejected.
    fn eject(&self, settings: &Outliers, endpoint: usize, enforced: u32, now: u64) -> Option<Ejection> {
        let health = self.endpoints.get(endpoint)?;
        let _ejecting = self.shared.ejecting.lock();
        let is_ejected = |health: &Health| health.ejected_until(|| now).is_some();
        let ejected = self.endpoints.iter().filter(|health| is_ejected(health)).count();
        let is_allowed = (ejected + 1) * 100 <= self.endpoints.len() * settings.share_max as usize;
        let is_allowed = is_allowed || (settings.always_one && ejected == 0);
        if is_ejected(health) || !is_allowed || rand::random_range(0..100) >= enforced {
            return None;
        }

        let until = health.eject(settings, rand::random_range(0..=millis(settings.jitter_max)), now);
        self.shared.ejections.fetch_add(1, Ordering::Release);
        Some(Ejection { endpoint, until })
    }
}

/// The endpoints that should be ejected because of their failure rates, each with the probability in percent.
fn outliers(settings: &Outliers, volumes: &[Volume]) -> Vec<(usize, u32)> {
    let mut outliers = Vec::new();

    // A success rate is too low if it is `limit` thousandths of the standard deviation below the mean.
    let compared = with_enough_requests(volumes, &settings.success_rate);
    let count = compared.len() as f64;
    let mean = compared.iter().map(|volume| volume.success).sum::<f64>() / count;
    let variance = compared.iter().map(|volume| (volume.success - mean).powi(2)).sum::<f64>() / count;
    let success_min = mean - variance.sqrt() * f64::from(settings.success_rate.limit) / 1000.0;
    for volume in compared {
        if volume.success < success_min {
            outliers.push((volume.endpoint, settings.success_rate.enforced));
        }
    }

    // The limit of the failure rate is a fixed percentage.
    for volume in with_enough_requests(volumes, &settings.failure_rate) {
        if 100.0 - volume.success >= f64::from(settings.failure_rate.limit) {
            outliers.push((volume.endpoint, settings.failure_rate.enforced));
        }
    }
    outliers
}

/// The endpoints that had enough requests for their rate to count, or none if there are too few of them.
fn with_enough_requests<'a>(volumes: &'a [Volume], rate: &Rate) -> Vec<&'a Volume> {
    let busy: Vec<_> = volumes.iter().filter(|volume| volume.requests >= rate.requests_min).collect();
    if busy.len() >= rate.endpoints_min as usize { busy } else { Vec::new() }
}

fn interval(settings: &Outliers) -> u64 {
    millis(settings.interval).max(1)
}

/// The duration in milliseconds, up to a year, so that sums and products of a few durations do not overflow.
fn millis(duration: Duration) -> u64 {
    const YEAR: u64 = 366 * 24 * 3600 * 1000;
    u64::try_from(duration.as_millis()).unwrap_or(YEAR).min(YEAR)
}

#[cfg(test)]
mod tests {
    use weft_proto::envoy::cluster::{Cluster, OutlierDetection};
    use weft_proto::google::protobuf;
    use weft_proto::message;

    use super::*;
    use crate::config;

    /// Envoy's default settings, but any share of the endpoints may be ejected.
    fn settings() -> Outliers {
        let wire =
            message!(OutlierDetection { max_ejection_percent: Some(message!(protobuf::UInt32Value { value: 100 })) });
        let load_assignment = Some(weft_proto::envoy::endpoint::ClusterLoadAssignment::default());
        let wire = message!(Cluster { outlier_detection: Some(wire), load_assignment });
        config::Cluster::read(&wire).unwrap().outliers.unwrap()
    }

    fn detector(settings: Outliers, endpoints: usize) -> Detector {
        Detector::new(Some(settings), (0..endpoints).map(|_| Arc::default()).collect(), None)
    }

    /// Reports these statuses of an endpoint, and returns the end of its ejection in seconds.
    fn report(detector: &Detector, endpoint: usize, second: u64, statuses: &[u16]) -> Option<u64> {
        let mut ejected = Vec::new();
        statuses.iter().for_each(|status| ejected.extend(detector.report(endpoint, *status, || second * 1000)));
        ejected.last().map(|ejection| ejection.until / 1000)
    }

    #[test]
    fn repeated_errors_eject_for_longer_each_time() {
        let detector = detector(settings(), 1);
        let five = [503; 5];
        assert_eq!(report(&detector, 0, 3, &[500, 500, 500, 500, 404, 500, 500, 500, 500]), None);
        assert_eq!(report(&detector, 0, 3, &[500]), Some(40), "30 s, and then until the end of the interval");
        assert_eq!(report(&detector, 0, 39, &five), None, "while the endpoint is ejected, errors do not count");
        assert_eq!(report(&detector, 0, 40, &five), Some(100), "the second time is twice as long");
        assert_eq!(report(&detector, 0, 119, &five), Some(180), "the endpoint was well for an interval");
        assert_eq!(report(&detector, 0, 1000, &five), Some(1030), "the endpoint was well for a long time");
    }

    #[test]
    fn the_share_of_ejected_endpoints_is_limited() {
        for (share_max, always_one, endpoints, ejected) in [
            (10, false, 9, 0),
            (10, false, 10, 1),
            (10, true, 3, 1),
            (33, false, 3, 0),
            (34, false, 3, 1),
            (100, false, 3, 3),
        ] {
            let detector = detector(Outliers { share_max, always_one, ..settings() }, endpoints);
            let count = (0..endpoints).filter(|index| report(&detector, *index, 0, &[503; 5]).is_some()).count();
            assert_eq!(count, ejected, "{share_max} % of {endpoints}");
            assert_eq!(detector.ejections(), ejected as u64);
        }
    }

    #[test]
    fn gateway_errors_are_counted_apart() {
        let mut settings = settings();
        settings.errors.enforced = 0;
        settings.gateway_errors.enforced = 100;
        let detector = detector(settings, 1);
        assert_eq!(report(&detector, 0, 0, &[500, 500, 500, 500, 502, 503, 501, 504, 504, 504, 504]), None);
        assert_eq!(report(&detector, 0, 0, &[502]), Some(30));
    }

    #[test]
    fn a_success_ends_both_kinds_of_consecutive_errors() {
        let mut settings = settings();
        settings.errors.count = 3;
        settings.errors.enforced = 0;
        settings.gateway_errors.count = 5;
        settings.gateway_errors.enforced = 100;
        let detector = detector(settings, 1);
        assert_eq!(report(&detector, 0, 0, &[503, 503, 503, 200, 503, 503]), None);
        assert_eq!(report(&detector, 0, 0, &[503, 503, 503]), Some(30));
    }

    #[test]
    fn a_lower_maximum_applies_to_earlier_errors() {
        let mut former = settings();
        former.errors.count = 10;
        let before = detector(former, 1);
        assert_eq!(report(&before, 0, 0, &[500; 7]), None);
        let after = Detector::new(Some(settings()), before.endpoints().to_vec(), Some(&before));
        assert_eq!(report(&after, 0, 0, &[500]), Some(30));
    }

    #[test]
    fn an_endpoint_that_fails_more_often_than_the_others_is_ejected() {
        let found = |settings: &Outliers, success: &[f64]| {
            let volumes = success.iter().enumerate();
            let volumes: Vec<_> =
                volumes.map(|(endpoint, success)| Volume { endpoint, requests: 100, success: *success }).collect();
            outliers(settings, &volumes)
        };
        let default = settings();
        let one_bad = [50.0, 100.0, 100.0, 100.0, 100.0];
        assert_eq!(found(&default, &one_bad), [(0, 100)], "below 90 - 1.9 * 20");
        assert_eq!(found(&default, &[60.0, 90.0, 50.0, 70.0, 80.0]), [], "the difference is common");
        assert_eq!(found(&default, &one_bad[..4]), [], "too few endpoints");
        let failure_rate = Rate { limit: 50, endpoints_min: 2, requests_min: 50, enforced: 70 };
        assert_eq!(found(&Outliers { failure_rate, ..default }, &[50.0, 51.0]), [(0, 70)]);

        let detector = detector(default, 5);
        for endpoint in 0..5 {
            let statuses = if endpoint == 2 { [200, 500].repeat(50) } else { vec![200; 100] };
            assert_eq!(report(&detector, endpoint, 1, &statuses), None);
        }
        let ejected = detector.report(0, 200, || 10_000);
        assert_eq!(ejected, [Ejection { endpoint: 2, until: 40_000 }], "the rates are compared after the interval");
    }
}
