//! The time limits of an ADS stream, and the status with which the stream ends when one has passed.

use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

/// The next time limits of an ADS stream; `None`: the limit does not apply now.
pub(super) struct Deadlines {
    pub(super) age: Option<Instant>,
    pub(super) send: Option<Instant>,
    pub(super) ack: Option<Instant>,
}

/// The time limit of an ADS stream that has passed.
#[derive(Clone, Copy)]
pub(super) enum Expired {
    Age,
    Send,
    Ack,
}

impl Deadlines {
    pub(super) fn next(&self) -> Instant {
        let all = [self.age, self.send, self.ack].into_iter().flatten();
        let far = Instant::now() + Duration::from_secs(3600);
        all.min().unwrap_or(far)
    }

    pub(super) fn expired(&self, now: Instant) -> Option<Expired> {
        let is_past = |deadline: Option<Instant>| deadline.is_some_and(|at| at <= now);
        if is_past(self.send) {
            Some(Expired::Send)
        } else if is_past(self.ack) {
            Some(Expired::Ack)
        } else {
            is_past(self.age).then_some(Expired::Age)
        }
    }
}

impl Expired {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Expired::Age => "the stream reached its maximum age",
            Expired::Send => "the client did not read a response in time",
            Expired::Ack => "the client did not send an ACK or NACK for a response in time",
        }
    }

    /// Reaching the maximum age of an ADS stream is not an error: the stream ends with OK, and the client reconnects.
    pub(super) fn status(self) -> Option<Status> {
        match self {
            Expired::Age => None,
            Expired::Send | Expired::Ack => Some(Status::deadline_exceeded(self.reason())),
        }
    }
}
