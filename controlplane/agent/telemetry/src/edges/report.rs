//! Reads the OTLP metrics of a proxy: Envoy's statistics of clusters, as deltas and under their full names.
//!
//! The names are parsed here and not by tags in the proxy, because users can replace Envoy's tags, and because the
//! regular expressions of tags cannot tell a subset from a dot in the name of a service.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_mesh::Mesh;
use weft_mesh::report_interval::USUAL_INTERVAL;
use weft_model::config_entry::{Kind, Protocol, ServiceDefaults};
use weft_model::discovery_chain::is_ambiguous;
use weft_model::{Datacenter, ServiceName};
use weft_names::cluster_name::{Prefix, split_statistic};
use weft_names::detection::{self, Detected};
use weft_names::{ClusterName, Place, ServerName};
use weft_resilience::wire::{ABANDONED_STAT, SHED_STAT, UNDELIVERED_STAT};
use weft_state::StateView;

use super::counts::{Count, Counts};
use super::otlp::{Histogram, Number, Point};

const INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The length limit of the name of a cluster, which the tables keep.
const NAME_BYTES_MAX: usize = 2048;

/// The gauge that a proxy sends in each report, also without traffic.
const HEARTBEAT: &str = "server.live";

/// The TCP connections that the built-in proxy has forwarded. Its tunnels share the connections that it opens.
pub(super) const FORWARDED: &str = "upstream_cx_forwarded";

/// What a proxy has counted in one interval.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) interval: Option<Duration>,
    /// By the name of the cluster.
    pub(super) clusters: BTreeMap<String, ClusterReport>,
    /// The requests of callers without a proxy, by the name of the application's cluster.
    pub(super) plain: BTreeMap<String, ClusterReport>,
    /// The number of metrics that are not about edges.
    pub(super) rejected: i64,
}

/// What a proxy has counted about one cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterReport {
    pub(super) counts: Counts,
    /// The number of open connections.
    pub(super) open: u64,
    /// The number of requests that were sent to the cluster's own endpoints, with retries.
    pub(super) attempts: u64,
    /// The mean latency in milliseconds, if the proxy reports it.
    pub(super) mean_ms: Option<f64>,
    /// The bits of the protocols that the TCP connections carry.
    pub(super) detected: u64,
    abandoned: u64,
    server_errors: u64,
    grpc_failures: u64,
    failed_connections: u64,
    /// Forwarded connections that the called sidecar has closed at once.
    closed_connections: u64,
    forwarded_connections: u64,
    without_endpoint: u64,
}

/// The called end of an edge. Subsets and ports are not told apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Callee {
    pub(crate) service: ServiceName,
    /// Empty for this datacenter and for peers.
    pub(super) datacenter: Datacenter,
    pub(super) peer: String,
    /// Whether the service reports these calls itself, because their callers have no proxy. They count for the service,
    /// and answers list no edge for them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_plain: bool,
}

impl Report {
    pub(super) fn read<'a>(metrics: impl Iterator<Item = Option<(&'a str, Point<'a>)>>) -> Self {
        let mut report = Self::default();
        for metric in metrics {
            report.rejected += i64::from(metric.and_then(|(name, point)| report.add(name, &point)).is_none());
        }
        report.clusters.values_mut().chain(report.plain.values_mut()).for_each(ClusterReport::count_errors);
        report
    }

    /// Takes the milliseconds that the proxy states, unless its points tell the interval.
    pub(super) fn set_stated_interval(&mut self, ms: Option<&str>) {
        let stated = ms.and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
        self.interval = self.interval.or(stated.filter(|stated| !stated.is_zero() && *stated <= INTERVAL_MAX));
    }

    /// Envoy's first report tells no plausible interval.
    pub(super) fn interval(&self) -> Duration {
        self.interval.unwrap_or(USUAL_INTERVAL)
    }

    /// `None` if the metric is not about edges.
    pub(super) fn add(&mut self, name: &str, point: &Point<'_>) -> Option<()> {
        match *point {
            Point::Gauge(point) if name == HEARTBEAT => self.number(point).map(drop),
            Point::Gauge(point) => {
                let value = self.number(point)?;
                self.update(name, |cluster, stat| {
                    match stat {
                        "upstream_cx_active" => cluster.open = value,
                        detection::GAUGE => cluster.detected = value,
                        _ => return None,
                    }
                    Some(())
                })
            }
            Point::Sum(point) => {
                let more = self.number(point)?;
                self.update(name, |cluster, stat| cluster.count(stat, more))
            }
            Point::Histogram(times) => {
                self.update(name, |cluster, stat| (stat == "upstream_rq_time").then(|| cluster.time(times)))
            }
        }
    }

    /// Calls `add` with the cluster and the statistic in the name of a metric. The name of each cluster is parsed only once.
    fn update(&mut self, metric: &str, add: impl FnOnce(&mut ClusterReport, &str) -> Option<()>) -> Option<()> {
        if let Some(rest) = metric.strip_prefix("cluster.")?.strip_prefix(detection::PLAIN_PREFIX) {
            let (cluster, stat) = rest.split_once('.')?;
            return add(self.plain.entry(cluster.to_owned()).or_default(), stat);
        }

        let (cluster, last_label) = metric.strip_prefix("cluster.")?.rsplit_once('.')?;
        if let Some(known) = self.clusters.get_mut(cluster) {
            return add(known, last_label);
        }
        let (cluster, stat) = split_statistic(metric).filter(|(cluster, _)| cluster.len() <= NAME_BYTES_MAX)?;
        add(self.clusters.entry(cluster.to_owned()).or_default(), stat)
    }

    /// The value of a point. Only the length of its interval is used, because the proxy's clock may be wrong.
    fn number(&mut self, point: Number) -> Option<u64> {
        let interval = point.end_nanos.checked_sub(point.start_nanos).map(Duration::from_nanos);
        self.interval = self.interval.or(interval.filter(|interval| !interval.is_zero() && *interval <= INTERVAL_MAX));
        point.value
    }
}

impl ClusterReport {
    /// Adds the increase of an Envoy statistic to its counters. Returns `None` if the statistic is not needed.
    fn count(&mut self, stat: &str, increase: u64) -> Option<()> {
        let add = |counter: &mut u64| *counter = counter.saturating_add(increase);
        let counts = &mut self.counts;

        match stat {
            "upstream_rq_1xx" | "upstream_rq_2xx" | "upstream_rq_3xx" => counts.count(Count::Requests, increase),
            "upstream_rq_4xx" => {
                counts.count(Count::Requests, increase);
                counts.count(Count::ClientErrors, increase);
            }
            "upstream_rq_5xx" | detection::UNANSWERED => {
                counts.count(Count::Requests, increase);
                add(&mut self.server_errors);
            }
            "upstream_rq_retry" => counts.count(Count::Retries, increase),
            "upstream_rq_timeout" | "upstream_rq_per_try_timeout" => counts.count(Count::Timeouts, increase),
            "upstream_cx_total" => counts.count(Count::ConnectionsOpened, increase),
            "upstream_cx_tx_bytes_total" => counts.count(Count::BytesSent, increase),
            "upstream_cx_rx_bytes_total" => counts.count(Count::BytesReceived, increase),
            "upstream_rq_total" => add(&mut self.attempts),
            "upstream_cx_connect_fail" => add(&mut self.failed_connections),
            detection::CLOSED => add(&mut self.closed_connections),
            FORWARDED => add(&mut self.forwarded_connections),
            "upstream_cx_none_healthy" => add(&mut self.without_endpoint),
            ABANDONED_STAT => add(&mut self.abandoned),
            // Each of these attempts is also a retry or an error.
            UNDELIVERED_STAT | SHED_STAT => {}
            _ if stat.starts_with("grpc.") && stat.ends_with(".failure") => add(&mut self.grpc_failures),
            _ => return None,
        }
        Some(())
    }

    fn time(&mut self, times: Histogram<'_>) {
        let mut total_requests = 0.0;
        for (bound, requests) in times.buckets().filter(|bucket| bucket.1 > 0) {
            self.counts.time(bound, requests);
            total_requests += requests as f64;
        }
        self.mean_ms = if total_requests > 0.0 { times.sum().map(|sum| sum / total_requests) } else { None };
    }

    /// Counts each failed call once. A proxy answers a reset, a timeout or a failed connection with a status of 5xx,
    /// and for gRPC counts this answer as a failure, too.
    fn count_errors(&mut self) {
        let of_clients = self.forwarded_connections.saturating_add(self.failed_connections);
        self.counts.count(Count::ConnectionsOpened, of_clients.saturating_sub(self.counts[Count::ConnectionsOpened]));
        let (calls, errors) = match self.counts[Count::Requests] {
            0 => (
                self.counts[Count::ConnectionsOpened].saturating_add(self.without_endpoint),
                self.failed_connections.saturating_add(self.without_endpoint).saturating_add(self.closed_connections),
            ),
            requests => (requests, self.server_errors),
        };
        self.counts.count(Count::Calls, calls);
        self.counts.count(Count::Errors, errors.max(self.grpc_failures));
    }

    /// Counts the abandoned requests as failed ones. This must follow the assignment of requests to failover targets,
    /// which discards the calls that these have counted themselves.
    pub(super) fn count_abandoned(&mut self) {
        if self.abandoned == 0 {
            return;
        }

        // Without a response, the cluster was taken for one of a TCP service.
        if self.counts[Count::Requests] == 0 {
            self.forget_calls();
        }
        for count in [Count::Requests, Count::Calls, Count::Errors] {
            self.counts.count(count, self.abandoned);
        }
    }

    /// Stops counting the connections of the cluster as calls, because another cluster counts their requests.
    pub(super) fn forget_calls(&mut self) {
        let mut calls = Counts::default();
        calls.count(Count::Calls, self.counts[Count::Calls]);
        calls.count(Count::Errors, self.counts[Count::Errors]);
        self.counts -= &calls;
    }
}

/// The protocols with these bits.
pub(super) fn detected(bits: u64) -> impl Iterator<Item = Protocol> {
    let all = [
        (Detected::Tcp, Protocol::Tcp),
        (Detected::Http, Protocol::Http),
        (Detected::Http2, Protocol::Http2),
        (Detected::Grpc, Protocol::Grpc),
    ];
    all.into_iter().filter(move |(bit, _)| bits & *bit as u64 != 0).map(|(_, protocol)| protocol)
}

/// Whether a subset stands for addresses of a `Destination`.
fn is_of_destination(subset: &str) -> bool {
    subset
        .strip_prefix("destination-")
        .is_some_and(|digest| digest == "ranges" || (digest.len() == 8 && u32::from_str_radix(digest, 16).is_ok()))
}

/// The named port to which a cluster leads; empty for the default port.
pub(super) fn port_in(cluster: &str) -> String {
    // Most clusters have no port, and need not be parsed again.
    if !cluster.contains('_') {
        return String::new();
    }

    let Ok(ClusterName { prefixes, labels, .. }) = cluster.parse() else { return String::new() };
    let named = prefixes.into_iter().find_map(|prefix| if let Prefix::Port(port) = prefix { Some(port) } else { None });
    named.unwrap_or(labels.port)
}

impl Callee {
    /// Like [`Self::of`], with the services and subsets of a state. Only a service with a resolver or a `Destination` has
    /// subsets.
    pub(crate) fn in_state(cluster: &str, mesh: &Mesh, view: &StateView<'_>) -> Option<Self> {
        Self::of(cluster, &mesh.scope().datacenter, |name| {
            // In `a.b`, the label `a` may belong to the service's name, or be a prefix of the service `b`, such as a subset.
            let may_be_prefixed = name.local().split_once('.').is_some_and(|(label, rest)| {
                let parent = ServiceName::new(name.namespace(), rest);
                let is_address = || {
                    view.document::<ServiceDefaults>(parent.as_str())
                        .is_some_and(|defaults| defaults.destination.is_some())
                };
                label.starts_with('_')
                    || (is_of_destination(label) && is_address())
                    || view.config_entry(Kind::ServiceResolver, parent.as_str()).is_some()
            });

            !may_be_prefixed || (!view.instances(name).is_empty() && !is_ambiguous(view, name.as_str()))
        })
    }

    /// Like [`Self::in_state`], for a mesh gateway. Its clusters for the calls of peers have their server names.
    pub(super) fn of_mesh_gateway(cluster: &str, mesh: &Mesh, view: &StateView<'_>) -> Option<Self> {
        let Ok(ServerName { labels, place: Place::Peer(_), trust_domain }) = cluster.parse() else {
            return Self::in_state(cluster, mesh, view);
        };
        let place = Place::Datacenter(mesh.scope().datacenter.to_string());
        Self::in_state(&ServerName { labels, place, trust_domain }.to_string(), mesh, view)
    }

    /// The service behind a cluster of a proxy in the datacenter `local`.
    /// `is_service` tells whether a name with a dot is that of a service.
    pub(super) fn of(cluster: &str, local: &Datacenter, is_service: impl Fn(&ServiceName) -> bool) -> Option<Self> {
        let ClusterName { labels, place, .. } = cluster.parse().ok()?;
        let service = labels.resolve(|name| is_service(&name.into())).into();
        let (datacenter, peer) = match place {
            Place::Datacenter(name) if *local == name.as_str() => Default::default(),
            Place::Datacenter(name) => (name.into(), String::new()),
            Place::Peer(name) => (Default::default(), name),
        };
        Some(Self { service, datacenter, peer, is_plain: false })
    }

    /// The subset in the name of one of this service's clusters.
    pub(super) fn subset_in(&self, cluster: &str) -> Option<String> {
        // Most clusters have no subset, and need not be parsed again.
        if self.service.is_in_default()
            && cluster.strip_prefix(self.service.as_str()).is_some_and(|rest| rest.starts_with(".default."))
        {
            return None;
        }
        let ClusterName { labels, .. } = cluster.parse().ok()?;
        (self.service == *labels.service && !labels.subset.is_empty() && !is_of_destination(&labels.subset))
            .then_some(labels.subset)
    }

    pub(super) fn local(service: &ServiceName) -> Self {
        Self { service: service.clone(), datacenter: Datacenter::default(), peer: String::new(), is_plain: false }
    }

    pub(super) fn is_local(&self) -> bool {
        self.datacenter.is_empty() && self.peer.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_count_as_calls_also_if_they_share_a_tunnel() {
        for (opened, forwarded) in [(202, 0), (4, 200)] {
            let mut cluster = ClusterReport::default();
            for (stat, count) in
                [("upstream_cx_total", opened), (FORWARDED, forwarded), ("upstream_cx_connect_fail", 2)]
            {
                cluster.count(stat, count);
            }
            cluster.count_errors();
            let found = [Count::Calls, Count::ConnectionsOpened, Count::Errors].map(|count| cluster.counts[count]);
            assert_eq!(found, [202, 202, 2]);
        }
    }
}
