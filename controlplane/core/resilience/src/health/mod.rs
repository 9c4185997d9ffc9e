//! Judges the instances of one service by the outcomes of one caller's attempts.
//!
//! An instance is ejected only while the others do better. A symptom that all instances share ejects none of them: it
//! belongs to the service, and can start a failover.

mod evidence;
mod failover;
mod record;
mod usual;

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::evidence::SlowStreak;
use self::record::{Norm, OF_INSTANCE, OF_SERVICE, Record, SHORT_PAUSE, Sickness};
use self::usual::UsualTime;
use crate::Tally;
use crate::report::{Remedy, SickInstance};

pub use failover::{Condition, choose_target};

/// The shares of failed calls that are normal for any instance, and for a whole service.
const INSTANCE_FAILURE_SHARE: f64 = 0.02;
const SERVICE_FAILURE_SHARE: f64 = 0.05;

/// The failure share of the other instances covers about this number of calls.
const RECENT_CALLS: f64 = 60.0;

/// After the serving instances were overloaded, a slow or flaky instance is kept for this time.
const NEEDED_FOR: Duration = Duration::from_secs(30);

/// What is wrong with an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Symptom {
    /// Requests do not reach its application.
    Unreachable,
    /// It answers with server errors.
    Failing,
    /// It does not answer.
    Hanging,
    /// All of its answers take several times as long as usual.
    Slow,
}

/// The symptoms that eject an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Criteria {
    All,
    /// Failures are left to the outlier detection that the user has configured.
    ExceptFailures,
    /// An ejection moves sessions, so the instance must be unreachable, or its callers must have given up. Failures are
    /// left to outlier detection.
    Sticky,
}

/// Which calls an instance gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Serving,
    /// It gets calls while fewer than this number wait for it. The number grows with each good response.
    Probing {
        waiting_max: u32,
    },
    /// It gets calls only if no other instance is left.
    Ejected,
}

/// The health of the instances of one service, as one caller sees it.
#[derive(Clone, Debug)]
pub struct ServiceHealth {
    criteria: Criteria,
    instances: Vec<Instance>,
    /// The serving instances together.
    whole: Record,
    usual: UsualTime,
    /// The responses that show a queue at the serving instances.
    strain: SlowStreak,
    needs_all_until: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Instance {
    record: Record,
    /// Its part of the service's [`RECENT_CALLS`], and the failed ones among them.
    recent_calls: f64,
    recent_failures: f64,
    /// When it has last answered, and how quickly.
    last_answer: Option<(Duration, Duration)>,
}

impl Instance {
    const fn is_serving(&self) -> bool {
        self.record.sickness.is_none()
    }
}

impl ServiceHealth {
    /// A service without instances.
    #[must_use]
    pub fn new(criteria: Criteria) -> Self {
        Self {
            criteria,
            instances: Vec::new(),
            whole: Record::default(),
            usual: UsualTime::default(),
            strain: SlowStreak::default(),
            needs_all_until: Duration::ZERO,
        }
    }

    #[must_use]
    pub const fn criteria(&self) -> Criteria {
        self.criteria
    }

    /// Replaces the list of instances. Each element is the instance's previous position, or `None` for a new instance.
    pub fn set_instances(&mut self, previous: &[Option<usize>]) {
        let known = |position: &Option<usize>| self.instances.get((*position)?).copied();
        self.instances = previous.iter().map(|position| known(position).unwrap_or_default()).collect();
        if previous.contains(&None) {
            self.whole.probe_soon();
        }
    }

    /// Judges the instances by their tallies, which are in the same order.
    pub fn update(&mut self, tallies: &[Tally], now: Duration) {
        let symptoms = self.observe_instances(tallies, now);
        for (position, symptom) in symptoms {
            if self.is_outlier(position, symptom, now) {
                self.eject(position, symptom, now);
            } else if !self.instances[position].is_serving() {
                self.instances[position].record = Record::default();
            }
        }

        let serving = self.sum_of_serving(tallies);
        self.observe_whole(&serving, now);
        self.learn_usual_time(tallies, now);
        self.relieve_serving(&serving, now);
    }

    /// Returns the instances that show a symptom.
    fn observe_instances(&mut self, tallies: &[Tally], now: Duration) -> Vec<(usize, Symptom)> {
        let calls: f64 = tallies.iter().map(|tally| f64::from(tally.good) + f64::from(tally.failed)).sum();
        let kept = (-calls / RECENT_CALLS).exp();
        for (instance, tally) in self.instances.iter_mut().zip(tallies) {
            instance.recent_calls = instance.recent_calls * kept + f64::from(tally.good) + f64::from(tally.failed);
            instance.recent_failures = instance.recent_failures * kept + f64::from(tally.failed);
            if let Some(time) = tally.quickest.or(tally.mean_time()) {
                instance.last_answer = Some((now, time));
            }
        }

        let serving = || self.instances.iter().filter(|instance| instance.is_serving());
        let all_calls: f64 = serving().map(|instance| instance.recent_calls).sum();
        let all_failures: f64 = serving().map(|instance| instance.recent_failures).sum();

        let mut symptoms = Vec::new();
        for (position, (instance, tally)) in self.instances.iter_mut().zip(tallies).enumerate() {
            let own_part = if instance.is_serving() { 1.0 } else { 0.0 };
            let other_calls = all_calls - own_part * instance.recent_calls;
            let other_failures = all_failures - own_part * instance.recent_failures;
            let failure_share = expected_failure_share(other_failures, other_calls);

            let norm = Norm { criteria: self.criteria, thresholds: &OF_INSTANCE, usual: &self.usual, failure_share };
            if let Some(symptom) = instance.record.observe(tally, &norm, now) {
                symptoms.push((position, symptom));
            }
        }
        symptoms
    }

    /// Whether the calls of an instance with this symptom would do better at the other instances.
    fn is_outlier(&self, position: usize, symptom: Symptom, now: Duration) -> bool {
        let record = &self.instances[position].record;
        if now < self.needs_all_until && !record.is_useless(symptom) {
            return false;
        }

        let others = self.instances.iter().enumerate().filter(|(other, _)| *other != position);
        let mut serving = others.map(|(_, instance)| instance).filter(|instance| instance.is_serving());
        match symptom {
            Symptom::Unreachable => true,
            Symptom::Failing => serving.any(|other| other.record.silence.duration(now) < SHORT_PAUSE),
            Symptom::Hanging => {
                let silent_since = record.silence.first_at.unwrap_or(now);
                let has_answered = |other: &Instance| other.last_answer.is_some_and(|(at, _)| at > silent_since);
                // A failed probe needs no new comparison, unless the others have fallen silent too.
                let is_relapse = record.sickness.is_some();
                serving.any(|other| {
                    other.record.silence.duration(now) < SHORT_PAUSE && (is_relapse || has_answered(other))
                })
            }
            Symptom::Slow => {
                let is_quicker = |other: &Instance| {
                    let (at, time) = other.last_answer?;
                    (at + SHORT_PAUSE >= record.slow.first_at).then_some(time < record.slow.quickest / 3)
                };
                let compared: Vec<bool> = serving.filter_map(is_quicker).collect();
                let quicker = compared.iter().filter(|is_quicker| **is_quicker).count();
                quicker > 0 && quicker * 2 >= compared.len()
            }
        }
    }

    fn eject(&mut self, position: usize, symptom: Symptom, now: Duration) {
        if self.instances[position].is_serving() {
            self.whole.forget_failures();

            // If the remaining instances fall sick in turn, the earlier ejections may be the cause.
            let serving = self.instances.iter().filter(|instance| instance.is_serving()).count();
            if 3 * serving <= 2 * self.instances.len() {
                self.probe_all_soon();
            }
        }

        self.instances[position].record.eject(symptom, &OF_INSTANCE, now);
    }

    fn sum_of_serving(&self, tallies: &[Tally]) -> Tally {
        let has_serving = self.instances.iter().any(Instance::is_serving);
        let mut sum = Tally::default();
        for (instance, tally) in self.instances.iter().zip(tallies) {
            if instance.is_serving() || !has_serving {
                sum += tally;
            }
        }
        // A service is unreachable only while each of its instances is.
        Tally { undelivered: 0, ..sum }
    }

    fn observe_whole(&mut self, serving: &Tally, now: Duration) {
        let failure_share = SERVICE_FAILURE_SHARE;
        let norm = Norm { criteria: self.criteria, thresholds: &OF_SERVICE, usual: &self.usual, failure_share };
        let Some(symptom) = self.whole.observe(serving, &norm, now) else { return };
        self.whole.eject(symptom, &OF_SERVICE, now);

        // The serving instances have turned out to be no better than some of the ejected ones.
        let loss_share = self.whole.sickness.map_or(0.0, |sickness| sickness.loss_share);
        for instance in &mut self.instances {
            let Some(sickness) = instance.record.sickness else { continue };
            if sickness.symptom != Symptom::Unreachable && sickness.loss_share <= 1.5 * loss_share {
                instance.record = Record::default();
            }
        }
    }

    fn learn_usual_time(&mut self, tallies: &[Tally], now: Duration) {
        // If the service keeps its calls although it is slow, these times become the usual ones.
        let stays_slow = self.whole.standing() == Standing::Ejected && tallies.iter().any(|tally| tally.begun > 0);

        let mut sum = Tally::default();
        for (instance, tally) in self.instances.iter().zip(tallies) {
            if instance.is_serving() && (instance.record.slow.responses <= 1 || stays_slow) {
                sum += tally;
            }
            if tally.quickest.is_some()
                && let Some(mean) = tally.mean_time()
            {
                self.usual.tolerate(mean);
            }
        }
        self.usual.add(&sum, now);
    }

    /// Brings ejected instances back early if requests queue at the serving ones.
    fn relieve_serving(&mut self, serving: &Tally, now: Duration) {
        // An estimate is enough here, because a needless probe costs less than an overload.
        let estimated = Tally { quickest: serving.quickest.or(serving.mean_time()), ..*serving };
        self.strain.add(&estimated, self.usual.strained_from(), now);
        let has_queue = serving.answered > 0 && self.strain.responses >= 5 && self.strain.duration() >= SHORT_PAUSE;
        if has_queue || serving.shed > 0 {
            self.needs_all_until = now + NEEDED_FOR;
            self.probe_all_soon();
        }
    }

    fn probe_all_soon(&mut self) {
        for instance in &mut self.instances {
            instance.record.probe_soon();
        }
    }

    #[must_use]
    pub fn standing(&self, position: usize) -> Standing {
        self.instances.get(position).map_or(Standing::Serving, |instance| instance.record.standing())
    }

    /// Whether an instance needs more calls to show if it is slow. A balancer that avoids it would delay that verdict.
    #[must_use]
    pub fn awaits_slow_responses(&self, position: usize, now: Duration) -> bool {
        let instance = self.instances.get(position);
        self.criteria != Criteria::Sticky && instance.is_some_and(|instance| instance.record.awaits_slow_responses(now))
    }

    /// Whether neither the service nor any instance has a symptom.
    #[must_use]
    pub fn is_well(&self) -> bool {
        self.whole.sickness.is_none() && self.instances.iter().all(Instance::is_serving)
    }

    /// The mean response time; `None` before there were enough responses.
    #[must_use]
    pub fn usual_time(&self) -> Option<Duration> {
        self.usual.mean()
    }

    /// Whether an instance has been silent for an unusual time, so that its requests are unlikely to be answered.
    #[must_use]
    pub fn hangs(&self, position: usize, now: Duration) -> bool {
        let Some(Instance { record, .. }) = self.instances.get(position) else { return false };
        let is_known = |record: &Record| record.sickness.is_some_and(|sickness| sickness.symptom == Symptom::Hanging);
        let silence = record.silence.first_at.map_or(Duration::ZERO, |since| now.saturating_sub(since));
        is_known(record) || (is_known(&self.whole) && silence >= SHORT_PAUSE)
    }

    /// Whether nearly all calls fail, so that a retry at another instance is futile.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.whole.sickness.is_some_and(|sickness| sickness.symptom == Symptom::Failing && sickness.loss_share >= 0.8)
    }

    /// How the service compares with its failover targets, while `waiting` attempts wait for its instances.
    /// A repeated attempt passes `u32::MAX`, so that it is not spent on a probe.
    #[must_use]
    pub fn condition(&self, waiting: u32, now: Duration) -> Condition {
        let takes_call = |instance: &Instance| match instance.record.standing() {
            Standing::Serving => true,
            Standing::Probing { waiting_max } => waiting < waiting_max,
            Standing::Ejected => false,
        };
        if !self.instances.is_empty() && !self.instances.iter().any(takes_call) {
            return Condition { symptom: Some(Symptom::Unreachable), loss_share: 1.0, ..Condition::default() };
        }

        let takes_probe = matches!(self.whole.standing(), Standing::Probing { waiting_max } if waiting < waiting_max);
        match self.whole.sickness {
            Some(Sickness { symptom, loss_share, response_time, .. }) if !takes_probe => {
                Condition { symptom: Some(symptom), loss_share, response_time }
            }
            Some(_) | None => {
                // A target that has never answered cannot be said to hang, but it is no improvement either.
                let is_silent = self.usual.mean().is_none() && self.whole.silence.duration(now) > 4 * SHORT_PAUSE;
                let loss_share = if is_silent { 1.0 } else { 0.0 };
                Condition { symptom: None, loss_share, response_time: self.usual.mean().unwrap_or_default() }
            }
        }
    }

    /// The entries for a report to the servers. `address` returns the endpoint at a position.
    #[must_use]
    pub fn report(
        &self,
        cluster: &str,
        address: &dyn Fn(usize) -> Option<SocketAddr>,
        is_failed_over: bool,
        now: Duration,
    ) -> Vec<SickInstance> {
        let entry = |record: &Record, address: Option<SocketAddr>, has_alternative: bool| {
            let Sickness { symptom, since, lost, .. } = record.sickness?;
            let remedy = match record.standing() {
                Standing::Probing { .. } | Standing::Serving => Remedy::Probing,
                Standing::Ejected if has_alternative => Remedy::Ejected,
                Standing::Ejected if is_failed_over => Remedy::FailedOver,
                Standing::Ejected => Remedy::NoAlternative,
            };
            let seconds = now.saturating_sub(since).as_secs();
            Some(SickInstance { cluster: cluster.to_owned(), address, symptom, remedy, seconds, lost })
        };

        let has_serving = self.instances.iter().any(Instance::is_serving);
        let mut entries = Vec::from_iter(entry(&self.whole, None, false));
        for (position, instance) in self.instances.iter().enumerate() {
            if !instance.is_serving()
                && let Some(address) = address(position)
            {
                entries.extend(entry(&instance.record, Some(address), has_serving));
            }
        }
        entries
    }
}

/// The share of failures that is normal beside the other instances. It adds a standard error, since they may have been lucky.
fn expected_failure_share(other_failures: f64, other_calls: f64) -> f64 {
    let calls = other_calls.max(1.0);
    let share = (other_failures / calls).clamp(0.0, 1.0);
    let error = (share * (1.0 - share) / calls).sqrt();
    (share + error).clamp(INSTANCE_FAILURE_SHARE, 0.99)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_instance_is_ejected_although_most_of_the_usual_time_is_distance() {
        let mut health = ServiceHealth::new(Criteria::All);
        health.set_instances(&[None; 3]);

        // The round trip takes 90 ms, and the last application's 20 ms become 390 ms.
        for round in 0..26 {
            let last = if round < 20 { 110 } else { 480 };
            health.update(&[110, 110, last].map(answered_in), Duration::from_millis(200) * round);
        }
        assert_eq!(Vec::from_iter(health.instances.iter().map(Instance::is_serving)), [true, true, false]);
    }

    #[test]
    fn a_suspect_instance_gets_a_call_each_second_until_its_verdict() {
        for (millis, wanted_calls, wanted_standing) in [(400, 2, Standing::Ejected), (20, 1, Standing::Serving)] {
            let mut health = ServiceHealth::new(Criteria::All);
            health.set_instances(&[None; 3]);
            let at = |round: u32| Duration::from_millis(100) * round;
            for round in 0..22 {
                health.update(&[20, 20, if round < 20 { 20 } else { 400 }].map(answered_in), at(round));
            }

            // The balancer now avoids the last instance, unless it is asked not to.
            let mut calls = 0;
            for round in 22..45 {
                let is_called = health.awaits_slow_responses(2, at(round));
                let last = if is_called { answered_in(millis) } else { Tally::default() };
                health.update(&[answered_in(20), answered_in(20), last], at(round));
                calls += u32::from(is_called);
            }
            assert_eq!((calls, health.standing(2)), (wanted_calls, wanted_standing));
        }
    }

    #[test]
    fn the_time_of_a_flaky_instance_counts_from_its_first_failure() {
        let mut health = ServiceHealth::new(Criteria::All);
        health.set_instances(&[None; 3]);
        let failure = Tally { begun: 1, failed: 1, ..Tally::default() };

        // The third failure ejects it. The first probe comes as early as ever, but is the only frequent one.
        let mut probed_at = Vec::new();
        for second in 100..127 {
            let is_called = second % 2 == 0 && health.standing(2) != Standing::Ejected;
            let last = if is_called { failure } else { Tally::default() };
            health.update(&[answered_in(20), answered_in(20), last], Duration::from_secs(second));
            if matches!(health.standing(2), Standing::Probing { .. }) {
                probed_at.push(second);
            }
        }
        assert_eq!(probed_at, [105, 126]);

        let address = |_| Some(SocketAddr::from(([192, 0, 2, 1], 1)));
        let report = health.report("api", &address, false, Duration::from_secs(127));
        assert_eq!((report[0].seconds, report[0].lost), (27, 4));
    }

    #[test]
    fn old_failures_lengthen_the_time_of_an_instance_only_a_little_and_that_of_a_service_not_at_all() {
        let failure = Tally { begun: 1, failed: 1, ..Tally::default() };
        let address = |_| Some(SocketAddr::from(([192, 0, 2, 1], 1)));

        for (tallies, hours, wanted) in [(vec![answered_in(20), failure], 3, 7), (vec![failure], 6, 0)] {
            let mut health = ServiceHealth::new(Criteria::All);
            health.set_instances(&vec![None; tallies.len()]);
            for hour in 1..=hours {
                health.update(&tallies, Duration::from_hours(hour));
            }

            let report = health.report("api", &address, false, Duration::from_hours(hours));
            assert_eq!(Vec::from_iter(report.iter().map(|entry| entry.seconds)), [wanted]);
        }
    }

    fn answered_in(millis: u64) -> Tally {
        let time = Duration::from_millis(millis);
        Tally { begun: 1, good: 1, answered: 1, answer_time: time, quickest: Some(time), ..Tally::default() }
    }
}
