//! The rate limit that all instances of a service share, with the semantics of Envoy's filter `ratelimit`. The control plane
//! is the rate limit service.

use std::time::Duration;

use weft_proto::envoy::filter::http::ratelimit::RateLimit;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, duration};

/// The default timeout of Envoy.
const TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct SharedLimit {
    /// The name of the limit.
    pub(crate) domain: String,
    /// How long the control plane may take. After this time, the request is allowed.
    pub(crate) timeout: Duration,
}

impl SharedLimit {
    pub(crate) fn read(wire: &RateLimit) -> Result<Self, Fault> {
        refuse!(wire, stage, request_type, failure_mode_deny, rate_limited_as_resource_exhausted);
        refuse!(wire, enable_x_ratelimit_headers, disable_x_envoy_ratelimited_header, rate_limited_status);
        refuse!(wire, response_headers_to_add, status_on_error, filter_enabled, filter_enforced);
        refuse!(wire, failure_mode_deny_percent);
        Ok(Self { domain: wire.domain.clone(), timeout: wire.timeout.map_or(TIMEOUT, duration) })
    }
}
