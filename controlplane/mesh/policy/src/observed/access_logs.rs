//! What proxies report about single calls: those that they refuse, and all requests while they are tapped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_calls::ServersAsked;
use weft_model::{NodeName, ServiceName, Timestamp};

use super::EdgeQuery;

/// Selects refusals as an [`EdgeQuery`] selects edges. The permissions apply to the recent refusals.
pub type RefusalQuery = EdgeQuery;

/// The refusals in a window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    pub pairs: Vec<RefusalCount>,
    /// The latest refusals, newest first.
    pub recent: Vec<Refusal>,
    /// The number of refusals that are in no pair, because the limit of pairs was reached.
    pub omitted: u64,
}

impl Refusals {
    /// The largest number of recent refusals of one service, and in an answer.
    pub const RECENT_MAX: usize = 1000;

    /// Adds up the refusals of several servers. The pair that was refused last is first.
    #[must_use]
    pub fn merge(by_server: Vec<Self>) -> Self {
        let mut merged = Self::default();
        let mut pairs = BTreeMap::<RefusedPair, RefusalCount>::new();

        for refusals in by_server {
            merged.omitted += refusals.omitted;
            merged.recent.extend(refusals.recent);
            for counted in refusals.pairs {
                let sum =
                    pairs.entry(counted.pair.clone()).or_insert_with(|| RefusalCount { count: 0, ..counted.clone() });
                sum.count += counted.count;
                (sum.last, sum.revision) = (sum.last, sum.revision).max((counted.last, counted.revision));
            }
        }

        merged.pairs = pairs.into_values().collect();
        merged.pairs.sort_by_key(|pair| Reverse(pair.last));
        merged.recent.sort_by_key(|refusal| Reverse(refusal.time));
        merged.recent.truncate(Self::RECENT_MAX);
        merged
    }
}

/// Who was refused by which rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RefusedPair {
    pub to: ServiceName,
    /// `None`: the caller has no certificate of a service that the mesh trusts.
    pub from: Option<ServiceName>,
    /// The cluster peer of the caller; `None`: this mesh.
    pub peer: Option<String>,
    pub rule: String,
}

/// How often a caller was refused by a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusalCount {
    pub pair: RefusedPair,
    pub count: u64,
    /// The time of the last refusal, and the revision of the rule then.
    pub last: Timestamp,
    pub revision: Option<u64>,
}

/// What a server knows about the callers without TLS.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlainCallers {
    pub callers: Vec<PlainCaller>,
    /// Whether the server has started within the window.
    pub is_new: bool,
    /// The node and the ID of each proxy of a permissive service that has had the time to report all its callers.
    pub reporting: BTreeSet<(String, String)>,
}

/// A caller that has reached a permissive service without TLS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainCaller {
    pub to: ServiceName,
    /// `None`: further callers, for whose addresses a server has no room.
    pub address: Option<std::net::IpAddr>,
    /// The addresses that it has called, with the ports of the application.
    #[serde(default)]
    pub called: BTreeSet<std::net::SocketAddr>,
    /// The number of connections since the caller last made a pause of an hour.
    pub connections: u64,
    /// When it last had an open connection.
    pub last: Timestamp,
}

/// What a server knows about the connections to hosts outside the mesh.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OutsideCalls {
    pub calls: Vec<OutsideCall>,
    /// When the server has started.
    pub since: Timestamp,
    /// The node and the ID of each proxy that has had the time to report all its connections.
    pub reporting: BTreeSet<(String, String)>,
    /// The same of each Envoy.
    pub envoys: BTreeSet<(String, String)>,
}

/// The connections of a service to a port of a host outside the mesh, in the window of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutsideCall {
    pub from: ServiceName,
    /// The name that the connections have given. Without one, the row has a single address.
    pub name: Option<String>,
    /// The first addresses that were called; none for further hosts, for which a server has no room.
    pub addresses: BTreeSet<std::net::IpAddr>,
    pub port: u16,
    pub connections: u64,
    pub refused: u64,
    /// When the service last had an open connection, or was refused.
    pub last: Timestamp,
}

impl OutsideCall {
    /// The number of addresses that a server keeps for a name.
    pub const ADDRESSES_MAX: usize = 64;

    /// The name or the address; `None` for further hosts.
    #[must_use]
    pub fn host(&self) -> Option<String> {
        self.name.clone().or_else(|| self.addresses.first().map(ToString::to_string))
    }

    /// The sums of the rows of several servers.
    #[must_use]
    pub fn merge(answers: &[OutsideCalls]) -> Vec<Self> {
        let mut sums = std::collections::BTreeMap::<_, Self>::new();
        for call in answers.iter().flat_map(|answer| &answer.calls) {
            let empty = || Self { connections: 0, refused: 0, ..call.clone() };
            let sum = sums.entry((&call.from, call.host(), call.port)).or_insert_with(empty);
            sum.connections += call.connections;
            sum.refused += call.refused;
            sum.addresses.extend(&call.addresses);
            sum.last = sum.last.max(call.last);
        }
        sums.into_values().collect()
    }
}

impl OutsideCalls {
    #[must_use]
    pub fn has_envoy(answers: &[Self], view: &weft_state::StateView<'_>, service: &ServiceName) -> bool {
        let mut proxies =
            view.mesh_registrations(service).map(|(node, proxy)| (node.to_string(), proxy.id.to_string()));
        proxies.any(|proxy| answers.iter().any(|answer| answer.envoys.contains(&proxy)))
    }

    /// Whether a transparent sidecar of a service may have connections that none of these answers has.
    #[must_use]
    pub fn lacks_proxy(answers: &[Self], view: &weft_state::StateView<'_>, service: &ServiceName) -> bool {
        view.mesh_registrations(service).any(|(node, sidecar)| {
            let proxy = (node.to_string(), sidecar.id.to_string());
            weft_mesh::effective::is_transparent(view, sidecar)
                && answers.iter().all(|answer| !answer.reporting.contains(&proxy))
        })
    }
}

/// A refused request or connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub time: Timestamp,
    pub pair: RefusedPair,
    /// The Raft index of the last change of the rule's intention.
    pub revision: Option<u64>,
    /// The network address of the caller.
    pub address: String,
    pub proxy: ReportingProxy,
    /// `None`: a connection was refused.
    pub request: Option<RequestLine>,
}

/// The proxy that has sent an entry of an access log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportingProxy {
    pub node: NodeName,
    pub id: String,
}

/// The method of a request, and its path without the query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestLine {
    pub method: String,
    pub path: String,
}

/// Selects the requests of a tap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TapQuery {
    /// The service whose proxies are tapped.
    pub service: ServiceName,
    pub from: Option<ServiceName>,
    pub to: Option<ServiceName>,
    pub method: Option<String>,
    pub path_prefix: String,
    pub statuses: Option<RangeInclusive<u16>>,
    /// The maximum number of requests per second.
    pub rate_max: u16,
}

/// An element of the stream of a tap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TapEvent {
    Status(TapStatus),
    Request(TappedRequest),
}

/// How complete a tap is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct TapStatus {
    /// The number of proxies that have acknowledged the tap.
    pub tapping: usize,
    /// The number of registered proxies of the service.
    pub proxies: usize,
    /// The percentage of their requests that the proxies send.
    pub sampled: u8,
    /// The number of selected requests that the rate limit has left out so far.
    #[serde(default)]
    pub omitted: u64,
    #[serde(default)]
    pub servers: ServersAsked,
}

/// A finished request of a tapped proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TappedRequest {
    pub time: Timestamp,
    pub from: Option<ServiceName>,
    /// The cluster peer of the caller; `None`: this mesh.
    pub peer: Option<String>,
    /// `None`: the proxy has replied before it chose a service.
    pub to: Option<ServiceName>,
    pub proxy: ReportingProxy,
    pub is_inbound: bool,
    pub request: RequestLine,
    /// `None`: the request ended without a response.
    pub status: Option<u16>,
    pub duration: Option<Duration>,
    /// Why the response has its status, in Envoy's terms.
    pub details: String,
    /// The rule that has refused the request, and its revision.
    pub rule: Option<String>,
    pub revision: Option<u64>,
}
