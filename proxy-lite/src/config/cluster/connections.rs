//! How long a cluster keeps its connections to endpoints.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;
use weft_proto::PINGS_METADATA;
use weft_proto::envoy::cluster::Cluster as Wire;
use weft_proto::envoy::extension::upstream_http::HttpProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::UpstreamProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::explicit_http_config::ProtocolConfig;
use weft_proto::google::protobuf::value::Kind;

use crate::clock;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, duration, nonzero_duration};

/// How long a connection without requests is kept by default. Envoy keeps it for an hour.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// How long a called Envoy may still accept connections with its TCP listener after the cluster has changed to HTTP. It closes
/// them a second after its own change, so in this time only connections younger than [`CHANGE_AGE_MAX`] get requests.
const CHANGE: Duration = Duration::from_secs(10);
const CHANGE_AGE_MAX: Duration = Duration::from_millis(300);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionSettings {
    /// The end of the [`CHANGE`] of the protocol.
    pub(super) changes_until: OnceLock<Instant>,
    /// How long a connection without requests is kept; `None`: unlimited.
    pub(crate) idle_max: Option<Duration>,
    /// How long after its beginning a connection gets new requests; `None`: unlimited.
    pub(super) age_max: Option<Duration>,
    /// The maximum number of requests on a connection; `None`: unlimited.
    pub(crate) requests_max: Option<u32>,
    /// `None`: the settings of all TCP connections apply.
    pub(crate) keepalive: Option<Keepalive>,
    pub(crate) pings: Option<Pings>,
}

/// Keep-alive pings on HTTP/2 connections. A connection on which nothing arrives within `timeout` after a ping is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pings {
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
}

/// TCP keep-alive; `None`: the default of the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keepalive {
    pub(crate) time: Option<Duration>,
    pub(crate) interval: Option<Duration>,
    pub(crate) probes: Option<u32>,
}

impl ConnectionSettings {
    /// Reads how long a cluster's connections are kept and reused, and how dead ones are detected.
    pub(super) fn read(wire: &Wire, http: Option<&HttpProtocolOptions>) -> Result<Self, Fault> {
        if let Some(http) = http {
            only!(http, reads [common_http_protocol_options, upstream_protocol_options]);
        }
        let common = http.and_then(|http| http.common_http_protocol_options).unwrap_or_default();
        only!(common, reads [idle_timeout, max_connection_duration, max_requests_per_connection]);

        let options = wire.upstream_connection_options.unwrap_or_default();
        refuse!(options, set_local_interface_name_on_upstream_connections);
        let keepalive = options.tcp_keepalive.map(|wire| {
            let seconds = |value: weft_proto::google::protobuf::UInt32Value| Duration::from_secs(value.value.into());
            Keepalive {
                time: wire.keepalive_time.map(seconds),
                interval: wire.keepalive_interval.map(seconds),
                probes: wire.keepalive_probes.map(|probes| probes.value),
            }
        });

        // The HTTP/2 options take precedence over the metadata. Here and in the limits, zero turns a setting off.
        let pings = http.and_then(Pings::of_options).or_else(|| Pings::of_metadata(wire));
        let pings = pings.filter(|pings| !pings.interval.is_zero() && !pings.timeout.is_zero());

        Ok(Self {
            idle_max: common.idle_timeout.map_or(Some(IDLE_MAX), nonzero_duration),
            age_max: common.max_connection_duration.map(duration),
            requests_max: common.max_requests_per_connection.map(|limit| limit.value).filter(|limit| *limit > 0),
            keepalive,
            changes_until: OnceLock::new(),
            pings,
        })
    }

    /// Starts the [`CHANGE`] period if the cluster `has_become_http`, or continues that of the `previous` settings.
    pub(crate) fn follow(&self, previous: &Self, has_become_http: bool) {
        let end = if has_become_http { Some(Instant::now() + CHANGE) } else { previous.changes_until.get().copied() };
        if let Some(end) = end {
            self.changes_until.get_or_init(|| end);
        }
    }

    /// Whether a connection from the time `begun` gets no further request.
    pub(crate) fn is_too_old(&self, begun: Instant) -> bool {
        let is_older_than = |limit| clock::now() - begun >= limit;
        let is_from_change = self.changes_until.get().is_some_and(|end| begun < *end);
        self.age_max.is_some_and(is_older_than) || (is_from_change && is_older_than(CHANGE_AGE_MAX))
    }
}

impl Pings {
    fn of_options(http: &HttpProtocolOptions) -> Option<Self> {
        let Some(UpstreamProtocolOptions::ExplicitHttpConfig(explicit)) = &http.upstream_protocol_options else {
            return None;
        };
        let Some(ProtocolConfig::Http2ProtocolOptions(options)) = &explicit.protocol_config else { return None };
        let wire = options.connection_keepalive.as_ref()?;
        Some(Self { interval: duration(wire.interval?), timeout: duration(wire.timeout?) })
    }

    /// The pings of an HTTP/1.1 or TCP cluster, for endpoints with which this proxy negotiates HTTP/2.
    fn of_metadata(wire: &Wire) -> Option<Self> {
        let fields = &wire.metadata.as_ref()?.filter_metadata.get(PINGS_METADATA)?.fields;
        let time = |name: &str| {
            let Some(Kind::NumberValue(ms)) = fields.get(name)?.kind else { return None };
            Some(Duration::from_millis((ms as u32).into()))
        };
        Some(Self { interval: time("interval_ms")?, timeout: time("timeout_ms")? })
    }
}
