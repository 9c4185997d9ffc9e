//! Learns after what time a caller gives up. A timeout shows as several abandoned requests that have waited about equally
//! long, and longer than any answered one. Users who cancel at random times do not look like that.

use std::time::Duration;

const ABANDONED_MIN: u32 = 3;

/// After this many timeouts without a longer wait, the caller probably has no patient requests.
const UNIFORM_MIN: u32 = 40;

/// Waits that differ by less than this factor count as equal.
pub(super) const TOLERANCE: f64 = 1.2;

/// By this factor a response may seem to come after the timeout.
const JITTER: f64 = 1.05;

/// How long an observation is used.
pub(super) const MEMORY: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Patience {
    longest_wait: Duration,
    /// The requests that were abandoned after about the longest wait.
    pub(super) abandoned: u32,
    longest_abandoned: Duration,
    longest_answered: Duration,
    observed_at: Duration,
}

impl Patience {
    /// Notes that a request has waited this long, whatever its end.
    pub(super) fn note_wait(&mut self, waited: Duration, now: Duration) {
        if self.is_outdated(now) || self.is_exceeded_by(waited) {
            *self = Self { longest_wait: waited, observed_at: now, ..Self::default() };
        }
    }

    pub(super) fn note_answered(&mut self, waited: Duration, now: Duration) {
        self.note_wait(waited, now);
        self.longest_answered = self.longest_answered.max(waited);
    }

    pub(super) fn note_abandoned(&mut self, waited: Duration, now: Duration) {
        self.note_wait(waited, now);
        if waited.mul_f64(TOLERANCE) >= self.longest_wait {
            if self.abandoned == 0 {
                self.longest_wait = self.longest_wait.max(waited);
            }
            self.abandoned = self.abandoned.saturating_add(1);
            self.longest_abandoned = self.longest_abandoned.max(waited);
            self.observed_at = now;
        }
    }

    /// Whether the abandoned requests have waited for a clearly shorter time.
    pub(super) fn is_exceeded_by(&self, waited: Duration) -> bool {
        waited > self.longest_wait.mul_f64(TOLERANCE)
    }

    pub(super) fn is_outdated(&self, now: Duration) -> bool {
        now > self.observed_at + MEMORY
    }

    /// The timeout that all of the caller's requests seem to have.
    pub(super) fn only_timeout(&self, now: Duration) -> Option<Duration> {
        if self.abandoned >= UNIFORM_MIN { self.timeout(now) } else { None }
    }

    /// The caller's timeout, if it has shown one.
    pub(super) fn timeout(&self, now: Duration) -> Option<Duration> {
        // The loser of a hedged request is cancelled shortly before its response, which is no timeout.
        let is_outlasted = self.longest_answered > self.longest_abandoned.mul_f64(JITTER);
        if self.abandoned < ABANDONED_MIN || is_outlasted || self.is_outdated(now) {
            return None;
        }
        Some(self.longest_wait)
    }
}
