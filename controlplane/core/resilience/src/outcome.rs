//! How an attempt to call an instance ends, and the sum of such outcomes.

use std::ops::AddAssign;
use std::time::Duration;

/// Longer response times count as this one, so that no arithmetic on them overflows.
const TIME_MAX: Duration = Duration::from_hours(24);

/// How one attempt has ended. An attempt that its caller cancels within the usual response time has no outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The application has answered, and has not reported an error of its own.
    Good,
    /// The application may have received the request, and the result is a server error or a reset.
    Failed,
    /// The request has not reached the application, so any other instance may get it.
    Undelivered,
    /// The instance's sidecar has refused the request, because the application is overloaded.
    Shed,
    /// The caller has given up, or a timeout has passed, before the response began.
    Abandoned,
}

impl Outcome {
    /// The outcome of an application's response with this [status](equivalent_status).
    #[must_use]
    pub const fn of_status(status: u16) -> Self {
        if status >= 500 { Self::Failed } else { Self::Good }
    }
}

/// The HTTP status by which a response is judged. A gRPC error has the HTTP status 200, so its own status is translated
/// as in `google.rpc.Code`, which Envoy follows too.
#[must_use]
pub const fn equivalent_status(http_status: u16, grpc_status: Option<u32>) -> u16 {
    match grpc_status {
        None | Some(0) => http_status,
        Some(1) => 499,
        Some(3 | 9 | 11) => 400,
        Some(4) => 504,
        Some(5) => 404,
        Some(6 | 10) => 409,
        Some(7) => 403,
        Some(8) => 429,
        Some(12) => 501,
        Some(14) => 503,
        Some(16) => 401,
        Some(_) => 500,
    }
}

/// The attempts at one instance since the previous tally.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub begun: u32,
    pub good: u32,
    pub failed: u32,
    pub undelivered: u32,
    pub shed: u32,
    pub abandoned: u32,
    /// The attempts whose response has not begun, including older ones.
    pub waiting: u32,
    /// The responses that have begun without an error, and how long they have taken together.
    pub answered: u32,
    pub answer_time: Duration,
    /// The quickest of these responses. `None` if there was none, or if `answer_time` is only an estimate.
    pub quickest: Option<Duration>,
}

impl Tally {
    pub const fn count(&mut self, outcome: Outcome, attempts: u32) {
        let counter = match outcome {
            Outcome::Good => &mut self.good,
            Outcome::Failed => &mut self.failed,
            Outcome::Undelivered => &mut self.undelivered,
            Outcome::Shed => &mut self.shed,
            Outcome::Abandoned => &mut self.abandoned,
        };
        *counter = counter.saturating_add(attempts);
    }

    /// Whether the instance has responded in any way.
    pub(crate) const fn has_response(&self) -> bool {
        (self.answered | self.failed | self.undelivered | self.shed) > 0
    }

    pub(crate) fn mean_time(&self) -> Option<Duration> {
        Some(self.answer_time.checked_div(self.answered)?.min(TIME_MAX))
    }
}

impl AddAssign<&Self> for Tally {
    fn add_assign(&mut self, other: &Self) {
        for (sum, more) in [
            (&mut self.begun, other.begun),
            (&mut self.good, other.good),
            (&mut self.failed, other.failed),
            (&mut self.undelivered, other.undelivered),
            (&mut self.shed, other.shed),
            (&mut self.abandoned, other.abandoned),
            (&mut self.waiting, other.waiting),
            (&mut self.answered, other.answered),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.answer_time = self.answer_time.saturating_add(other.answer_time);
        self.quickest = self.quickest.into_iter().chain(other.quickest).min();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_grpc_errors_of_the_server_count_against_an_instance() {
        let has_failed = |code: &u32| Outcome::of_status(equivalent_status(200, Some(*code))) == Outcome::Failed;
        assert_eq!((0..=17).filter(has_failed).collect::<Vec<_>>(), [2, 4, 12, 13, 14, 15, 17]);
    }
}
