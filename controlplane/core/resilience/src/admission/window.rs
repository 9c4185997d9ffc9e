//! The number of requests that an overloaded application gets at a time.
//!
//! As in CoDel, the quickest responses of a round show whether a queue remains. The window shrinks if they are late, and
//! grows otherwise. If a smaller window does not make them quicker, or costs throughput, the application is slow for
//! another reason.

use std::ops::Range;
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
const THROUGHPUT_KEPT: f64 = 0.7;

/// How many futile rounds in a row count as bad luck, once a smaller window has helped.
const FUTILE_ROUNDS_MAX: u32 = 2;

const ROUND_RESPONSES_MIN: usize = 5;

#[derive(Debug)]
pub(super) struct Window {
    size: f64,
    pub(super) pace: Pace,
    /// Whether a smaller window has made the responses quicker.
    pub(super) is_saturated: bool,
    /// When the limit began, and the requests that the application had to answer then.
    began: Duration,
    old_queue: Range<u64>,
    /// The response time with that queue.
    queued_time: Duration,
    has_shrunk: bool,
    futile_rounds: u32,
    /// The requests with a higher number belong to the current round.
    round_after: u64,
    /// The response times of the current round.
    times: Vec<Duration>,
}

impl Window {
    /// A window for an application with a queue.
    pub(super) fn new(pace: Pace, target: Duration, old_queue: Range<u64>, now: Duration) -> Self {
        let round_after = old_queue.end - 1;
        Self {
            size: first_size(pace, target),
            pace,
            is_saturated: false,
            began: now,
            old_queue,
            queued_time: pace.response_time,
            has_shrunk: true,
            futile_rounds: 0,
            round_after,
            times: Vec::new(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size.round() as u64
    }

    /// Adds a response. Returns whether it completes the round.
    pub(super) fn add(&mut self, ticket: &Ticket, target: Duration, now: Duration) -> bool {
        // The old queue drains at the application's full pace, which gives a better estimate than its onset.
        let drained = (ticket.number + 1).saturating_sub(self.old_queue.start);
        let elapsed = now.saturating_sub(self.began);
        if self.old_queue.contains(&ticket.number) && elapsed > target && drained > ROUND_RESPONSES_MIN as u64 {
            self.pace.interval = elapsed.div_f64(drained as f64);
            self.size = first_size(self.pace, target);
        }

        // Only a request that has had to wait shows the response time of a full window.
        if ticket.number > self.round_after && ticket.has_slot && ticket.sent > ticket.arrived {
            self.times.push(now.saturating_sub(ticket.sent));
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
        let is_starved = self.throughput(response_time) < THROUGHPUT_MIN;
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

    /// The part of the application's pace that the window allows at this response time.
    fn throughput(&self, response_time: Duration) -> f64 {
        self.size / ratio(response_time, self.pace.interval)
    }

    /// Whether the window has removed most of a queue, and has cost hardly any throughput.
    pub(super) fn is_useful(&self, response_time: Duration) -> bool {
        response_time < self.queued_time / 2 && self.throughput(response_time) > THROUGHPUT_KEPT
    }

    /// Whether late responses are explained by the window's own growth.
    pub(super) const fn has_overshot(&self) -> bool {
        self.is_saturated && !self.has_shrunk
    }

    /// Ends a round that takes too long, and takes the last growth back.
    pub(super) fn back_off(&mut self, response_time: Duration, sent: u64) {
        self.size = (self.size / GROWTH_MAX).max(SIZE_MIN);
        self.has_shrunk = true;
        self.pace.response_time = response_time;
        self.round_after = sent;
        self.times.clear();
    }

    pub(super) const fn is_futile(&self) -> bool {
        self.futile_rounds > if self.is_saturated { FUTILE_ROUNDS_MAX } else { 0 }
    }
}

fn first_size(pace: Pace, target: Duration) -> f64 {
    (SHRINK_TO * ratio(target, pace.interval)).clamp(SIZE_MIN, SIZE_MAX)
}

fn ratio(time: Duration, unit: Duration) -> f64 {
    time.div_duration_f64(unit.max(Duration::from_nanos(1)))
}
