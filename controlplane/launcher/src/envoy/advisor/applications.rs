//! Decides when Envoy asks for the admission of the requests to its application. Without IO.
//!
//! Asking costs more than forwarding a request. So Envoy asks only while the application has slow requests, and then only
//! if there are few requests, or if the slow ones are getting slower.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use weft_proto::envoy::access_log_entry::AccessLogCommon;
use weft_proxy_lite::Gate;
use weft_resilience::admission::QUICK;
use weft_resilience::wire::{SLOW_LOG, admission_key};

use super::clusters::Clusters;
use super::switches::{Switches, sample_share};

/// How many of the slow requests Envoy should log.
const SLOW_PER_SECOND: f64 = 20.0;

/// Up to this rate, all requests to a slow application are watched. With so few responses, a queue that is noticed later
/// would already be too long.
const FEW_PER_SECOND: f64 = 40.0;
const RATE_WINDOW: Duration = Duration::from_secs(2);
const BUSY_FOR: Duration = Duration::from_secs(60);

/// The slow requests are getting slower if this many in a row exceed their usual time by this factor.
const RISING_REQUESTS: u32 = 8;
const RISING_FACTOR: f64 = 1.3;
const USUAL_REQUESTS: u32 = 64;

/// How long a slow request counts as recent, beyond its own duration.
const RECENT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Applications {
    by_cluster: BTreeMap<String, Application>,
    /// The rate of all slow requests, including those that Envoy has not logged.
    slow: Rate,
}

#[derive(Default)]
struct Application {
    gate: Arc<Gate>,
    is_watched: bool,
    watched: Rate,
    /// The usual time of the slow requests, and how many in a row were slower still.
    usual: Option<Duration>,
    rising: u32,
    slow_until: Duration,
    rising_until: Duration,
    busy_until: Duration,
    shed: u64,
}

#[derive(Default)]
struct Rate {
    per_second: f64,
    count: f64,
    since: Duration,
}

impl Rate {
    fn add(&mut self, count: f64, now: Duration) {
        self.count += count;
        let elapsed = now.saturating_sub(self.since);
        if elapsed >= RATE_WINDOW {
            *self = Self { per_second: self.count / elapsed.as_secs_f64(), count: 0.0, since: now };
        } else {
            self.per_second = self.per_second.max(self.count / RATE_WINDOW.as_secs_f64());
        }
    }
}

impl Applications {
    pub(super) fn configure(&mut self, clusters: &Clusters) {
        let mut known = std::mem::take(&mut self.by_cluster);
        for (name, _) in clusters.policies.iter().filter(|(_, policy)| policy.limits_load) {
            self.by_cluster.insert(name.clone(), known.remove(name).unwrap_or_default());
        }
    }

    pub(super) fn add_slow_request(&mut self, entry: &AccessLogCommon, now: Duration) {
        let Some(application) = self.by_cluster.get_mut(&entry.upstream_cluster) else { return };
        self.slow.add(1.0 / sample_share(SLOW_PER_SECOND, self.slow.per_second), now);

        // A stream or a download is not slow if its response has begun quickly.
        let waited = entry.time_to_first_upstream_rx_byte.or(entry.duration).map(super::duration);
        let Some(waited) = waited.filter(|waited| *waited > QUICK) else { return };
        application.add_slow_request(waited, now);
        // An abandoned request only shows its caller's timeout.
        if entry.time_to_first_upstream_rx_byte.is_some() {
            application.learn_usual(waited);
        }
    }

    /// The gate for a request that Envoy asks about.
    pub(super) fn gate_for(&mut self, cluster: &str, now: Duration) -> Option<Arc<Gate>> {
        let application = self.by_cluster.get_mut(cluster)?;
        application.watched.add(1.0, now);
        Some(Arc::clone(&application.gate))
    }

    pub(super) fn count_shed(&mut self, cluster: &str) {
        if let Some(application) = self.by_cluster.get_mut(cluster) {
            application.shed += 1;
        }
    }

    /// Takes the number of shed requests of each cluster.
    pub(super) fn take_shed(&mut self) -> impl Iterator<Item = (&String, u64)> {
        self.by_cluster.iter_mut().map(|(name, application)| (name, std::mem::take(&mut application.shed)))
    }

    pub(super) fn set_switches(&mut self, switches: &mut Switches, now: Duration) {
        self.slow.add(0.0, now);
        for (cluster, application) in &mut self.by_cluster {
            switches.set_log(SLOW_LOG, sample_share(SLOW_PER_SECOND, self.slow.per_second));
            application.decide(now);
            if application.is_watched {
                switches.set_route(admission_key(cluster), 100);
            }
        }
    }
}

impl Application {
    fn add_slow_request(&mut self, waited: Duration, now: Duration) {
        if now > self.slow_until {
            self.usual = None;
            self.rising = 0;
        }
        let recent_until = now + RECENT + waited.min(RECENT);
        self.slow_until = self.slow_until.max(recent_until);

        self.rising =
            if waited > self.usual.unwrap_or(QUICK).mul_f64(RISING_FACTOR) { self.rising.saturating_add(1) } else { 0 };
        if self.rising >= RISING_REQUESTS {
            self.rising_until = recent_until;
        }
    }

    fn learn_usual(&mut self, response_time: Duration) {
        let usual = self.usual.unwrap_or(response_time);
        self.usual = Some((usual * (USUAL_REQUESTS - 1) + response_time) / USUAL_REQUESTS);
    }

    fn decide(&mut self, now: Duration) {
        self.watched.add(0.0, now);
        let is_urgent = now < self.rising_until || self.gate.is_limiting();
        // Quick responses show that the slow requests do not come from a queue.
        if self.is_watched && !is_urgent && (self.watched.per_second > FEW_PER_SECOND || self.gate.is_bypassed()) {
            self.busy_until = now + BUSY_FOR;
        }

        let is_watched = is_urgent || (now < self.slow_until && now >= self.busy_until);
        if is_watched && !self.is_watched {
            self.gate.resume(self.usual.or(Some(QUICK)));
        }
        self.is_watched = is_watched;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(50);

    #[test]
    fn a_busy_application_is_only_watched_while_it_gets_slower() {
        let mut application = Application::default();
        let mut is_watched = |step: u32, waited: Duration| {
            if application.is_watched {
                application.watched.add(50.0, STEP * step);
            }
            application.add_slow_request(waited, STEP * step);
            application.learn_usual(waited);
            application.decide(STEP * step);
            application.is_watched
        };

        let while_steady = (1..1000).filter(|step| is_watched(*step, 4 * STEP)).count();
        assert!(while_steady < 5, "{while_steady}");
        let first_in_surge = (0..100).position(|step| is_watched(1000 + step, 4 * STEP + STEP * step / 2));
        assert!(first_in_surge.is_some_and(|step| step < 15), "{first_in_surge:?}");
    }
}
