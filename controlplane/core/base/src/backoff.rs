//! Exponential backoff with jitter: the pauses of a loop that retries. The crate `backon` draws its own random
//! numbers and can only lengthen a pause, so it serves neither the simulation nor the retries of Envoy's routes.

use std::time::Duration;

/// Pauses that double with each failure, from `min` up to `max`. Each pause is multiplied by a random factor, so that
/// clients that have failed together do not retry together.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    /// The lowest and the highest factor.
    jitter: (f64, f64),
    failures: u32,
}

impl Backoff {
    /// A backoff whose jitter shortens each pause by up to a quarter.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, jitter: (0.75, 1.0), failures: 0 }
    }

    /// Sets the lowest and the highest factor of the jitter.
    #[must_use]
    pub const fn with_jitter(self, lowest: f64, highest: f64) -> Self {
        Self { jitter: (lowest, highest), ..self }
    }

    /// Counts a failure, and returns the pause before the next attempt.
    #[must_use]
    pub fn pause(&mut self) -> Duration {
        let pause = self.pause_after(self.failures, rand::random());
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Begins again with the shortest pause.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }

    /// The pause after a failure that `earlier` failures have preceded; `unit`, in `0..=1`, selects the jitter. State
    /// machines and simulated code use this pure form, with random numbers of their own.
    #[must_use]
    pub fn pause_after(&self, earlier: u32, unit: f64) -> Duration {
        let (lowest, highest) = self.jitter;
        let doubled = self.min.saturating_mul(2u32.saturating_pow(earlier));
        doubled.min(self.max).mul_f64(lowest + (highest - lowest) * unit.clamp(0.0, 1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(20));

    #[test]
    fn pauses_double_up_to_the_limit_within_the_jitter() {
        let seconds = |backoff: Backoff, unit| [0, 1, 2, 3, u32::MAX].map(|n| backoff.pause_after(n, unit).as_secs());
        assert_eq!(seconds(BACKOFF, 1.0), [4, 8, 16, 20, 20]);
        assert_eq!(seconds(BACKOFF, 0.0), [3, 6, 12, 15, 15]);
        assert_eq!(seconds(BACKOFF.with_jitter(0.5, 2.5), 0.5), [6, 12, 24, 30, 30]);
    }

    #[test]
    fn failures_are_counted_until_a_reset() {
        let mut backoff = BACKOFF;
        for _ in 0..2 {
            for seconds in [3..=4, 6..=8, 12..=16] {
                assert!(seconds.contains(&backoff.pause().as_secs()));
            }
            backoff.reset();
        }
    }
}
