//! Limits the rate of all probes of this process.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::ProbeError;

/// The time that one probe uses up, for 200 probes per second.
const INTERVAL: Duration = Duration::from_millis(5);
/// The unused time that a process may save for a burst, and the longest wait for a turn.
const BURST: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits until this many probes may be sent.
///
/// # Errors
/// That would take too long.
pub async fn admit(probes: usize) -> Result<(), ProbeError> {
    static BUDGET: Mutex<Budget> = Mutex::new(Budget { used_until: None });
    let turn = BUDGET.lock().reserve(probes, Instant::now()).ok_or(ProbeError::Busy)?;
    sleep_until(turn).await;
    Ok(())
}

struct Budget {
    used_until: Option<Instant>,
}

impl Budget {
    fn reserve(&mut self, probes: usize, now: Instant) -> Option<Instant> {
        let debt = self.used_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        let debt = debt + INTERVAL * u32::try_from(probes).ok()?;
        if debt > BURST + WAIT_MAX {
            return None;
        }
        self.used_until = Some(now + debt);
        Some(now + debt.saturating_sub(BURST))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_beyond_a_burst_wait_and_are_then_refused() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let mut budget = Budget { used_until: None };
        assert_eq!([200, 200, 200, 1].map(|n| budget.reserve(n, now)), [Some(now), Some(at(1)), Some(at(2)), None]);
        assert_eq!([601, 400].map(|n| budget.reserve(n, at(100))), [None, Some(at(101))]);
    }
}
