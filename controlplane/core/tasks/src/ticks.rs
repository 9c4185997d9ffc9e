//! Common times for the periodic work of a process.
//!
//! A server has many loops that look for work several times a second. Each look is cheap, but waking a sleeping core is
//! not. The loops therefore run at the multiples of their periods, counted from one origin, and share their wake-ups.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// Makes the ticks of this process coincide. Without this call, a period counts from the present, so that a simulation with
/// its own clock stays repeatable.
pub fn align_ticks() {
    ORIGIN.get_or_init(Instant::now);
}

/// When a loop with this period should run again. That is at most one period from now.
pub fn next_tick(period: Duration) -> Instant {
    last_tick(period) + period
}

/// An interval whose first tick is due at once, and which leaves out the ticks that it has missed.
pub fn ticks(period: Duration) -> Interval {
    let mut ticks = interval_at(last_tick(period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

fn last_tick(period: Duration) -> Instant {
    let now = Instant::now();
    ORIGIN.get().map_or(now, |origin| round_down(now, *origin, period))
}

fn round_down(time: Instant, origin: Instant, period: Duration) -> Instant {
    let excess = time.duration_since(origin).as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    time - Duration::from_nanos(u64::try_from(excess).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_multiples_of_their_period() {
        let origin = Instant::now();
        let last_tick = |now, period| {
            let tick = round_down(origin + Duration::from_millis(now), origin, Duration::from_millis(period));
            tick.duration_since(origin).as_millis()
        };

        assert_eq!([0, 99, 100, 1234].map(|now| last_tick(now, 100)), [0, 0, 100, 1200]);
        assert_eq!([699, 700, 1234].map(|now| last_tick(now, 700)), [0, 700, 700]);
        assert_eq!(last_tick(1234, 0), 1234);
    }
}
