//! The health checks of this proxy: regular requests to each endpoint.

use std::ops::Range;
use std::time::Duration;

use weft_proto::envoy::core::HealthCheck as Wire;
use weft_proto::envoy::core::health_check::HealthChecker;

use crate::decode::refuse::refuse;
use crate::decode::{Fault, nonzero_duration};

#[derive(Clone, Debug)]
pub(crate) struct HealthCheck {
    pub(crate) request: HealthRequest,
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
    /// The number of failed checks in a row after which an endpoint is unhealthy.
    pub(crate) failures: u32,
}

/// What a health check sends.
#[derive(Clone, Debug)]
pub(crate) enum HealthRequest {
    /// An HTTP request for this path and host, which must be answered with one of these statuses.
    Http { host: String, path: String, statuses: Vec<Range<i64>> },
    /// A question to gRPC's health service.
    Grpc { authority: String, service: String },
    /// Nothing: the endpoint must accept the connection.
    Connect,
}

impl HealthCheck {
    /// Reads the health checks of a cluster, of which there may be one.
    pub(super) fn read(wire: &[Wire]) -> Result<Option<Self>, Fault> {
        let wire = match wire {
            [] => return Ok(None),
            [only] => only,
            _ => return Err("a cluster can have one health check".to_owned()),
        };
        refuse!(wire, alt_port, transport_socket_match_criteria);

        let request = match &wire.health_checker {
            Some(HealthChecker::HttpHealthCheck(http)) => {
                refuse!(http, send, receive, request_headers_to_add);
                let mut statuses: Vec<_> = http.expected_statuses.iter().map(|range| range.start..range.end).collect();
                if statuses.is_empty() {
                    statuses.push(200..201);
                }
                HealthRequest::Http { host: http.host.clone(), path: http.path.clone(), statuses }
            }
            Some(HealthChecker::GrpcHealthCheck(grpc)) => {
                HealthRequest::Grpc { authority: grpc.authority.clone(), service: grpc.service_name.clone() }
            }
            Some(HealthChecker::TcpHealthCheck(tcp)) => {
                refuse!(tcp, send, receive);
                HealthRequest::Connect
            }
            Some(_) | None => {
                return Err("health checks can only be HTTP, gRPC or TCP".to_owned());
            }
        };

        Ok(Some(Self {
            request,
            interval: wire.interval.and_then(nonzero_duration).ok_or("a health check needs an interval")?,
            timeout: wire.timeout.and_then(nonzero_duration).ok_or("a health check needs a timeout")?,
            failures: wire.unhealthy_threshold.map_or(1, |failures| failures.value),
        }))
    }
}
