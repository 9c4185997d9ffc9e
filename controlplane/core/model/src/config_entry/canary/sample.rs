//! The calls to one version of a canary, and their latency.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// The upper bounds of the latency buckets of reports in milliseconds. One more bucket holds longer times.
pub const BOUNDS_MS: [f64; 12] = [1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0, 5000.0, 30_000.0];

/// Counts of any intervals and proxies can be added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    pub responses: u64,
    /// The requests that were sent, with retries and those without a response.
    pub attempts: u64,
    pub retries: u64,
    pub errors: u64,
    pub client_errors: u64,
    pub buckets: [u64; BOUNDS_MS.len() + 1],
    /// The sum of the times in `buckets`.
    pub sum_us: u64,
}

impl Sample {
    /// A sample with only times. Without a mean, each time counts as the middle of its bucket.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    pub fn timed(buckets: [u64; BOUNDS_MS.len() + 1], mean_ms: Option<f64>) -> Self {
        let sample = Self { buckets, ..Self::default() };
        let sum: f64 =
            sample.whole_ranges().map(|(count, low, high)| count * mean_ms.unwrap_or(low.midpoint(high))).sum();
        Self { sum_us: (sum * 1000.0) as u64, ..sample }
    }

    /// The number of requests that have a time.
    #[must_use]
    pub fn finished(&self) -> f64 {
        self.buckets.iter().map(|count| *count as f64).sum()
    }

    /// The time in milliseconds within which this share of the requests has finished.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<f64> {
        let mut wanted = share * self.finished();
        self.ranges().find_map(|(count, low, high)| {
            wanted -= count;
            (wanted <= 0.0).then(|| high + (high - low) * wanted / count)
        })
    }

    /// The number of requests that took longer than so many milliseconds.
    #[must_use]
    pub fn slower_than(&self, millis: f64) -> f64 {
        self.ranges().map(|(count, low, high)| count * ((high - millis) / (high - low)).clamp(0.0, 1.0)).sum()
    }

    /// The count of each bucket, and the part of the bucket over which its times are taken to be spread. The reported sum
    /// limits the mean of a bucket, whatever the times in the other ones are: requests of 101 ms would otherwise seem to take
    /// up to 250 ms.
    fn ranges(&self) -> impl Iterator<Item = (f64, f64, f64)> {
        // The sums if all times were at the lower, or at the upper, bounds of their buckets.
        let mut min_sum = 0.0_f64;
        let mut max_sum = 0.0_f64;
        for (count, low, high) in self.whole_ranges() {
            min_sum += count * low;
            max_sum += count * high;
        }
        let sum_ms = self.sum_us as f64 / 1000.0;

        self.whole_ranges().filter(|(count, ..)| *count > 0.0).map(move |(count, low, high)| {
            // How far the bucket's mean can be from each bound, as a fraction of its width.
            let width = high - low;
            let above_low = ((sum_ms - min_sum) / count / width).clamp(0.01, 1.0);
            let below_high = ((max_sum - sum_ms) / count / width).clamp(0.01, 1.0);
            let mean = above_low.midpoint(1.0 - below_high);

            // The widest part of the bucket that is centered on the mean.
            let start = low + (2.0 * mean - 1.0).clamp(0.0, 1.0) * width;
            let end = low + (2.0 * mean).clamp(0.0, 1.0) * width;
            (count, start, end)
        })
    }

    fn whole_ranges(&self) -> impl Iterator<Item = (f64, f64, f64)> {
        self.buckets.iter().enumerate().map(|(position, count)| {
            let low = position.checked_sub(1).map_or(0.0, |former| BOUNDS_MS[former]);
            (*count as f64, low, BOUNDS_MS.get(position).copied().unwrap_or(2.0 * low))
        })
    }
}

impl AddAssign<&Self> for Sample {
    fn add_assign(&mut self, other: &Self) {
        let counters = [
            (&mut self.responses, other.responses),
            (&mut self.attempts, other.attempts),
            (&mut self.retries, other.retries),
            (&mut self.errors, other.errors),
            (&mut self.client_errors, other.client_errors),
            (&mut self.sum_us, other.sum_us),
        ];
        for (own, more) in counters.into_iter().chain(self.buckets.iter_mut().zip(other.buckets)) {
            *own = own.saturating_add(more);
        }
    }
}
