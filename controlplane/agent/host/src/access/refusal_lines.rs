//! Limits the lines that refused requests add to the agent's log. The audit log counts all refusals.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const PERIOD: Duration = Duration::from_secs(10);
const LINES_MAX: u64 = 100;

/// The beginning of the current period, and the number of its refusals.
#[derive(Default)]
pub struct RefusalLines(Mutex<Option<(Instant, u64)>>);

impl RefusalLines {
    /// Whether a refusal may be logged.
    pub fn admit(&self, now: Instant) -> bool {
        let mut period = self.0.lock();
        period.take_if(|(begun, _)| now >= *begun + PERIOD);

        let (_, refusals) = period.get_or_insert((now, 0));
        *refusals += 1;
        if *refusals == LINES_MAX + 1 {
            tracing::warn!(target: "weft::audit", "many requests are refused: this log omits them for up to {PERIOD:?}");
        }
        *refusals <= LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_has_its_own_lines() {
        let lines = RefusalLines::default();
        let start = Instant::now();
        for now in [start, start + PERIOD] {
            assert_eq!((0..500).map(|_| u64::from(lines.admit(now))).sum::<u64>(), LINES_MAX);
        }
    }
}
