//! Counts recent events.

use std::time::Duration;

/// The time constant with which events are forgotten.
const MEMORY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentCount {
    count: f64,
    updated: Duration,
}

impl RecentCount {
    pub(super) fn increment(&mut self, now: Duration) {
        *self = Self { count: self.at(now) + 1.0, updated: now };
    }

    pub(super) fn at(&self, now: Duration) -> f64 {
        self.count * (-now.saturating_sub(self.updated).div_duration_f64(MEMORY)).exp()
    }
}
