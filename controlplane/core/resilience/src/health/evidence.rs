//! The evidence that an instance fails, hangs or is slow. Each kind has a detector of its own.

use std::time::Duration;

use crate::Tally;

/// The failure shares that are tested for, as parts of the distance from the expected share to 100 %. The first finds a
/// flaky instance, and the second a broken one among many others that fail too.
const EXCESSES: [f64; 2] = [0.3, 0.99];

/// Cumulative sums (CUSUM) of the log-likelihood that calls fail more often than expected.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Failures {
    scores: [f64; EXCESSES.len()],
    /// The calls since the scores were last zero, the failed ones among them, and the time of the first.
    pub(super) calls: u32,
    pub(super) failed: u32,
    pub(super) first_at: Duration,
}

impl Failures {
    pub(super) fn add(&mut self, tally: &Tally, expected_share: f64, now: Duration) {
        if self.calls == 0 {
            if tally.failed == 0 {
                return;
            }
            self.first_at = now;
        }

        for (score, excess) in self.scores.iter_mut().zip(EXCESSES) {
            let sick_share = expected_share + (1.0 - expected_share) * excess;
            let of_good = f64::from(tally.good) * (1.0 - excess).ln();
            let of_failed = f64::from(tally.failed) * (sick_share / expected_share).ln();
            // A single failure is usually the last event of its tally, so earlier successes must not cancel it.
            *score = if tally.failed == 1 {
                (*score + of_good).max(0.0) + of_failed
            } else {
                (*score + of_good + of_failed).max(0.0)
            };
        }

        self.calls = self.calls.saturating_add(tally.good).saturating_add(tally.failed);
        self.failed = self.failed.saturating_add(tally.failed);
        if self.score() == 0.0 {
            *self = Self::default();
        }
    }

    pub(super) fn score(&self) -> f64 {
        self.scores.into_iter().fold(0.0, f64::max)
    }

    pub(super) fn share(&self) -> f64 {
        f64::from(self.failed) / f64::from(self.calls.max(1))
    }
}

/// The attempts since the last response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Silence {
    unanswered: u32,
    pub(super) abandoned: u32,
    /// When the first of them began, and when there were enough of them to mean something.
    pub(super) first_at: Option<Duration>,
    enough_at: Option<Duration>,
}

impl Silence {
    pub(super) fn add(&mut self, tally: &Tally, enough: u32, now: Duration) {
        if tally.has_response() {
            *self = Self::default();
        } else {
            self.abandoned = self.abandoned.saturating_add(tally.abandoned);
        }

        // Attempts that were cancelled early do not count.
        let remaining = tally.waiting.saturating_add(self.abandoned);
        self.unanswered = self.unanswered.saturating_add(tally.begun).min(remaining);
        self.first_at = if self.unanswered > 0 { self.first_at.or(Some(now)) } else { None };
        self.enough_at = if self.unanswered >= enough { self.enough_at.or(Some(now)) } else { None };
    }

    pub(super) fn duration(&self, now: Duration) -> Duration {
        self.enough_at.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }
}

/// The slow responses since the last quick one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SlowStreak {
    pub(super) responses: u32,
    pub(super) quickest: Duration,
    pub(super) first_at: Duration,
    pub(super) last_at: Duration,
}

impl SlowStreak {
    pub(super) fn add(&mut self, tally: &Tally, slow_from: Duration, now: Duration) {
        if tally.quickest.or(tally.mean_time()).is_some_and(|time| time < slow_from) {
            *self = Self::default();
            return;
        }

        // An estimate may be high because of a few streams, so it can only end a streak.
        let Some(quickest) = tally.quickest else { return };
        if self.responses == 0 {
            self.first_at = now;
            self.quickest = quickest;
        }
        self.responses = self.responses.saturating_add(tally.answered);
        self.quickest = self.quickest.min(quickest);
        self.last_at = now;
    }

    pub(super) fn duration(&self) -> Duration {
        self.last_at.saturating_sub(self.first_at)
    }
}
