//! The health checks of a proxy, besides those of the agents.

use serde_json::Value;

use crate::Notice;
use crate::opaque::Opaque;

const INTERVAL_MS: u64 = 5000;
const TIMEOUT_MS: u64 = 1000;
const FAILURES: u32 = 3;

/// Regular requests of a proxy to each endpoint of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HealthCheck {
    pub request: HealthRequest,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    /// The number of failed checks in a row after which an endpoint is unhealthy.
    pub failures: u32,
}

/// What a health check sends.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HealthRequest {
    /// An HTTP request for this path, which must be answered with the status 200.
    Http(String),
    /// A question about this service to gRPC's health service; empty: about the whole server.
    Grpc(String),
    /// Nothing: the endpoint must accept the connection.
    Connect,
}

impl HealthCheck {
    pub(super) fn read(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Option<Self> {
        let check = config.section("active_health_check");
        let text = |key| check.find(key).and_then(Value::as_str);
        let request = if let Some(path) = text("http").filter(|path| !path.is_empty()) {
            HealthRequest::Http(path.to_owned())
        } else if let Some(service) = text("grpc") {
            HealthRequest::Grpc(service.to_owned())
        } else if check.find("tcp").and_then(Value::as_bool) == Some(true) {
            HealthRequest::Connect
        } else {
            return None;
        };

        let mut duration_or = |key, default| check.duration_ms(key, notices).filter(|ms| *ms > 0).unwrap_or(default);
        let interval_ms = duration_or("interval", INTERVAL_MS);
        let timeout_ms = duration_or("timeout", TIMEOUT_MS);
        Some(Self { request, interval_ms, timeout_ms, failures: FAILURES })
    }
}
