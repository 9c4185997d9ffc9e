//! The number of requests that an overloaded application gets at a time.
//!
//! As in CoDel, the quickest responses of a round show whether a queue remains. The window shrinks if they are late, and
//! grows otherwise. If a smaller window does not make them quicker, or costs throughput, the application is slow for
//! another reason.

use std::time::Duration;

use super::Ticket;
use super::onset::Pace;

const SIZE_MIN: f64 = 3.0;
const SIZE_MAX: f64 = 1e6;

/// The factors by which the window grows in a round.
const GROWTH_MIN: f64 = 1.3;
const GROWTH_MAX: f64 = 2.0;

/// A shrinking window aims at this part of the target time.
const SHRINK_TO: f64 = 0.7;

/// A smaller window has helped if the response time falls to this part.
const IMPROVED: f64 = 0.75;

/// A saturated application keeps its throughput in a window. One that falls below this part was not saturated.
const THROUGHPUT_MIN: f64 = 0.5;

/// How many futile rounds in a row count as bad luck, once a smaller window has helped.
const FUTILE_ROUNDS_MAX: u32 = 2;

const ROUND_RESPONSES_MIN: usize = 5;

#[derive(Debug)]
pub(super) struct Window {
    size: f64,
    pub(super) pace: Pace,
    /// Whether a smaller window has made the responses quicker.
    pub(super) is_saturated: bool,
    /// An upper bound for the interval, because requests that have bypassed the limiter are missing from later estimates.
    first_interval: Duration,
    has_shrunk: bool,
    futile_rounds: u32,
    /// The requests with a higher number belong to the current round.
    round_after: u64,
    /// The response times of the current round.
    times: Vec<Duration>,
}

impl Window {
    /// A window for an application with a queue. `sent` is the number of the last admitted request.
    pub(super) fn new(pace: Pace, target: Duration, sent: u64) -> Self {
        Self {
            size: (SHRINK_TO * ratio(target, pace.interval)).clamp(SIZE_MIN, SIZE_MAX),
            pace,
            is_saturated: false,
            first_interval: pace.interval,
            has_shrunk: true,
            futile_rounds: 0,
            round_after: sent,
            times: Vec::new(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size.round() as u64
    }

    /// Adds a response. Returns whether it completes the round.
    pub(super) fn add(&mut self, ticket: &Ticket, took: Duration) -> bool {
        // The queue from before the limit is what the first round has to improve on.
        if ticket.number <= self.round_after && !ticket.has_slot {
            self.pace.response_time = took;
            self.pace.interval = took.div_f64(ticket.ahead as f64 + 1.0).min(self.first_interval);
        }

        // Only a request that has had to wait shows the response time of a full window.
        if ticket.number > self.round_after && ticket.has_slot && ticket.sent > ticket.arrived {
            self.times.push(took);
        }
        self.times.len() >= ROUND_RESPONSES_MIN.max(self.size as usize / 2)
    }

    /// Chooses the size for the next round.
    pub(super) fn resize(&mut self, target: Duration, sent: u64) {
        // A few requests may bypass the queue, as health checks do.
        self.times.sort_unstable();
        let response_time = self.times[1 + self.times.len() / 50];

        let is_late = response_time > target;
        let has_improved = ratio(response_time, self.pace.response_time) < IMPROVED;
        let is_starved = self.size < THROUGHPUT_MIN * ratio(response_time, self.pace.interval);
        let is_futile = is_starved || (self.has_shrunk && is_late && !has_improved);
        self.is_saturated |= self.has_shrunk && has_improved && !is_late && !is_starved;
        self.futile_rounds = if is_futile { self.futile_rounds + 1 } else { 0 };

        let headroom = ratio(target, response_time);
        let factor = if is_late { SHRINK_TO * headroom } else { headroom.clamp(GROWTH_MIN, GROWTH_MAX) };
        let previous_size = self.size();
        self.size = (self.size * factor).clamp(SIZE_MIN, SIZE_MAX);
        self.has_shrunk = is_late;

        self.pace.response_time = response_time;
        // The requests that fill the new slots still find the previous queue.
        self.round_after = sent + self.size().saturating_sub(previous_size) / 2;
        self.times.clear();
    }

    pub(super) const fn is_futile(&self) -> bool {
        self.futile_rounds > if self.is_saturated { FUTILE_ROUNDS_MAX } else { 0 }
    }
}

fn ratio(time: Duration, unit: Duration) -> f64 {
    time.div_duration_f64(unit.max(Duration::from_nanos(1)))
}
