//! What a caller knows about one instance, or about all serving instances together.
//!
//! ```text
//! serving ─symptom─> ejected ─pause─> probing ─good responses─> serving
//!                       ^────symptom────┘
//! ```

use std::time::Duration;

use super::evidence::{Failures, Silence, SlowStreak};
use super::usual::UsualTime;
use super::{Criteria, Standing, Symptom};
use crate::Tally;

/// A probe risks a real call. Most faults end within seconds, so probes are frequent only during that time.
const BRIEF_FAULT: Duration = Duration::from_secs(7);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// A probe of a hang is slow to fail, and the waiting calls show an earlier recovery. So a brief hang gets only one.
const HANG_PROBE_AT: Duration = Duration::from_secs(5);

/// The pause if a probe risks nothing, or if the other instances need help.
pub(super) const SHORT_PAUSE: Duration = Duration::from_millis(500);

/// After this time without a symptom, an instance has recovered, however few calls it has had.
const PROBING_MAX: Duration = Duration::from_secs(30);

/// How many abandoned attempts in a row prove a hang, even where long waits are usual.
const ABANDONED_MIN: u32 = 3;

/// The fewest failures that eject an instance whose capacity is needed.
const USELESS_FAILURES: u32 = 8;

/// How much evidence makes a symptom.
pub(super) struct Thresholds {
    failure_score: f64,
    /// A sickness begins with its first failure, but at most this long before the verdict.
    failures_since_max: Duration,
    unanswered: u32,
    silence: Duration,
    slow_from: fn(&UsualTime) -> Duration,
    slow_responses: u32,
    slow_time: Duration,
}

/// Where the others do not fail, three failures in a row are enough.
pub(super) const OF_INSTANCE: Thresholds = Thresholds {
    failure_score: 8.0,
    failures_since_max: BRIEF_FAULT,
    unanswered: 2,
    silence: Duration::from_millis(500),
    slow_from: UsualTime::instance_slow_from,
    slow_responses: 4,
    slow_time: Duration::from_millis(500),
};

/// A failover moves all calls, so it needs more evidence, and always gets the frequent probes that can end it early.
pub(super) const OF_SERVICE: Thresholds = Thresholds {
    failure_score: 17.0,
    failures_since_max: Duration::ZERO,
    unanswered: 4,
    silence: Duration::from_secs(1),
    slow_from: UsualTime::slow_from,
    slow_responses: 10,
    slow_time: Duration::from_secs(2),
};

/// What a record is compared with.
pub(super) struct Norm<'a> {
    pub(super) criteria: Criteria,
    pub(super) thresholds: &'a Thresholds,
    pub(super) usual: &'a UsualTime,
    pub(super) failure_share: f64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Record {
    failures: Failures,
    pub(super) silence: Silence,
    pub(super) slow: SlowStreak,
    pub(super) sickness: Option<Sickness>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sickness {
    pub(super) symptom: Symptom,
    pub(super) since: Duration,
    pub(super) lost: u32,
    /// The share of the calls that were lost, and the response time, when the symptom was last seen.
    pub(super) loss_share: f64,
    pub(super) response_time: Duration,
    phase: Phase,
    phase_since: Duration,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Ejected {
        until: Duration,
    },
    Probing {
        good: u32,
        failed: u32,
        /// The attempts that were already waiting when the probing began.
        stuck: u32,
    },
}

impl Record {
    pub(super) fn standing(&self) -> Standing {
        match self.sickness.map(|sickness| sickness.phase) {
            None => Standing::Serving,
            Some(Phase::Ejected { .. }) => Standing::Ejected,
            Some(Phase::Probing { good, stuck, .. }) => {
                Standing::Probing { waiting_max: stuck.saturating_add(good).saturating_add(1) }
            }
        }
    }

    /// Adds a tally to the evidence, and returns the symptom that calls for an ejection.
    pub(super) fn observe(&mut self, tally: &Tally, norm: &Norm<'_>, now: Duration) -> Option<Symptom> {
        if let Some(sickness) = &mut self.sickness {
            let lost = [tally.failed, tally.undelivered, tally.abandoned];
            sickness.lost = lost.into_iter().fold(sickness.lost, u32::saturating_add);

            match &mut sickness.phase {
                Phase::Ejected { until } => {
                    if now >= *until || sickness.shows_recovery(tally, norm, now) {
                        self.probe(tally, now);
                    }
                    return None;
                }
                Phase::Probing { good, failed, stuck } => {
                    *good = good.saturating_add(tally.answered);
                    *failed = failed.saturating_add(tally.failed);
                    *stuck = tally.waiting.min(*stuck);
                }
            }
        }

        let enough = if self.has(Symptom::Hanging) { 1 } else { norm.thresholds.unanswered };
        self.failures.add(tally, norm.failure_share, now);
        self.silence.add(tally, enough, now);
        self.slow.add(tally, (norm.thresholds.slow_from)(norm.usual), now);

        let symptom = self.symptom(tally, norm, now);
        if symptom.is_none() && self.has_recovered(tally, norm, now) {
            self.sickness = None;
        }
        symptom
    }

    fn has(&self, symptom: Symptom) -> bool {
        self.sickness.is_some_and(|sickness| sickness.symptom == symptom)
    }

    fn symptom(&self, tally: &Tally, norm: &Norm<'_>, now: Duration) -> Option<Symptom> {
        if tally.undelivered > 0 {
            Some(Symptom::Unreachable)
        } else if norm.criteria == Criteria::All && tally.failed > 0 && self.fails(norm) {
            Some(Symptom::Failing)
        } else if self.hangs(norm, now) {
            Some(Symptom::Hanging)
        } else if norm.criteria != Criteria::Sticky && tally.answered > 0 && self.is_slow(norm.thresholds) {
            Some(Symptom::Slow)
        } else {
            None
        }
    }

    fn fails(&self, norm: &Norm<'_>) -> bool {
        if let Some(Sickness { symptom: Symptom::Failing, phase: Phase::Probing { good, failed, .. }, .. }) =
            self.sickness
        {
            let tolerated = 2.0 * norm.failure_share * (f64::from(good) + f64::from(failed)) + 0.5;
            if f64::from(failed) > tolerated {
                return true;
            }
        }
        self.failures.score() >= norm.thresholds.failure_score
    }

    fn hangs(&self, norm: &Norm<'_>, now: Duration) -> bool {
        let silence = self.silence.duration(now);
        let is_relapse = self.has(Symptom::Hanging);
        let abandoned_min = if is_relapse { 1 } else { ABANDONED_MIN.max(norm.thresholds.unanswered) };

        let is_proven = self.silence.abandoned >= abandoned_min;
        let is_unusual = silence >= norm.usual.hang_from() && (norm.criteria != Criteria::Sticky || is_relapse);
        let silence_min = if is_relapse { OF_INSTANCE.silence } else { norm.thresholds.silence };
        silence >= silence_min && (is_proven || is_unusual)
    }

    fn is_slow(&self, thresholds: &Thresholds) -> bool {
        if self.has(Symptom::Slow) {
            return self.slow.responses >= 2;
        }
        self.slow.responses >= thresholds.slow_responses && self.slow.duration() >= thresholds.slow_time
    }

    /// Whether a serving instance has begun to answer slowly, and has given no further evidence for a while.
    pub(super) fn awaits_slow_responses(&self, now: Duration) -> bool {
        let is_suspect = self.sickness.is_none() && self.slow.responses >= 2 && !self.is_slow(&OF_INSTANCE);
        is_suspect && now >= self.slow.last_at + PAUSE_MIN
    }

    fn has_recovered(&self, tally: &Tally, norm: &Norm<'_>, now: Duration) -> bool {
        let Some(Sickness { symptom, phase: Phase::Probing { good, .. }, phase_since, .. }) = self.sickness else {
            return false;
        };
        let has_passed = match symptom {
            Symptom::Unreachable => tally.has_response() || tally.good > 0,
            Symptom::Hanging => good >= 3,
            Symptom::Slow => good >= 3 && is_quick(tally, norm),
            // An instance that fails 30 % of its calls rarely gets this far.
            Symptom::Failing => good >= 30,
        };
        has_passed || now >= phase_since + PROBING_MAX
    }

    /// The share of its calls that an instance with this symptom loses.
    pub(super) fn loss_share(&self, symptom: Symptom) -> f64 {
        match (symptom, self.sickness) {
            (Symptom::Slow, _) => 0.0,
            (Symptom::Unreachable | Symptom::Hanging, _) => 1.0,
            // A probe ends at its first failures, so it says little about the share.
            (Symptom::Failing, Some(earlier @ Sickness { phase: Phase::Probing { good, failed, .. }, .. }))
                if earlier.symptom == symptom =>
            {
                const EARLIER_CALLS: f64 = 5.0;
                let calls = EARLIER_CALLS + f64::from(good) + f64::from(failed);
                (earlier.loss_share * EARLIER_CALLS + f64::from(failed)) / calls
            }
            (Symptom::Failing, _) => self.failures.share(),
        }
    }

    /// Whether the instance loses most of its calls. A few failures in a row also happen to a flaky one.
    pub(super) fn is_useless(&self, symptom: Symptom) -> bool {
        let is_certain =
            symptom != Symptom::Failing || self.sickness.is_some() || self.failures.failed >= USELESS_FAILURES;
        is_certain && self.loss_share(symptom) >= 0.5
    }

    pub(super) fn eject(&mut self, symptom: Symptom, thresholds: &Thresholds, now: Duration) {
        let failing_since = self.failures.first_at.max(now.saturating_sub(thresholds.failures_since_max));
        let (began, lost) = match symptom {
            Symptom::Unreachable => (now, 1),
            Symptom::Failing => (failing_since, self.failures.failed),
            Symptom::Hanging => (self.silence.first_at.unwrap_or(now), self.silence.abandoned),
            Symptom::Slow => (self.slow.first_at, 0),
        };
        // An application that has just restarted gets frequent probes again.
        let earlier =
            if self.has(Symptom::Unreachable) && symptom != Symptom::Unreachable { None } else { self.sickness };
        let since = earlier.map_or(began, |sickness| sickness.since);

        // Failures can be bad luck, so their first ejection is short, however long it took to collect them.
        let may_be_chance = symptom == Symptom::Failing && earlier.is_none();
        let pause = if may_be_chance { PAUSE_MIN } else { pause(symptom, now.saturating_sub(since)) };

        let sickness = Sickness {
            symptom,
            since,
            lost: earlier.map_or(lost, |sickness| sickness.lost),
            loss_share: self.loss_share(symptom),
            response_time: self.slow.quickest,
            phase: Phase::Ejected { until: now + pause },
            phase_since: now,
        };
        *self = Self { sickness: Some(sickness), ..Self::default() };
    }

    /// Ends an ejection early, if it has lasted for a [`SHORT_PAUSE`].
    pub(super) fn probe_soon(&mut self) {
        if let Some(Sickness { phase: Phase::Ejected { until }, phase_since, .. }) = &mut self.sickness {
            *until = (*phase_since + SHORT_PAUSE).min(*until);
        }
    }

    fn probe(&mut self, tally: &Tally, now: Duration) {
        if let Some(sickness) = &mut self.sickness {
            sickness.phase = Phase::Probing { good: 0, failed: 0, stuck: tally.waiting };
            sickness.phase_since = now;
        }
    }

    /// Forgets the failures, because an ejection has removed their cause.
    pub(super) fn forget_failures(&mut self) {
        self.failures = Failures::default();
    }
}

impl Sickness {
    /// Whether the calls that an ejected instance still has, or gets as a last resort, suggest that it has recovered.
    fn shows_recovery(&self, tally: &Tally, norm: &Norm<'_>, now: Duration) -> bool {
        let has_new_calls = tally.begun > 0 && now >= self.phase_since + SHORT_PAUSE;
        match self.symptom {
            // A few late responses among many timeouts are no recovery.
            Symptom::Hanging => {
                tally.answered > tally.abandoned && (tally.answered >= tally.waiting || is_quick(tally, norm))
            }
            Symptom::Slow => has_new_calls && is_quick(tally, norm),
            Symptom::Failing => has_new_calls && tally.good > 0 && tally.failed == 0,
            Symptom::Unreachable => false,
        }
    }
}

fn is_quick(tally: &Tally, norm: &Norm<'_>) -> bool {
    tally.quickest.or(tally.mean_time()).is_some_and(|time| time < (norm.thresholds.slow_from)(norm.usual))
}

/// The length of an ejection, when the instance has been sick for the time `age`.
fn pause(symptom: Symptom, age: Duration) -> Duration {
    if symptom == Symptom::Unreachable {
        return SHORT_PAUSE;
    }
    if symptom == Symptom::Hanging && age + PAUSE_MIN < HANG_PROBE_AT {
        return HANG_PROBE_AT - age;
    }

    let pause = age.max(PAUSE_MIN);
    if age + pause <= BRIEF_FAULT { pause } else { PAUSE_MAX }
}
