//! The retry policy of a route: after which failures a request is sent again.

use std::time::Duration;

use weft_proto::envoy::extension::previous_hosts::PreviousHostsPredicate;
use weft_proto::envoy::route::retry_policy::{RetryBackOff, RetryHostPredicate, retry_host_predicate};
use weft_proto::envoy::route::{HedgePolicy, RetryPolicy as Wire};

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration, unpack};
use crate::matcher::{HeaderMatcher, RequestAttributes};

/// The default upper bound of the pause before the first retry.
const PAUSE: Duration = Duration::from_millis(25);

#[derive(Clone, Debug)]
pub(crate) struct RetryPolicy {
    conditions: Vec<Condition>,
    status_codes: Vec<u32>,
    /// If there are such conditions, a request is only sent again if one of them holds.
    requests: Vec<HeaderMatcher>,
    /// The maximum number of retries of a request.
    pub(crate) count: u32,
    /// The pause before the first retry is random, up to this duration. The bound doubles with each retry, up to
    /// `pause_max`.
    pub(crate) pause: Duration,
    pub(crate) pause_max: Duration,
    /// A retry goes to another endpoint if there is one.
    pub(crate) avoids_tried: bool,
    /// After the timeout of an attempt, the request is sent again while that attempt goes on. The first response counts.
    pub(crate) hedges: bool,
}

/// A part of `retry_on`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    ServerError,
    GatewayError,
    Reset,
    ResetBeforeRequest,
    ConnectFailure,
    RefusedStream,
    Conflict,
    StatusCodes,
    RateLimited,
    Grpc(u32),
}

/// Envoy ignores other texts.
const CONDITIONS: [(&str, Condition); 14] = [
    ("5xx", Condition::ServerError),
    ("gateway-error", Condition::GatewayError),
    ("reset", Condition::Reset),
    ("reset-before-request", Condition::ResetBeforeRequest),
    ("connect-failure", Condition::ConnectFailure),
    ("refused-stream", Condition::RefusedStream),
    ("retriable-4xx", Condition::Conflict),
    ("retriable-status-codes", Condition::StatusCodes),
    ("envoy-ratelimited", Condition::RateLimited),
    ("cancelled", Condition::Grpc(1)),
    ("deadline-exceeded", Condition::Grpc(4)),
    ("resource-exhausted", Condition::Grpc(8)),
    ("internal", Condition::Grpc(13)),
    ("unavailable", Condition::Grpc(14)),
];

/// Why an attempt to forward a request has failed, as far as a retry policy tells failures apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryReason {
    Response {
        status: u16,
        /// The status of a gRPC call, if the head of the response has it.
        grpc: Option<u32>,
        /// A rate limit of another Envoy has rejected the request (`x-envoy-ratelimited`).
        is_rate_limited: bool,
    },
    /// No connection to the endpoint could be opened.
    Connect,
    /// The endpoint has ended the connection or stream before it responded, or has not responded in time.
    Reset,
    /// The endpoint has not processed the request, and says so.
    Refused,
}

impl RetryPolicy {
    pub(super) fn read(wire: &Wire, hedging: Option<&HedgePolicy>) -> Result<Self, Fault> {
        if let Some(hedging) = hedging {
            refuse!(hedging, initial_requests, additional_request_chance);
        }
        refuse!(wire, retry_priority, per_try_idle_timeout, retry_options_predicates, rate_limited_retry_back_off);
        refuse!(wire, retriable_headers, refresh_cluster_on_retry);
        let known = |text: &str| CONDITIONS.iter().find(|(name, _)| *name == text.trim()).map(|(_, known)| *known);
        let (pause, pause_max) = pauses(wire.retry_back_off.as_ref())?;
        Ok(Self {
            conditions: wire.retry_on.split(',').filter_map(known).collect(),
            status_codes: wire.retriable_status_codes.clone(),
            requests: wire.retriable_request_headers.iter().map(HeaderMatcher::read).collect::<Result<_, _>>()?,
            count: wire.num_retries.map_or(1, |count| count.value),
            pause,
            pause_max,
            avoids_tried: avoids_tried(&wire.retry_host_predicate)?,
            hedges: hedging.is_some_and(|hedging| hedging.hedge_on_per_try_timeout),
        })
    }

    /// Whether the policy only carries the timeout of an attempt, so that no body has to be kept for it.
    pub(super) const fn is_idle(&self) -> bool {
        self.conditions.is_empty() && !self.hedges
    }

    /// Whether the policy applies to a request at all.
    pub(crate) fn applies(&self, request: &dyn RequestAttributes) -> bool {
        self.requests.is_empty() || self.requests.iter().any(|header| header.holds(request))
    }

    /// Whether a request is sent again after this failure.
    pub(crate) fn covers(&self, failure: RetryReason) -> bool {
        self.conditions.iter().any(|condition| match failure {
            RetryReason::Response { is_rate_limited: true, .. } => *condition == Condition::RateLimited,
            RetryReason::Response { status, grpc, .. } => match condition {
                Condition::ServerError => status >= 500,
                Condition::GatewayError => matches!(status, 502..=504),
                Condition::Conflict => status == 409,
                Condition::StatusCodes => self.status_codes.contains(&status.into()),
                Condition::Grpc(code) => grpc == Some(*code),
                Condition::Reset
                | Condition::ResetBeforeRequest
                | Condition::ConnectFailure
                | Condition::RefusedStream
                | Condition::RateLimited => false,
            },
            RetryReason::Connect | RetryReason::Reset | RetryReason::Refused => match condition {
                Condition::ServerError | Condition::GatewayError | Condition::Reset => true,
                Condition::ResetBeforeRequest | Condition::ConnectFailure => failure == RetryReason::Connect,
                Condition::RefusedStream => failure == RetryReason::Refused,
                Condition::Conflict | Condition::StatusCodes | Condition::RateLimited | Condition::Grpc(_) => false,
            },
        })
    }
}

/// The upper bounds of the pause before the first retry, and of all pauses.
fn pauses(wire: Option<&RetryBackOff>) -> Result<(Duration, Duration), Fault> {
    let given =
        |of: fn(&RetryBackOff) -> Option<weft_proto::google::protobuf::Duration>| wire.and_then(of).map(duration);
    let first = given(|wire| wire.base_interval).unwrap_or(PAUSE);
    let most = given(|wire| wire.max_interval).unwrap_or(first * 10);
    if first.is_zero() || most < first {
        Err("the base_interval of retry_back_off has to be above 0, and at most max_interval".to_owned())
    } else {
        Ok((first, most))
    }
}

/// Whether retries avoid the endpoints that were tried before. `host_selection_retry_max_attempts` has no effect: this
/// proxy never selects such an endpoint while there is another one.
fn avoids_tried(wire: &[RetryHostPredicate]) -> Result<bool, Fault> {
    for predicate in wire {
        let Some(retry_host_predicate::ConfigType::TypedConfig(config)) = &predicate.config_type else {
            return Err("a retry_host_predicate has no typed_config".to_owned());
        };
        unpack::<PreviousHostsPredicate>(config)?;
    }
    Ok(!wire.is_empty())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use weft_proto::message;

    /// The expected decisions are those of Envoy 1.40.
    #[test]
    fn failures_are_retried_as_in_envoy() {
        let status = |status| RetryReason::Response { status, grpc: None, is_rate_limited: false };
        let grpc = |code| RetryReason::Response { status: 200, grpc: Some(code), is_rate_limited: false };
        let limited = RetryReason::Response { status: 429, grpc: None, is_rate_limited: true };
        let all = [
            status(200),
            status(404),
            status(409),
            status(500),
            status(503),
            limited,
            grpc(4),
            grpc(14),
            RetryReason::Connect,
            RetryReason::Reset,
            RetryReason::Refused,
        ];
        let broken = [RetryReason::Connect, RetryReason::Reset, RetryReason::Refused];
        for (retry_on, wanted) in [
            ("5xx", [&[status(500), status(503)], broken.as_slice()].concat()),
            ("gateway-error", [&[status(503)], broken.as_slice()].concat()),
            ("reset", broken.to_vec()),
            ("reset-before-request", vec![RetryReason::Connect]),
            ("connect-failure", vec![RetryReason::Connect]),
            ("refused-stream", vec![RetryReason::Refused]),
            ("retriable-4xx", vec![status(409)]),
            ("retriable-status-codes", vec![status(404)]),
            ("envoy-ratelimited", vec![limited]),
            ("unavailable", vec![grpc(14)]),
            ("cancelled, deadline-exceeded", vec![grpc(4)]),
            ("nonsense", vec![]),
            ("", vec![]),
        ] {
            let wire = message!(Wire { retry_on: retry_on.to_owned(), retriable_status_codes: vec![404, 429] });
            let policy = RetryPolicy::read(&wire, None).unwrap();
            let covered: Vec<_> = all.into_iter().filter(|failure| policy.covers(*failure)).collect();
            assert_eq!(covered, wanted, "{retry_on}");
        }
    }

    #[test]
    fn pauses_have_envoys_bounds() {
        let wire =
            |ms: i32| Some(message!(weft_proto::google::protobuf::Duration { seconds: 0, nanos: ms * 1_000_000 }));
        let read =
            |first, most| pauses(Some(&message!(RetryBackOff { base_interval: wire(first), max_interval: most })));
        let ms = Duration::from_millis;
        assert_eq!(pauses(None), Ok((ms(25), ms(250))));
        assert_eq!(read(100, None), Ok((ms(100), ms(1000))));
        assert_eq!(read(100, wire(200)), Ok((ms(100), ms(200))));
        assert!(read(0, None).is_err() && read(100, wire(50)).is_err());
    }
}
