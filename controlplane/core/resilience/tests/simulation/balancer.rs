//! What the simulation needs from a calling proxy.

use rand::rngs::SmallRng;
use weft_resilience::Outcome;
use weft_resilience::health::{Criteria, ServiceHealth};

use crate::day::Day;

pub(crate) trait Balancer {
    /// Chooses the instance for an attempt. `session` is the hash of a sticky session.
    fn begin(&mut self, tried: &[usize], session: Option<usize>, now: f64, rng: &mut SmallRng) -> usize;

    /// Records the head of a response. Each cancelled attempt is passed as abandoned.
    fn record(&mut self, instance: usize, outcome: Outcome, took: f64, now: f64);

    /// Records the end of an attempt, which for a stream is long after its head.
    fn close(&mut self, instance: usize);

    /// Reads Envoy's counters.
    fn scrape(&mut self, _now: f64) {}

    fn allows_retry(&mut self, _now: f64) -> bool {
        false
    }

    fn charge_retry(&mut self) {}

    fn hangs(&self, _instance: usize, _now: f64) -> bool {
        false
    }
}

pub(crate) fn health_of_targets(day: &Day) -> Vec<ServiceHealth> {
    let mut health = ServiceHealth::new(if day.is_sticky { Criteria::Sticky } else { Criteria::All });
    health.set_instances(&vec![None; day.instances]);
    vec![health; day.targets]
}

/// The instance of a session: its own, or the next one on the ring.
pub(crate) fn on_ring(candidates: &[usize], session: usize) -> usize {
    candidates.iter().copied().find(|instance| *instance >= session).unwrap_or(candidates[0])
}
