//! Envoy as a caller. Its advisor reads counters, and the servers turn the advice into degraded endpoints.

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use weft_resilience::health::{ServiceHealth, choose_target};
use weft_resilience::{Outcome, Tally};

use crate::balancer::{Balancer, health_of_targets, on_ring};
use crate::day::{Day, clock};

pub(crate) const SCRAPE_EVERY: f64 = 0.25;

/// How long the advisor keeps looking at single requests after its last reason to.
pub(crate) const SUSPICION: f64 = 3.0;

const ADVICE_DELAY: f64 = 0.02;
const CONSECUTIVE_ERRORS: u32 = 5;

pub(crate) struct Envoy {
    is_resilient: bool,
    instances: usize,
    targets: Vec<ServiceHealth>,
    tallies: Vec<Tally>,
    hosts: Vec<Host>,
    /// The degraded endpoints in the latest advice, and in the one before.
    advice: Vec<bool>,
    previous_advice: Vec<bool>,
    advised_at: f64,
    suspects_until: f64,
    scrapes: u32,
}

/// The state of Envoy's own outlier detection.
#[derive(Clone, Copy, Default)]
struct Host {
    errors: u32,
    ejections: u32,
    ejected_until: Option<f64>,
}

impl Host {
    fn count_error(&mut self, now: f64) {
        self.errors += 1;
        if self.errors >= CONSECUTIVE_ERRORS && self.ejected_until.is_none() {
            self.ejections += 1;
            self.ejected_until = Some(now + f64::from(self.ejections));
        }
    }

    fn check(&mut self, now: f64) {
        match self.ejected_until {
            Some(until) if now >= until => *self = Self { ejections: self.ejections, ..Self::default() },
            Some(_) => {}
            None => self.ejections = self.ejections.saturating_sub(1),
        }
    }
}

impl Envoy {
    pub(crate) fn new(day: &Day) -> Self {
        let endpoints = day.instances * day.targets;
        Self {
            is_resilient: day.is_resilient,
            instances: day.instances,
            targets: health_of_targets(day),
            tallies: vec![Tally::default(); endpoints],
            hosts: vec![Host::default(); endpoints],
            advice: vec![false; endpoints],
            previous_advice: vec![false; endpoints],
            advised_at: f64::MIN,
            suspects_until: f64::MIN,
            scrapes: 0,
        }
    }

    /// The endpoints of the best priority level that has any.
    fn candidates(&self, tried: &[usize], now: f64) -> Vec<usize> {
        let degraded = if now >= self.advised_at + ADVICE_DELAY { &self.advice } else { &self.previous_advice };
        let level = |instance: usize| {
            let is_ejected = self.hosts[instance].ejected_until.is_some();
            (tried.contains(&instance), is_ejected, degraded[instance], instance >= self.instances)
        };

        let best = (0..self.hosts.len()).map(level).min();
        (0..self.hosts.len()).filter(|instance| Some(level(*instance)) == best).collect()
    }

    fn update(&mut self, now: f64) {
        let has_times = now <= self.suspects_until;
        for (health, tallies) in self.targets.iter_mut().zip(self.tallies.chunks_mut(self.instances)) {
            let suspect_from = health.usual_time().map(|usual| usual * 3 + Duration::from_millis(50));
            let mut is_suspect = false;
            for tally in tallies.iter_mut().filter(|tally| tally.waiting + tally.good > 0) {
                let estimate = Duration::from_secs_f64(SCRAPE_EVERY) * tally.waiting;
                is_suspect |= (tally.waiting > 1 || has_times)
                    && suspect_from.is_some_and(|time| estimate > time * tally.good.max(1));
                if !has_times {
                    tally.answer_time = estimate;
                    tally.quickest = None;
                }
            }

            health.update(tallies, clock(now));
            if is_suspect || !health.is_well() {
                self.suspects_until = now + SUSPICION;
            }
            for tally in tallies {
                *tally = Tally { waiting: tally.waiting, ..Tally::default() };
            }
        }
    }

    fn advise(&mut self, now: f64) {
        self.previous_advice = std::mem::replace(&mut self.advice, vec![false; self.hosts.len()]);
        self.advised_at = now;

        let conditions: Vec<_> = self.targets.iter().map(|health| health.condition(0, clock(now))).collect();
        let chosen = choose_target(&conditions);
        let address = |position: usize| Some(SocketAddr::from(([192, 0, 2, 1], position as u16)));
        for (target, degraded) in self.advice.chunks_mut(self.instances).enumerate() {
            let entries = self.targets[target].report("api", &address, target < chosen, clock(now));
            for entry in entries.iter().filter(|entry| entry.remedy.withholds_calls()) {
                match entry.address {
                    Some(address) => degraded[usize::from(address.port())] = true,
                    None => degraded.fill(true),
                }
            }
        }
    }
}

impl Balancer for Envoy {
    fn begin(&mut self, tried: &[usize], session: Option<usize>, now: f64, rng: &mut SmallRng) -> usize {
        let candidates = self.candidates(tried, now);
        let first = candidates[rng.random_range(0..candidates.len())];
        let second = candidates[rng.random_range(0..candidates.len())];
        let instance = match session {
            Some(session) => on_ring(&candidates, session),
            None if self.tallies[second].waiting < self.tallies[first].waiting => second,
            None => first,
        };

        self.tallies[instance].begun += 1;
        self.tallies[instance].waiting += 1;
        instance
    }

    fn record(&mut self, instance: usize, outcome: Outcome, took: f64, now: f64) {
        let tally = &mut self.tallies[instance];
        match outcome {
            Outcome::Good => {
                let time = Duration::from_secs_f64(took);
                *tally += &Tally { good: 1, answered: 1, answer_time: time, quickest: Some(time), ..Tally::default() };
                self.hosts[instance].errors = 0;
            }
            Outcome::Failed | Outcome::Undelivered | Outcome::Shed => {
                tally.failed += 1;
                self.hosts[instance].count_error(now);
            }
            Outcome::Abandoned => tally.abandoned += 1,
        }
    }

    /// Envoy's gauge of active requests includes streams.
    fn close(&mut self, instance: usize) {
        self.tallies[instance].waiting -= 1;
    }

    fn scrape(&mut self, now: f64) {
        self.scrapes += 1;
        if self.scrapes.is_multiple_of(4) {
            self.hosts.iter_mut().for_each(|host| host.check(now));
        }

        if self.is_resilient {
            self.update(now);
            self.advise(now);
        }
    }
}
