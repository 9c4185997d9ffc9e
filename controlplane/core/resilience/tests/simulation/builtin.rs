//! The built-in proxy as a caller. It knows the outcome and the time of each attempt.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use weft_resilience::health::{ServiceHealth, Standing, choose_target};
use weft_resilience::{Outcome, RetryBudget, Tally};

use crate::balancer::{Balancer, health_of_targets, on_ring};
use crate::day::{Day, clock};

const UPDATE_EVERY: f64 = 0.05;

/// The time constant of the peak EWMA.
const LATENCY_MEMORY: f64 = 2.0;

pub(crate) struct Builtin {
    is_resilient: bool,
    instances: usize,
    targets: Vec<ServiceHealth>,
    tallies: Vec<Tally>,
    endpoints: Vec<Endpoint>,
    updated_at: f64,
    budget: RetryBudget,
    requests: u64,
}

#[derive(Clone, Copy, Default)]
struct Endpoint {
    active: u32,
    latency: f64,
    measured_at: f64,
}

impl Endpoint {
    fn decay(&self, now: f64) -> f64 {
        ((self.measured_at - now) / LATENCY_MEMORY).exp()
    }

    fn measure(&mut self, took: f64, now: f64) {
        self.latency = took + (self.latency - took).max(0.0) * self.decay(now);
        self.measured_at = now;
    }

    fn is_better_than(&self, other: &Self, now: f64) -> bool {
        let ratio = (self.latency * self.decay(now) + 0.001) / (other.latency * other.decay(now) + 0.001);
        let weight = if (0.5..2.0).contains(&ratio) || self.latency * other.latency == 0.0 { 1.0 } else { ratio };
        weight * f64::from(self.active + 1) < f64::from(other.active + 1)
    }
}

impl Builtin {
    pub(crate) fn new(day: &Day) -> Self {
        Self {
            is_resilient: day.is_resilient,
            instances: day.instances,
            targets: health_of_targets(day),
            tallies: vec![Tally::default(); day.instances * day.targets],
            endpoints: vec![Endpoint::default(); day.instances * day.targets],
            updated_at: f64::MIN,
            budget: RetryBudget::default(),
            requests: 0,
        }
    }

    fn update(&mut self, now: f64) {
        if !self.is_resilient {
            return;
        }

        self.updated_at = now;
        for (health, tallies) in self.targets.iter_mut().zip(self.tallies.chunks(self.instances)) {
            health.update(tallies, clock(now));
        }
        for tally in &mut self.tallies {
            *tally = Tally { waiting: tally.waiting, ..Tally::default() };
        }
    }

    /// The instances of the target that gets the next attempt.
    fn target(&self, tried: &[usize], now: f64) -> Range<usize> {
        let mut conditions = Vec::new();
        for (health, tallies) in self.targets.iter().zip(self.tallies.chunks(self.instances)) {
            let serving = (0..self.instances).filter(|position| health.standing(*position) == Standing::Serving);
            let waiting =
                if tried.is_empty() { serving.map(|position| tallies[position].waiting).sum() } else { u32::MAX };
            conditions.push(health.condition(waiting, clock(now)));
        }

        let first = choose_target(&conditions) * self.instances;
        first..first + self.instances
    }

    fn candidates(&self, tried: &[usize], now: f64, rng: &mut SmallRng) -> Vec<usize> {
        let target = self.target(tried, now);
        let health = &self.targets[target.start / self.instances];
        let mut serving = Vec::with_capacity(self.instances);
        let mut probing = Vec::new();
        let mut others = Vec::new();
        for instance in target.clone().filter(|instance| !tried.contains(instance)) {
            match health.standing(instance - target.start) {
                Standing::Serving => serving.push(instance),
                Standing::Probing { waiting_max } if self.tallies[instance].waiting < waiting_max => {
                    probing.push(instance)
                }
                Standing::Probing { .. } | Standing::Ejected => others.push(instance),
            }
        }

        if !probing.is_empty() && (serving.is_empty() || (tried.is_empty() && rng.random_bool(0.5))) {
            return probing;
        }
        if !serving.is_empty() {
            return serving;
        }
        if others.is_empty() { target.collect() } else { others }
    }

    fn better_of_two(&self, mut candidates: Vec<usize>, now: f64, rng: &mut SmallRng) -> usize {
        let first = candidates.swap_remove(rng.random_range(0..candidates.len()));
        if candidates.is_empty() {
            return first;
        }

        let second = candidates[rng.random_range(0..candidates.len())];
        if self.endpoints[second].is_better_than(&self.endpoints[first], now) { second } else { first }
    }
}

impl Balancer for Builtin {
    fn begin(&mut self, tried: &[usize], session: Option<usize>, now: f64, rng: &mut SmallRng) -> usize {
        self.requests += u64::from(tried.is_empty());
        if now >= self.updated_at + UPDATE_EVERY {
            self.update(now);
        }

        let candidates = self.candidates(tried, now, rng);
        let instance = match session {
            Some(session) => on_ring(&candidates, session),
            None => self.better_of_two(candidates, now, rng),
        };

        self.tallies[instance].begun += 1;
        self.tallies[instance].waiting += 1;
        self.endpoints[instance].active += 1;
        instance
    }

    fn record(&mut self, instance: usize, outcome: Outcome, took: f64, now: f64) {
        let tally = &mut self.tallies[instance];
        tally.waiting -= 1;
        if outcome == Outcome::Abandoned {
            let usual = self.targets[instance / self.instances].usual_time();
            if took < usual.map_or(1.0, |usual| 3.0 * usual.as_secs_f64()).max(0.1) {
                return;
            }
        }

        tally.count(outcome, 1);
        match outcome {
            Outcome::Good => {
                let time = Duration::from_secs_f64(took);
                *tally += &Tally { answered: 1, answer_time: time, quickest: Some(time), ..Tally::default() };
                self.endpoints[instance].measure(took, now);
            }
            Outcome::Failed | Outcome::Undelivered | Outcome::Abandoned => self.update(now),
            Outcome::Shed => {}
        }
    }

    fn close(&mut self, instance: usize) {
        self.endpoints[instance].active -= 1;
    }

    fn allows_retry(&mut self, now: f64) -> bool {
        self.budget.allows(self.requests, clock(now))
    }

    fn charge_retry(&mut self) {
        self.budget.charge(1);
    }

    fn hangs(&self, instance: usize, now: f64) -> bool {
        self.targets[instance / self.instances].hangs(instance % self.instances, clock(now))
    }
}
