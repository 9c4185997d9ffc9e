//! The calls between services that proxies have reported in the last hour.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use weft_calls::ServersAsked;
use weft_model::config_entry::Protocol;
use weft_model::{Datacenter, ServiceName, Timestamp};

/// Selects edges and a window that ends now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EdgeQuery {
    pub window: Duration,
    /// The service at either end.
    pub service: Option<ServiceName>,
    pub from: Option<ServiceName>,
    pub to: Option<ServiceName>,
    /// In a history, only the calls to this subset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
    /// A summary may omit the callers that have detected no protocol. Servers of earlier versions report all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_detected: bool,
    /// The services that the token may read; `None`: all. An edge needs one of them at either end.
    pub readable: Option<BTreeSet<ServiceName>>,
    /// Only the server that adds up the answers needs it.
    #[serde(skip)]
    pub incoming: Incoming,
}

/// The calls that enter this datacenter.
#[derive(Clone, Debug, Default)]
pub struct Incoming {
    /// The `Edges::outgoing` of other datacenters, or why they are missing.
    pub reports: BTreeMap<Datacenter, Result<Value, String>>,
    /// The mesh gateways, which report the connections of the same calls.
    pub mesh_gateways: BTreeSet<ServiceName>,
}

impl EdgeQuery {
    #[must_use]
    pub fn may_read(&self, service: &ServiceName) -> bool {
        self.readable.as_ref().is_none_or(|readable| readable.contains(service))
    }
}

/// The statistics of calls, as their callers see them. Times are in milliseconds; `None` is unknown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TrafficStats {
    /// The number of requests.
    pub requests: u64,
    /// The rate of requests.
    pub requests_per_second: Option<f64>,
    /// Responses with a status of 5xx, failed gRPC calls, abandoned requests, and failed connections to TCP services.
    pub errors: u64,
    /// The share of failed calls, from 0 to 1.
    pub error_rate: Option<f64>,
    /// Responses with a status of 4xx.
    pub client_errors: u64,
    /// The median latency in milliseconds.
    pub p50: Option<f64>,
    /// The 95th percentile of the latency, in milliseconds.
    pub p95: Option<f64>,
    /// The 99th percentile of the latency, in milliseconds.
    pub p99: Option<f64>,
    /// The connections that are open now.
    pub connections: Option<u64>,
    /// The number of new connections.
    pub connections_opened: u64,
    /// The bytes that callers have sent.
    pub bytes_sent: u64,
    /// The bytes that callers have received.
    pub bytes_received: u64,
    /// The number of retries.
    pub retries: u64,
    /// The number of requests that have timed out.
    pub timeouts: u64,
    /// The part of the calls that went to each subset of the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subsets: BTreeMap<String, TrafficStats>,
    /// The same for each port in use, if a named one is among them. The default port has the empty name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ports: BTreeMap<String, TrafficStats>,
}

impl TrafficStats {
    /// Whether many requests get a 4xx status. These do not count as errors of the service, but may come from a rate limit.
    #[must_use]
    pub fn has_many_client_errors(&self) -> bool {
        /// Fewer such answers are not worth a note.
        const COUNT_MIN: u64 = 10;
        self.client_errors >= COUNT_MIN.max(self.requests / 4)
    }
}

/// The sums of edges in a window.
#[derive(Debug, Default)]
pub struct EdgeSummary {
    /// Since when all servers that have answered keep the reports.
    pub since: Timestamp,
    pub servers: ServersAsked,
    /// The number of edges for which a server had no room.
    pub omitted: usize,
    pub edges: Vec<ObservedEdge>,
    pub services: Vec<ObservedService>,
    pub total: TrafficStats,
    /// The edges from callers in other datacenters, each with that datacenter.
    pub incoming: Vec<(Datacenter, ObservedEdge)>,
    pub remote_services: Vec<RemoteService>,
    /// The datacenters whose calls to this one are missing, at least in part, with the reason.
    pub not_known: BTreeMap<Datacenter, String>,
}

/// The calls of this datacenter to a service of another one or of a peer.
#[derive(Debug)]
pub struct RemoteService {
    pub name: ServiceName,
    pub datacenter: Datacenter,
    pub peer: String,
    pub stats: TrafficStats,
}

/// The calls from one service to another.
#[derive(Debug)]
pub struct ObservedEdge {
    pub from: ServiceName,
    pub to: ServiceName,
    /// The datacenter of the called service; empty for this one.
    pub datacenter: Datacenter,
    pub peer: String,
    pub stats: TrafficStats,
    pub last_call: Option<Timestamp>,
    /// The time of the last report of one of the caller's proxies.
    pub last_heard: Timestamp,
}

/// The name of a port, which is empty for the default port, and a protocol.
pub type PortProtocol = (String, Protocol);

/// The calls of all callers to a service of this datacenter.
#[derive(Debug)]
pub struct ObservedService {
    pub name: ServiceName,
    pub stats: TrafficStats,
    /// The requests per second in equal steps of the window, oldest first.
    pub trend: Vec<Option<f64>>,
    /// The protocols that callers have detected in their TCP connections.
    pub detected: BTreeSet<PortProtocol>,
    /// The number of the service's own proxies that report.
    pub reporting: usize,
    /// Since when the service's own proxies report; `None`: none does.
    pub reporting_since: Option<Timestamp>,
    /// The time up to which all of these proxies have reported.
    pub reported_until: Option<Timestamp>,
}

/// The statistics of edges over time.
#[derive(Debug, Default)]
pub struct EdgeHistory {
    pub step: Duration,
    pub servers: ServersAsked,
    pub points: Vec<EdgePoint>,
    /// As in [`EdgeSummary`].
    pub not_known: BTreeMap<Datacenter, String>,
}

/// The statistics of the step that begins at `time`; `None`: no caller has reported it.
#[derive(Debug)]
pub struct EdgePoint {
    pub time: Timestamp,
    pub stats: Option<TrafficStats>,
}
