//! `UpstreamConfig` of `service-defaults`: settings for the upstreams of a service.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::shared::{is_default, validate_percent};
use crate::catalog::MeshGateway;
use crate::faults::Faults;
use crate::time::GoDuration;

/// The shortest interval and timeout of a health check by proxies.
const HEALTH_CHECK_MIN: Duration = Duration::from_millis(100);

/// `UpstreamConfig`: defaults for all upstreams of a service, and overrides for single ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamConfig {
    /// The settings for single upstreams, which take precedence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<UpstreamDefaults>,
    /// The settings for all upstreams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defaults: Option<UpstreamDefaults>,
}

/// The settings for one upstream of a service, or for all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UpstreamDefaults {
    /// The upstream service; only in an override.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The cluster peer of the upstream; empty: this cluster and its federation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// `tcp`, `http`, `http2` or `grpc`; by default the upstream's own.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("examples" = ["tcp", "http", "http2", "grpc"])))]
    pub protocol: String,
    /// The timeout for connecting to the upstream, in milliseconds. 0 means 5000.
    #[serde(skip_serializing_if = "is_default")]
    pub connect_timeout_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passive_health_check: Option<PassiveHealthCheck>,
    /// How the sidecars of the caller check the instances. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub active_health_check: Option<Box<ActiveHealthCheck>>,
    /// How many requests may be retried at the same time. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_budget: Option<RetryBudget>,
    /// How long connections are kept. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool: Option<Box<ConnectionPool>>,
    pub mesh_gateway: MeshGateway,
    /// `exact_balance` spreads outgoing connections evenly over the proxy's threads.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["", "exact_balance"])))]
    pub balance_outbound_connections: String,
    /// An Envoy listener that replaces the generated one.
    #[serde(rename = "EnvoyListenerJSON", skip_serializing_if = "String::is_empty")]
    pub envoy_listener_json: String,
    /// An Envoy cluster that replaces the generated one.
    #[serde(rename = "EnvoyClusterJSON", skip_serializing_if = "String::is_empty")]
    pub envoy_cluster_json: String,
}

/// `Limits`: Envoy's circuit breaker thresholds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "UpstreamLimits"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Limits {
    /// The largest number of connections from one proxy to the service; by default unlimited.
    pub max_connections: Option<u32>,
    /// The largest number of requests that wait for a connection; by default 1024.
    pub max_pending_requests: Option<u32>,
    /// The largest number of requests in flight; by default unlimited.
    pub max_concurrent_requests: Option<u32>,
}

/// `ActiveHealthCheck`: regular requests to each instance. One of `http`, `grpc` and `tcp` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ActiveHealthCheck {
    /// The path that answers with the status 200 while the instance is healthy.
    #[serde(rename = "HTTP", skip_serializing_if = "String::is_empty")]
    pub http: String,
    /// The service for which gRPC's health service reports `SERVING`; empty: the server as a whole.
    #[serde(rename = "GRPC", skip_serializing_if = "Option::is_none")]
    pub grpc: Option<String>,
    /// Whether it is enough that the instance accepts a connection.
    #[serde(rename = "TCP", skip_serializing_if = "is_default")]
    pub tcp: bool,
    /// The time between two probes; by default 5s.
    #[serde(skip_serializing_if = "is_default")]
    pub interval: GoDuration,
    /// How long a probe may take; by default 1s.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: GoDuration,
}

/// `RetryBudget`: the share of the active requests that may be retries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RetryBudget {
    /// `None`: 20.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<f64>,
    /// The number of retries at the same time that are always allowed; `None`: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_concurrency: Option<u32>,
}

/// `Pool`: the limits of a connection to an instance. 0 means the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectionPool {
    /// How long a connection without requests is kept; by default 1h in Envoy and 60s in the built-in proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub idle_timeout: GoDuration,
    /// How long after its beginning a connection gets new requests; by default unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_age: GoDuration,
    /// The number of requests after which a connection is closed; by default unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_requests: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keepalive: Option<Keepalive>,
}

/// The limits of Linux. With larger values, no connection could be opened.
pub const KEEPALIVE_SECONDS_MAX: u64 = 32_767;
pub const KEEPALIVE_PROBES_MAX: u32 = 127;

/// `Keepalive`: the probes of TCP that find dead connections. 0 means the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Keepalive {
    /// How long a connection is idle before the first probe; by default 60s.
    #[serde(skip_serializing_if = "is_default")]
    pub time: GoDuration,
    /// The time between two probes; by default 10s.
    #[serde(skip_serializing_if = "is_default")]
    pub interval: GoDuration,
    /// The number of unanswered probes after which the connection is closed; by default 3.
    #[serde(skip_serializing_if = "is_default")]
    pub probes: u32,
}

/// `PassiveHealthCheck`: Envoy's outlier detection. The fields from `gateway_failures` on are not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PassiveHealthCheck {
    /// The time between two sweeps that eject instances and take them back; by default 10s.
    pub interval: GoDuration,
    /// The number of consecutive failures after which an instance is ejected; by default 5.
    pub max_failures: u32,
    /// The probability of that ejection, in percent.
    #[serde(rename = "EnforcingConsecutive5xx")]
    pub enforcing_consecutive_5xx: Option<u32>,
    /// The largest share of the instances that may be ejected.
    pub max_ejection_percent: Option<u32>,
    /// The time of a first ejection. Repeated ones last longer.
    pub base_ejection_time: Option<GoDuration>,
    /// The number of consecutive responses with the status 502, 503 or 504, or without a response, that lead to an ejection;
    /// by default off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway_failures: Option<u32>,
    /// The percentage of failed requests in an interval that leads to an ejection; by default off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_percent: Option<u32>,
    /// The longest ejection; by default 5m.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ejection_time: Option<GoDuration>,
}

impl UpstreamConfig {
    /// Converts the protocols of the upstreams to lower case.
    pub(super) fn normalize(&mut self) {
        for upstream in self.overrides.iter_mut().chain(&mut self.defaults) {
            upstream.protocol.make_ascii_lowercase();
        }
    }

    pub(super) fn has_additions(&self) -> bool {
        self.overrides.iter().chain(&self.defaults).any(UpstreamDefaults::has_additions)
    }

    pub(super) fn has_health_checks(&self) -> bool {
        self.overrides.iter().chain(&self.defaults).any(|upstream| upstream.active_health_check.is_some())
    }

    /// Checks the settings for upstreams, and adds their errors to `faults`, with paths that begin with
    /// `UpstreamConfig`.
    pub(super) fn validate(&self, faults: &mut Faults) {
        let mut named = BTreeSet::new();
        for (position, upstream) in self.overrides.iter().enumerate() {
            let path = format!("UpstreamConfig.Overrides[{position}]");
            if upstream.name.is_empty() {
                faults.add(format!("{path}.Name"), "is required");
            }
            if !named.insert((&upstream.name, &upstream.peer)) {
                faults.add(&path, format!("defines {:?} more than once", upstream.name));
            }
            upstream.validate(&path, faults);
        }
        if let Some(defaults) = &self.defaults {
            for (field, value) in [("Name", &defaults.name), ("Peer", &defaults.peer)] {
                if !value.is_empty() {
                    faults.add(format!("UpstreamConfig.Defaults.{field}"), "must be empty");
                }
            }
            defaults.validate("UpstreamConfig.Defaults", faults);
        }
    }
}

impl UpstreamDefaults {
    fn has_additions(&self) -> bool {
        let check = self.passive_health_check.as_ref();
        self.retry_budget.is_some()
            || self.pool.is_some()
            || check.is_some_and(|check| {
                check.gateway_failures.is_some() || check.failure_percent.is_some() || check.max_ejection_time.is_some()
            })
    }

    fn validate(&self, path: &str, faults: &mut Faults) {
        if !matches!(self.balance_outbound_connections.as_str(), "" | "exact_balance") {
            faults.add(
                format!("{path}.BalanceOutboundConnections"),
                format!("invalid value {:?}, only \"exact_balance\" is supported", self.balance_outbound_connections),
            );
        }

        if let Some(check) = &self.passive_health_check {
            check.validate(path, faults);
        }
        if let Some(check) = &self.active_health_check {
            check.validate(path, faults);
        }
        if let Some(keepalive) = self.pool.as_ref().and_then(|pool| pool.keepalive.as_ref()) {
            keepalive.validate(path, faults);
        }
        if let Some(budget) = &self.retry_budget {
            validate_percent(&format!("{path}.RetryBudget.Percent"), budget.percent, faults);
        }
    }
}

impl PassiveHealthCheck {
    fn validate(&self, path: &str, faults: &mut Faults) {
        for (field, percent) in [
            ("EnforcingConsecutive5xx", self.enforcing_consecutive_5xx),
            ("MaxEjectionPercent", self.max_ejection_percent),
            ("FailurePercent", self.failure_percent),
        ] {
            if percent.is_some_and(|percent| percent > 100) {
                faults.add(format!("{path}.PassiveHealthCheck.{field}"), "must be between 0 and 100");
            }
        }

        let base = self.base_ejection_time.filter(|base| !base.is_zero()).unwrap_or(GoDuration::from_secs(30));
        if self.max_ejection_time.is_some_and(|max| !max.is_zero() && max.0 < base.0) {
            let field = format!("{path}.PassiveHealthCheck.MaxEjectionTime");
            faults.add(field, "cannot be below BaseEjectionTime, which is 30s by default");
        }
    }
}

impl ActiveHealthCheck {
    fn validate(&self, path: &str, faults: &mut Faults) {
        let path = format!("{path}.ActiveHealthCheck");
        let kinds = [!self.http.is_empty(), self.grpc.is_some(), self.tcp];
        if kinds.into_iter().filter(|is_set| *is_set).count() != 1 {
            faults.add(&path, "needs exactly one of HTTP, GRPC and TCP");
        }

        for (field, time) in [("Interval", self.interval), ("Timeout", self.timeout)] {
            if !time.is_zero() && time.0 < HEALTH_CHECK_MIN {
                faults.add(format!("{path}.{field}"), "cannot be below 100ms");
            }
        }

        let is_path = self.http.starts_with('/') && self.http.bytes().all(|byte| byte.is_ascii_graphic());
        if !self.http.is_empty() && !is_path {
            faults.add(format!("{path}.HTTP"), "must be a path that begins with '/' and is in ASCII, without blanks");
        }
    }
}

impl Keepalive {
    fn validate(&self, path: &str, faults: &mut Faults) {
        for (field, time) in [("Time", self.time), ("Interval", self.interval)] {
            if time.0.as_secs() > KEEPALIVE_SECONDS_MAX {
                faults.add(format!("{path}.Pool.Keepalive.{field}"), "cannot be above 32767s");
            }
        }
        if self.probes > KEEPALIVE_PROBES_MAX {
            faults.add(format!("{path}.Pool.Keepalive.Probes"), "cannot be above 127");
        }
    }
}
