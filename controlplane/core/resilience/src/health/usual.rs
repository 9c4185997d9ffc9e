//! The response times that are usual for a service.

use std::time::Duration;

use crate::Tally;

/// How many responses are needed before any time counts as unusual.
const RESPONSES_MIN: f64 = 8.0;

/// The mean covers about this time, but at least this number of responses.
const MEAN_MEMORY: Duration = Duration::from_secs(30);
const MEAN_RESPONSES: f64 = 30.0;

/// The time constant with which the longest response is forgotten.
const LONGEST_MEMORY: Duration = Duration::from_secs(60);

/// A response is slow if it takes this many times the mean, and this much longer.
const SLOW_FACTOR: u32 = 4;
const SLOW_MARGIN: Duration = Duration::from_millis(50);

/// A long mean often includes a distance that does not grow with the slowness of an instance, such as that to another
/// datacenter. One instance is therefore also slow from this smaller factor with a larger margin.
const OUTLIER_FACTOR: u32 = 3;
const OUTLIER_MARGIN: Duration = Duration::from_millis(75);

/// The shortest silence that counts as a hang.
const HANG_MIN: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UsualTime {
    responses: f64,
    seconds: f64,
    longest: Duration,
    updated: Duration,
}

impl UsualTime {
    /// Learns from the responses of instances that are not suspected to be slow.
    pub(super) fn add(&mut self, tally: &Tally, now: Duration) {
        let Some(mean) = tally.mean_time() else { return };
        let elapsed = now.saturating_sub(self.updated);
        self.updated = now;

        let by_time = (-elapsed.div_duration_f64(MEAN_MEMORY)).exp();
        let by_count = (-f64::from(tally.answered) / MEAN_RESPONSES).exp();
        let kept = by_time.max(by_count);
        // One pause must not hide a slow instance for minutes, and an estimate may already include its onset.
        let counted = mean.min(if tally.quickest.is_some() { self.slow_from() } else { self.strained_from() });
        self.responses = self.responses * kept + f64::from(tally.answered);
        self.seconds = self.seconds * kept + counted.as_secs_f64() * f64::from(tally.answered);

        self.longest = self.longest.mul_f64((-elapsed.div_duration_f64(LONGEST_MEMORY)).exp().max(by_count));
    }

    /// Notes that the service has answered after this time, so that such a wait no longer looks like a hang.
    pub(super) fn tolerate(&mut self, time: Duration) {
        self.longest = self.longest.max(time);
    }

    pub(super) fn mean(&self) -> Option<Duration> {
        (self.responses >= RESPONSES_MIN).then(|| Duration::from_secs_f64(self.seconds / self.responses))
    }

    pub(super) fn slow_from(&self) -> Duration {
        self.mean().map_or(Duration::MAX, |mean| mean * SLOW_FACTOR + SLOW_MARGIN)
    }

    /// The same for a single instance, which is also compared with the others before it is ejected.
    pub(super) fn instance_slow_from(&self) -> Duration {
        self.mean().map_or(Duration::MAX, |mean| self.slow_from().min(mean * OUTLIER_FACTOR + OUTLIER_MARGIN))
    }

    /// From what response time requests seem to queue.
    pub(super) fn strained_from(&self) -> Duration {
        self.mean().map_or(Duration::MAX, |mean| mean * 2 + SLOW_MARGIN)
    }

    /// After what silence an instance seems to hang, while its callers still wait.
    pub(super) fn hang_from(&self) -> Duration {
        self.slow_from().max(self.longest.mul_f64(1.5)).max(HANG_MIN)
    }
}
