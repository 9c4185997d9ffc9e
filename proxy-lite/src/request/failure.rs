//! The ways in which a request fails, and what follows from each: whose fault it is, whether a retry policy may send the
//! request again, the local reply, the access log's flag, and the cluster's statistic. Redirects, direct responses and
//! injected faults are no failures: their route defines the reply.

use weft_resilience::Outcome;
use weft_resilience::wire::{SHED_DETAILS, SHED_HEADER, SHED_TEXT, UNDELIVERED_HEADER};

use super::reply::LocalReply;
use crate::access_log::Flags;
use crate::http1::ParseError;
use crate::routes::{Expired, RetryReason};
use crate::stats::{ClusterStats, UpstreamEvent};
use crate::upstream::PooledConn;

/// The gRPC status of a call that has taken too long. Clients repeat calls with the status for 504, `UNAVAILABLE`.
const DEADLINE_EXCEEDED: u32 = 4;

/// Why a request does not get the whole response of an endpoint, in the order of the phases.
pub(super) enum Failure {
    InvalidRequest(ParseError),
    HeadTooLarge,
    HeadTimedOut,
    InvalidJwt(u16, &'static str),
    /// The RBAC rules deny the request.
    Denied,
    /// This proxy has rejected the settings of one of the listener's filters.
    RejectedFilter,
    LocalRateLimit,
    NoRoute,
    UpgradeRefused,
    /// The body of the request exceeds the limit of its route.
    BodyTooLarge,
    NoCluster,
    UnknownCluster,
    /// An authorization service denies the request with this reply.
    Unauthorized(Box<LocalReply>),
    /// An authorization service has not decided. Its filter sets this status.
    AuthorizerFailed(u16),
    SharedRateLimit,
    /// The application is overloaded, and the caller would give up before its response.
    Shed,
    NoHealthyEndpoint,
    /// A circuit breaker allows no more requests.
    Overflow,
    ConnectFailed,
    ConnectTimedOut,
    /// The endpoint has ended the connection or stream before it responded.
    Reset,
    /// The endpoint has not processed the request, and says so.
    Refused,
    InvalidResponse,
    /// The response is too long to be held back for a gRPC client that speaks HTTP/1.1.
    ResponseTooLarge,
    /// A timeout has passed while an endpoint had the request.
    EndpointTimedOut(Expired),
    /// A timeout has passed while no endpoint had the request, or the deadline that a gRPC client has chosen.
    TimedOut(Expired),
    /// The response has ended early, after the client has received a part of it. `is_framed`: the client sees that
    /// without a reset.
    Truncated {
        is_framed: bool,
        /// The timeout that has ended the response. As in Envoy, it does not count against the endpoint: the client may
        /// have chosen it, or may read slowly.
        expired: Option<Expired>,
    },
    /// The client is gone, or has sent an invalid body.
    ClientGone,
}

/// Whose fault a failure is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Client,
    /// Outlier detection counts the failure against the endpoint.
    Endpoint,
    /// The configuration or a limit of this proxy, or a service that the proxy asks.
    Proxy,
}

/// What follows from a failure.
struct Effects<'a> {
    origin: Origin,
    status: u16,
    text: &'a str,
    /// The lines of further headers of the reply.
    headers: &'a [u8],
    grpc_status: Option<u32>,
    flags: Flags,
    details: &'static str,
    retry: Option<RetryReason>,
    event: Option<UpstreamEvent>,
}

/// Envoy's reply when an endpoint gives no response. People search for this text.
macro_rules! disconnected {
    ($origin:expr, $flags:expr, $text:literal, $details:literal) => {
        Effects::new(
            $origin,
            503,
            concat!("upstream connect error or disconnect/reset before headers. reset reason: ", $text),
        )
        .logged($flags, concat!("upstream_reset_before_response_started{", $details, "}"))
    };
}

impl Failure {
    /// The table of failures: for each one, who is at fault, the status and text of the local reply, how it is logged
    /// and counted, and whether a retry policy can apply.
    fn effects(&self) -> Effects<'_> {
        use Origin::{Client, Endpoint, Proxy};

        let new = Effects::new;
        let invalid = |status, text| Effects { flags: Flags::DOWNSTREAM_PROTOCOL_ERROR, ..new(Client, status, text) };
        let reset = |reason| {
            let flags = Flags::UPSTREAM_CONNECTION_TERMINATION;
            let effects = disconnected!(Endpoint, flags, "connection termination", "connection_termination");
            Effects { retry: Some(reason), event: Some(UpstreamEvent::Reset), ..effects }
        };

        match self {
            // Reading the request.
            Self::InvalidRequest(wrong) => invalid(400, wrong),
            Self::HeadTooLarge => invalid(431, "the head of the request is too large"),
            Self::HeadTimedOut => invalid(408, "the request has timed out"),

            // The listener's filters.
            Self::InvalidJwt(status, text) => Effects {
                headers: b"www-authenticate: Bearer error=\"invalid_token\"\r\n",
                ..new(Client, *status, text).logged(Flags::NONE, "jwt_authn_access_denied")
            },
            Self::Denied => {
                new(Client, 403, "RBAC: access denied").logged(Flags::NONE, "rbac_access_denied_matched_policy[none]")
            }
            Self::RejectedFilter => new(Proxy, 503, "the proxy has rejected the settings of a filter")
                .logged(Flags::NONE, "missing_filter_config"),
            Self::LocalRateLimit => {
                new(Client, 429, "local_rate_limited").logged(Flags::RATE_LIMITED, "local_rate_limited")
            }

            // Routing.
            Self::NoRoute => {
                new(Client, 404, "no route matches the request").logged(Flags::NO_ROUTE_FOUND, "route_not_found")
            }
            Self::UpgradeRefused => new(Client, 403, "").logged(Flags::NONE, "upgrade_failed"),
            Self::BodyTooLarge => new(Client, 413, "the body of the request is too large")
                .logged(Flags::NONE, "request_payload_too_large"),
            Self::NoCluster => new(Proxy, 503, "the route has no cluster"),
            Self::UnknownCluster => new(Proxy, 503, "the cluster of the route is unknown")
                .logged(Flags::NO_CLUSTER_FOUND, "cluster_not_found"),

            // The external services that the proxy asks.
            Self::Unauthorized(reply) => Effects {
                headers: &reply.headers,
                ..new(Client, reply.status, &reply.text)
                    .logged(Flags::UNAUTHORIZED_EXTERNAL_SERVICE, "ext_authz_denied")
            },
            Self::AuthorizerFailed(status) => {
                new(Proxy, *status, "").logged(Flags::UNAUTHORIZED_EXTERNAL_SERVICE, "ext_authz_error")
            }
            Self::SharedRateLimit => Effects {
                headers: b"x-envoy-ratelimited: true\r\nretry-after: 1\r\n",
                ..new(Client, 429, "").logged(Flags::RATE_LIMITED, "request_rate_limited")
            },

            // Connecting to an endpoint.
            Self::Shed => new(Proxy, 503, SHED_TEXT).logged(Flags::UPSTREAM_OVERFLOW, SHED_DETAILS),
            Self::NoHealthyEndpoint => {
                new(Proxy, 503, "no healthy upstream").logged(Flags::NO_HEALTHY_UPSTREAM, "no_healthy_upstream")
            }
            Self::Overflow => disconnected!(Proxy, Flags::UPSTREAM_OVERFLOW, "overflow", "overflow"),
            Self::ConnectFailed => {
                let flags = Flags::UPSTREAM_CONNECTION_FAILURE;
                let effects = disconnected!(Endpoint, flags, "remote connection failure", "remote_connection_failure");
                Effects { retry: Some(RetryReason::Connect), ..effects }
            }
            Self::ConnectTimedOut => {
                let flags = Flags::UPSTREAM_CONNECTION_FAILURE;
                let effects = disconnected!(Endpoint, flags, "connection timeout", "connection_timeout");
                Effects { retry: Some(RetryReason::Connect), ..effects }
            }

            // The exchange with the endpoint.
            Self::Reset => reset(RetryReason::Reset),
            Self::Refused => reset(RetryReason::Refused),
            Self::InvalidResponse => Effects {
                event: Some(UpstreamEvent::ProtocolError),
                retry: Some(RetryReason::Reset),
                ..new(Endpoint, 502, "upstream connect error: invalid response")
                    .logged(Flags::UPSTREAM_PROTOCOL_ERROR, "upstream_reset_before_response_started{protocol_error}")
            },
            Self::ResponseTooLarge => {
                new(Proxy, 502, "the response is too long for a gRPC client that speaks HTTP/1.1")
                    .logged(Flags::NONE, "response_payload_too_large")
            }
            Self::EndpointTimedOut(expired) => Effects {
                retry: (*expired == Expired::Attempt).then_some(RetryReason::Reset),
                event: Some(UpstreamEvent::Timeout),
                ..Effects::timed_out(Endpoint, *expired)
            },
            Self::TimedOut(expired @ (Expired::Caller | Expired::Upload)) => Effects::timed_out(Client, *expired),
            Self::TimedOut(expired) => Effects::timed_out(Proxy, *expired),

            // It is too late for a reply, so the status and text are not used.
            Self::Truncated { expired: Some(expired), .. } => Effects::timed_out(Proxy, *expired),
            Self::Truncated { expired: None, .. } => Effects {
                flags: Flags::UPSTREAM_REMOTE_RESET,
                event: Some(UpstreamEvent::Reset),
                ..new(Endpoint, 0, "")
            },
            Self::ClientGone => Effects { flags: Flags::DOWNSTREAM_CONNECTION_TERMINATION, ..new(Client, 0, "") },
        }
    }

    /// Whether the client can still get a reply or the response to another attempt. Otherwise its connection is ended.
    pub(super) const fn has_reply(&self) -> bool {
        !matches!(self, Self::Truncated { .. } | Self::ClientGone)
    }

    /// The local reply, for a failure that [has one](Self::has_reply).
    pub(super) fn reply(&self) -> LocalReply {
        let Effects { status, text, headers, grpc_status, flags, details, .. } = self.effects();
        LocalReply { headers: headers.to_vec(), grpc_status, flags, details, ..LocalReply::new(status, text) }
    }

    pub(super) fn flags(&self) -> Flags {
        self.effects().flags
    }

    /// What the retry policy of the route decides about; `None`: no policy sends the request again.
    pub(super) fn retry_reason(&self) -> Option<RetryReason> {
        self.effects().retry
    }

    /// Counts the failure of an exchange for the cluster, and for its endpoint. The connection pools count the
    /// failures to connect.
    pub(super) fn count(&self, stats: &ClusterStats, pooled: &PooledConn) {
        let Effects { origin, event, .. } = self.effects();
        if let Some(event) = event {
            stats.happened(event);
        }

        if origin != Origin::Endpoint {
            return;
        }
        pooled.attempt().end(if matches!(self, Self::EndpointTimedOut(_)) {
            Outcome::Abandoned
        } else if self.is_undelivered() {
            Outcome::Undelivered
        } else {
            Outcome::Failed
        });
    }

    /// Whether the request has certainly not reached the endpoint's application.
    pub(super) const fn is_undelivered(&self) -> bool {
        matches!(self, Self::ConnectFailed | Self::ConnectTimedOut | Self::Refused)
    }

    /// The header with which a called sidecar tells its caller about this failure.
    pub(super) const fn mark(&self) -> Option<&'static str> {
        if self.is_undelivered() {
            Some(UNDELIVERED_HEADER)
        } else if matches!(self, Self::Shed) {
            Some(SHED_HEADER)
        } else {
            None
        }
    }
}

impl<'a> Effects<'a> {
    const fn new(origin: Origin, status: u16, text: &'a str) -> Self {
        let flags = Flags::NONE;
        let details = "direct_response";
        Self { origin, status, text, headers: b"", grpc_status: None, flags, details, retry: None, event: None }
    }

    const fn logged(self, flags: Flags, details: &'static str) -> Self {
        Self { flags, details, ..self }
    }

    fn timed_out(origin: Origin, expired: Expired) -> Self {
        let (text, flags, details) = match expired {
            Expired::Response => ("upstream request timeout", Flags::UPSTREAM_REQUEST_TIMEOUT, "response_timeout"),
            Expired::Attempt => {
                ("upstream request timeout", Flags::UPSTREAM_REQUEST_TIMEOUT, "upstream_per_try_timeout")
            }
            Expired::Idle | Expired::Upload => ("stream timeout", Flags::STREAM_IDLE_TIMEOUT, "stream_idle_timeout"),
            Expired::Call | Expired::Caller => {
                ("downstream duration timeout", Flags::DURATION_TIMEOUT, "max_duration_timeout")
            }
        };
        let grpc_status = matches!(expired, Expired::Call | Expired::Caller).then_some(DEADLINE_EXCEEDED);
        Self {
            grpc_status,
            ..Self::new(origin, if expired == Expired::Upload { 408 } else { 504 }, text).logged(flags, details)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_only_counts_against_an_endpoint_that_had_the_request() {
        let timeout = Some(UpstreamEvent::Timeout);
        for (failure, wanted) in [
            (Failure::EndpointTimedOut(Expired::Attempt), (Origin::Endpoint, Some(RetryReason::Reset), timeout)),
            (Failure::EndpointTimedOut(Expired::Response), (Origin::Endpoint, None, timeout)),
            (Failure::TimedOut(Expired::Response), (Origin::Proxy, None, None)),
            (Failure::TimedOut(Expired::Caller), (Origin::Client, None, None)),
            (Failure::Truncated { is_framed: true, expired: Some(Expired::Caller) }, (Origin::Proxy, None, None)),
        ] {
            let Effects { origin, retry, event, status, .. } = failure.effects();
            assert_eq!(((origin, retry, event), status), (wanted, 504));
        }
    }

    #[test]
    fn a_reset_has_envoys_text_and_details() {
        let LocalReply { text, details, .. } = Failure::Reset.reply();
        assert_eq!(
            text,
            "upstream connect error or disconnect/reset before headers. reset reason: connection termination"
        );
        assert_eq!(details, "upstream_reset_before_response_started{connection_termination}");
    }
}
