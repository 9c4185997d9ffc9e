//! How many bytes of an HTTP/2 connection may wait unsent in the kernel. A new message waits behind them, but too few leave
//! a fast link idle while the proxy is not running. So the limit follows the rate of the link.

use std::time::Duration;

use tokio::time::Instant;

const LIMITS: std::ops::RangeInclusive<u32> = 16 << 10..=512 << 10;
/// The bytes may wait for this time, or for an eighth of a longer round trip.
const WAIT: Duration = Duration::from_millis(1);
/// The least time over which the rate is measured, and the most: a longer time without a full socket was a pause.
const PERIODS: std::ops::Range<Duration> = Duration::from_millis(50)..Duration::from_millis(500);

#[derive(Default)]
pub(super) struct UnsentLimit {
    /// When the current measurement has begun, and the number of bytes sent until then.
    since: Option<(Instant, u64)>,
    limit: u32,
}

impl UnsentLimit {
    /// Records that the socket is full after this total number of bytes. Returns the limit if it changes.
    pub(super) fn on_full(&mut self, sent: u64, round_trip: Duration, now: Instant) -> Option<u32> {
        let (begun, before) = *self.since.get_or_insert((now, sent));
        let period = now.saturating_duration_since(begun);
        if period < PERIODS.start {
            return None;
        }
        self.since = Some((now, sent));
        let bytes = (sent - before) as f64 * WAIT.max(round_trip / 8).div_duration_f64(period);
        let limit = (bytes as u32).clamp(*LIMITS.start(), *LIMITS.end());
        let changes = period < PERIODS.end && limit.abs_diff(self.limit) > self.limit / 4;
        changes.then(|| self.limit = limit).map(|()| limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_rate_and_the_length_of_the_link() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut unsent = UnsentLimit::default();
        let mut sent = 0;
        let mut full = |at, bytes, round_trip| {
            sent += bytes;
            unsent.on_full(sent, ms(round_trip), start + ms(at))
        };
        assert_eq!([full(0, 0, 1), full(10, 100_000, 1), full(100, 1_000_000, 1)], [None, None, Some(16 << 10)]);
        assert_eq!([full(164, 1 << 22, 32), full(228, 4_400_000, 32)], [Some(256 << 10), None]);
        assert_eq!(full(5_000, 10, 32), None, "a pause says nothing about the link");
        assert_eq!(full(5_100, 200_000_000, 0), Some(512 << 10));
    }
}
