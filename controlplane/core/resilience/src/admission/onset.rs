//! Detects a queue inside the application: no response is quick, requests arrive clearly faster than they leave, and the
//! response time rises accordingly. A mix of quick and long requests, or a change to slower ones, does not look like that.

use std::time::Duration;

use super::{HOLD_MAX, QUICK};

/// A conclusion needs at least this number of responses, over this time.
const RESPONSES_MIN: u32 = 4;
const TIME_MIN: Duration = Duration::from_millis(100);

/// Cancelled requests hide the responses that would disprove a queue. If callers cancel all requests, a conclusion needs
/// this many further responses. Their share is a mean over the same number of requests.
const CANCELLED_RESPONSES: f64 = 32.0;

/// A response is delayed if it takes this many unloaded response times.
const DELAYED: f64 = 1.25;

/// In a surge, this many requests arrive for each that leaves, and the response time rises by this part of the elapsed time.
const SURGE: f64 = 1.4;
const RISE: f64 = 0.25;

/// With slower responses, a needless limit would hold requests for too long before it is found out.
const START_MAX: Duration = Duration::from_millis(1500);

/// The margin for estimates that rest on few responses.
const MARGIN: f64 = 1.5;

/// By how many standard deviations the arrivals must exceed the departures. The more responses come out of order, the
/// more often their times rise by chance.
const DEVIATIONS_MIN: f64 = 1.0;
const DEVIATIONS_MAX: f64 = 5.0;
const DEVIATIONS_PER_DISORDER: f64 = 6.0;
const DISORDER_RESPONSES: f64 = 10.0;

/// The unloaded response time is a mean over at least this number of responses, and over this time. It follows a series of
/// delayed responses more slowly.
const UNLOADED_RESPONSES: f64 = 16.0;
const UNLOADED_MEMORY: Duration = Duration::from_secs(3);
const DELAYED_MEMORY: Duration = Duration::from_secs(30);

/// The queue that the application may keep, beyond one unloaded response time.
const QUEUE_TIME: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Onset {
    /// The response time of the application without a queue.
    pub(super) unloaded: Option<Duration>,
    /// The share of the responses that were overtaken.
    disorder: f64,
    /// The share of the requests whose callers have left too early for a queue to be the reason.
    cancelled: f64,
    responses: u32,
    quick_in_a_row: u32,
    delayed_in_a_row: u32,
    previous: Response,
    /// The delayed response since which the backlog grows, and the number of responses after it.
    surge_start: Response,
    surge_responses: u32,
}

/// A response, and the limiter's counters at that moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Response {
    pub(super) at: Duration,
    pub(super) took: Duration,
    pub(super) is_overtaken: bool,
    pub(super) sent: u64,
    pub(super) passed: u64,
}

/// How an application with a queue performs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) response_time: Duration,
    /// The mean time between two responses.
    pub(super) interval: Duration,
}

impl Onset {
    /// Adds a response. Returns the application's pace if its queue grows quickly.
    pub(super) fn add(&mut self, response: Response) -> Option<Pace> {
        self.learn(&response);
        let previous = std::mem::replace(&mut self.previous, response);

        let start = self.surge_start;
        let arrived = response.sent.saturating_sub(start.sent) as f64;
        let left = response.passed.saturating_sub(start.passed) as f64;
        self.surge_responses = self.surge_responses.saturating_add(1);
        let has_enough = self.surge_responses >= RESPONSES_MIN;
        if self.delayed_in_a_row <= 1 || (has_enough && arrived < SURGE * left) {
            self.surge_start = response;
            self.surge_responses = 0;
            return None;
        }

        let elapsed = response.at.saturating_sub(start.at);
        if !has_enough || elapsed < TIME_MIN || response.is_overtaken || start.took > START_MAX {
            return None;
        }
        if f64::from(self.surge_responses - RESPONSES_MIN) < (self.cancelled * CANCELLED_RESPONSES).floor() {
            return None;
        }

        let deviations = (DEVIATIONS_MIN + DEVIATIONS_PER_DISORDER * self.disorder).min(DEVIATIONS_MAX);
        let is_significant = arrived - left >= deviations * (arrived + left).sqrt();
        let has_risen = response.took.min(previous.took) > start.took + elapsed.max(start.took).mul_f64(RISE);

        let interval = elapsed.div_f64(left.max(f64::from(self.surge_responses)));
        let backlog = response.sent.saturating_sub(response.passed) as f64;
        let response_time = interval.min(HOLD_MAX).mul_f64(backlog);
        let is_long = response_time > self.target().mul_f64(MARGIN);
        // Even a single worker answers once in each unloaded response time, unless the requests have become slower.
        let is_at_work = interval < self.unloaded?.max(QUICK).mul_f64(MARGIN);

        if is_significant && has_risen && is_long && is_at_work { Some(Pace { response_time, interval }) } else { None }
    }

    /// Adds a request whose caller has left after this time.
    pub(super) fn add_abandoned(&mut self, waited: Duration) {
        if waited < self.target().mul_f64(MARGIN) {
            self.cancelled += (1.0 - self.cancelled) / CANCELLED_RESPONSES;
        }
    }

    fn learn(&mut self, response: &Response) {
        let took = response.took;
        let unloaded = self.unloaded.unwrap_or(took);
        self.responses = self.responses.saturating_add(1);
        self.quick_in_a_row = if took < QUICK { self.quick_in_a_row.saturating_add(1) } else { 0 };
        self.delayed_in_a_row =
            if took > unloaded.mul_f64(DELAYED) { self.delayed_in_a_row.saturating_add(1) } else { 0 };
        self.cancelled -= self.cancelled / CANCELLED_RESPONSES;
        self.disorder +=
            (f64::from(response.is_overtaken) - self.disorder) / DISORDER_RESPONSES.min(self.responses.into());

        let memory = if self.delayed_in_a_row > 2 { DELAYED_MEMORY } else { UNLOADED_MEMORY };
        let elapsed = response.at.saturating_sub(self.previous.at);
        let weight = elapsed.div_duration_f64(memory).min(1.0 / UNLOADED_RESPONSES);
        // A long poll must not hide a queue.
        let counted = took.min(4 * unloaded + QUICK);
        self.unloaded = Some(unloaded.mul_f64(1.0 - weight) + counted.mul_f64(weight));
    }

    /// Whether the latest responses were quick.
    pub(super) const fn is_quick(&self) -> bool {
        self.quick_in_a_row >= RESPONSES_MIN
    }

    /// The response time at which the application is fully used, and has only a short queue.
    pub(super) fn target(&self) -> Duration {
        self.unloaded.unwrap_or_default() * 2 + QUEUE_TIME
    }

    /// Starts again, and keeps only what is usual for the application.
    pub(super) const fn reset(&mut self) {
        self.quick_in_a_row = 0;
        self.delayed_in_a_row = 0;
    }
}
