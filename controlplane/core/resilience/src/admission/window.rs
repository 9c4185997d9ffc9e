//! The number of requests that an overloaded application gets at a time.
//!
//! The size changes in each round. In a saturated application the response time follows it, and the throughput stays the
//! same. If the response time does not follow, the window itself is the bottleneck, and doubles.

use std::time::Duration;

use super::Ticket;
use super::onset::{Onset, Pace};

const SIZE_MIN: f64 = 3.0;
const SIZE_MAX: f64 = 1e6;
const STEP: f64 = 1.4;

const ROUND_RESPONSES_MIN: f64 = 4.0;

/// The application is saturated if its response time grows at least with this power of the requests ahead.
const ELASTICITY_MIN: f64 = 0.3;

#[derive(Debug)]
pub(super) struct Window {
    size: f64,
    pub(super) pace: Pace,
    /// Whether the last comparison of two rounds has confirmed the queue in the application.
    pub(super) is_saturated: bool,
    /// The requests with a higher number belong to the current round.
    round_after: u64,
    current: Round,
    previous: Round,
}

/// Sums over the responses of one round.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    responses: f64,
    ahead: f64,
    seconds: f64,
}

impl Round {
    fn mean_ahead(&self) -> f64 {
        self.ahead / self.responses
    }

    fn mean_seconds(&self) -> f64 {
        self.seconds / self.responses
    }
}

impl Window {
    /// A window that keeps the application at this pace. `sent` is the number of the last admitted request.
    pub(super) fn new(pace: Pace, sent: u64) -> Self {
        let size = pace.response_time.div_duration_f64(pace.interval).clamp(SIZE_MIN, SIZE_MAX);
        Self {
            size,
            pace,
            is_saturated: false,
            round_after: sent,
            current: Round::default(),
            previous: Round::default(),
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size.round() as u64
    }

    /// Adds a response. Returns whether it completes the round.
    pub(super) fn add(&mut self, ticket: &Ticket, took: Duration) -> bool {
        let round = if ticket.number > self.round_after { &mut self.current } else { &mut self.previous };
        round.responses += 1.0;
        round.ahead += ticket.ahead as f64 + 1.0;
        round.seconds += took.as_secs_f64();

        self.current.responses >= ROUND_RESPONSES_MIN.max(self.current.mean_ahead())
    }

    /// Chooses the size for the next round. `patience` is the shortest time after which a caller gives up.
    pub(super) fn resize(&mut self, onset: &mut Onset, patience: Option<Duration>, sent: u64) {
        let ahead = self.current.mean_ahead();
        let response_time = Duration::from_secs_f64(self.current.mean_seconds());
        self.pace = Pace { response_time, interval: response_time.div_f64(ahead) };

        let unloaded = onset.unloaded.unwrap_or(response_time).min(response_time);
        onset.unloaded = Some(unloaded);
        let tolerable = patience.map_or(Duration::MAX, |patience| (patience / 2).max(unloaded.mul_f64(1.3)));
        let is_too_slow = response_time > onset.target().min(tolerable);

        let follows = self.response_time_follows();
        self.is_saturated = follows.unwrap_or(self.is_saturated);
        let size = if follows == Some(false) && response_time < tolerable {
            // The application has become slower for another reason than its queue.
            onset.unloaded = Some(unloaded.mul_f64(STEP).min(response_time));
            2.0 * self.size.max(self.previous.mean_ahead())
        } else if is_too_slow && follows != Some(false) && self.size > SIZE_MIN {
            self.size / STEP
        } else {
            self.size * STEP
        };
        // A window that is not used must not grow without end.
        self.size = size.min(4.0 * ahead).clamp(SIZE_MIN, SIZE_MAX);

        self.previous = std::mem::take(&mut self.current);
        self.round_after = sent;
    }

    /// `None` if the last two rounds were too much alike to tell.
    fn response_time_follows(&self) -> Option<bool> {
        if self.previous.responses == 0.0 {
            return None;
        }
        let of_ahead = (self.current.mean_ahead() / self.previous.mean_ahead()).ln();
        let of_time = (self.current.mean_seconds() / self.previous.mean_seconds()).ln();
        (of_ahead.abs() > STEP.ln() / 2.0).then_some(of_time / of_ahead >= ELASTICITY_MIN)
    }
}
