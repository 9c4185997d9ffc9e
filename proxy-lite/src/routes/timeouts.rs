//! The timeouts of requests.

use std::time::Duration;

use weft_proto::envoy::route::RouteAction;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};

/// The default timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The default idle timeout of a request: how long it may go on without a byte in either direction.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The timeouts of a request; `None`: unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timeouts {
    /// The timeout from the last byte of the request sent to the last byte of the response.
    pub(crate) response: Option<Duration>,
    /// How long each attempt may take until its response begins.
    pub(crate) attempt: Option<Duration>,
    /// The idle timeout: how long a request may go on without a byte in either direction.
    pub(crate) idle: Option<Duration>,
    /// The limit for the deadline that gRPC clients choose with `grpc-timeout`. 0: no limit; `None`: the route is not one
    /// for gRPC, and their choice has no effect.
    pub(crate) caller_max: Option<Duration>,
}

/// The timeout that has ended an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expired {
    /// The timeout for the whole response.
    Response,
    /// The timeout for the beginning of the response to one attempt.
    Attempt,
    Idle,
    /// The idle timeout, before the whole request has arrived. It does not show that the endpoint is slow.
    Upload,
    /// The timeout of a route for a whole gRPC call.
    Call,
    /// The deadline that a gRPC client has chosen. It does not show that the endpoint is slow.
    Caller,
}

impl Timeouts {
    pub(super) fn read(wire: &RouteAction) -> Result<Self, Fault> {
        if let Some(limits) = &wire.max_stream_duration {
            refuse!(limits, max_stream_duration, grpc_timeout_header_offset);
        }
        let attempt = wire.retry_policy.as_ref().and_then(|policy| policy.per_try_timeout);
        Ok(Self {
            attempt: attempt.map(duration).filter(|limit| !limit.is_zero()),
            response: Some(wire.timeout.map_or(TIMEOUT, duration)).filter(|limit| !limit.is_zero()),
            idle: Some(wire.idle_timeout.map_or(IDLE_TIMEOUT, duration)).filter(|limit| !limit.is_zero()),
            caller_max: wire.max_stream_duration.and_then(|limits| limits.grpc_timeout_header_max).map(duration),
        })
    }

    /// Shortens the timeout of the whole response by a time that has passed outside the current attempt.
    pub(crate) fn spend(&mut self, elapsed: Duration) {
        self.response = self.response.map(|limit| limit.saturating_sub(elapsed));
    }

    /// The timeouts of a copy for a mirror. The copy always ends: no client is there to end a stream.
    pub(crate) fn of_copy(self) -> Self {
        let response = self.response.unwrap_or(TIMEOUT);
        Self { response: Some(response), attempt: None, idle: self.idle.or(Some(response)), ..self }
    }

    /// The time that a gRPC client has chosen for its call with the header `grpc-timeout`, if the route allows as much and
    /// has no shorter timeout.
    pub(crate) fn of_caller(self, callers: Duration) -> Option<Duration> {
        let callers = self.caller_max.map(|most| if most.is_zero() { callers } else { callers.min(most) })?;
        self.response.is_none_or(|limit| callers < limit).then_some(callers)
    }

    /// How long a call of a route for gRPC may take from its beginning: the request of a stream need never end.
    pub(crate) fn of_call(self) -> Option<Duration> {
        self.caller_max.and(self.response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_can_only_shorten_the_timeout() {
        let seconds = |count| Some(Duration::from_secs(count));
        let chosen = |response, caller_max, callers| {
            Timeouts { response, attempt: None, idle: None, caller_max }.of_caller(Duration::from_secs(callers))
        };
        assert_eq!(chosen(seconds(5), seconds(0), 1), seconds(1));
        assert_eq!(chosen(seconds(5), seconds(0), 10), None);
        assert_eq!(chosen(seconds(5), seconds(5), 10), None);
        assert_eq!(chosen(None, seconds(0), 10), seconds(10));
        assert_eq!(chosen(seconds(5), None, 1), None);
    }

    #[test]
    fn a_copy_always_has_a_timeout() {
        let timeouts = |response, idle| Timeouts { response, attempt: None, idle, caller_max: None };
        let short = Some(Duration::from_secs(1));
        let long = Some(Duration::from_secs(60));
        assert_eq!(timeouts(None, None).of_copy(), timeouts(Some(TIMEOUT), Some(TIMEOUT)));
        assert_eq!(timeouts(long, short).of_copy(), timeouts(long, short));
    }
}
