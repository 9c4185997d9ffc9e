//! The clusters of a sidecar. Each combines a discovery chain target with the settings of an upstream.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_model::catalog::Locality;
use weft_model::config_entry::{KEEPALIVE_PROBES_MAX, KEEPALIVE_SECONDS_MAX, Protocol};
use weft_model::discovery_chain::{Selection, Target, digest};
use weft_names::cluster_name::Prefix;
use weft_resilience::wire::ClusterPolicy;
use weft_state::StateView;

use super::remote_targets::{self, RemoteTarget};
use super::{HealthCheck, Part, PeerService, Pings, Plan, ProxyId, TrustBundle, extensions, resilience};
use crate::Notice;
use crate::bridges::Bridges;
use crate::mesh_gateways::GatewayMode;
use crate::opaque::Opaque;
use crate::routing::{Balance, Destination, Routing, TargetPolicy, hundredths};

/// Identifies a cluster in the configuration of a proxy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId {
    pub target: Target,
    /// A digest of the upstream's name if another upstream calls the same target with different settings, else empty.
    pub customization: String,
    /// Whether the cluster is a member of an [`AggregateCluster`].
    pub is_member: bool,
    /// The place whose nearest endpoints get the requests; `None`: all endpoints do.
    pub near: Option<Locality>,
    /// The address of a caller whose connections all go to one endpoint, which a hash of the address chooses.
    pub source: Option<Arc<str>>,
    /// The mesh gateways that are the endpoints of the cluster.
    pub gateway: GatewayMode,
    /// The networks of a caller in a container.
    pub bridges: Option<Arc<Bridges>>,
}

/// The cluster for a discovery chain target, with the settings of the upstream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cluster {
    pub id: ClusterId,
    pub protocol: Protocol,
    pub connect_timeout_ms: u64,
    pub balance: Balance,
    /// If fewer than this percentage of the endpoints are healthy, requests go to all endpoints, because outlier
    /// detection may have ejected too many.
    pub panic_percent: u32,
    pub limits: Limits,
    pub retry_budget: RetryBudget,
    pub outliers: OutlierDetection,
    pub health_check: Option<HealthCheck>,
    pub pool: ConnectionPool,
    pub pings: Option<Pings>,
    /// For a target at a cluster peer: how it is addressed and identified.
    pub peer: Option<PeerService>,
    pub keeps_header_case: bool,
    pub resilience: Option<ClusterPolicy>,
    pub paths: PathSupport,
}

/// Whether the endpoints of a cluster can be [paths](crate::gateway_paths).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathSupport {
    None,
    /// The built-in proxy needs no setting for them.
    BuiltIn,
    /// Envoy has to take the server name from each endpoint.
    HostNames,
}

/// A cluster that sends requests to the first of its members that has a healthy endpoint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AggregateCluster {
    pub id: ClusterId,
    pub members: Vec<ClusterId>,
    /// Proxies count the retries here, and all else at the members.
    pub retry_budget: RetryBudget,
}

/// The settings of an upstream for all its clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UpstreamPolicy {
    pub(super) protocol: Protocol,
    /// Replaces the connect timeout of the target's resolver.
    pub(super) connect_timeout_ms: Option<u64>,
    pub(super) limits: Limits,
    pub(super) retry_budget: RetryBudget,
    pub(super) outliers: OutlierDetection,
    pub(super) health_check: Option<HealthCheck>,
    /// The JSON of the user that replaces the cluster. Only for an upstream with one cluster.
    pub(super) cluster_json: Option<String>,
    pub(super) pool: ConnectionPool,
    /// Whether HTTP/1.1 headers keep the upper and lower case of their names.
    pub(super) keeps_header_case: bool,
    /// Whether sidecars call a service of the protocol `http` with HTTP/2.
    pub(super) uses_http2: bool,
    /// Whether the plain names of clusters are taken: terminating and mesh gateways use them for their own clusters,
    /// and those of a prepared query belong to its service.
    pub(super) is_customized: bool,
    /// See [`ClusterId::source`].
    pub(super) source: Option<Arc<str>>,
    /// The targets in other datacenters and at peers.
    pub(super) remote: BTreeMap<Target, RemoteTarget>,
    /// `None` without the setting `adaptive_resilience`.
    pub(super) adaptive: Option<resilience::AdaptiveProxy>,
}

/// The percentage of healthy endpoints below which requests go to all endpoints.
const PANIC_PERCENT: u32 = 30;

/// The same for a cluster with a failover target, which gets the requests first. With 0, the cluster would refuse requests
/// after all endpoints of both clusters were ejected.
const PANIC_PERCENT_WITH_FAILOVER: u32 = 1;

/// Circuit breaker limits for concurrent connections and requests; `None` is the proxy's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Limits {
    pub max_connections: Option<u32>,
    pub max_pending_requests: Option<u32>,
    pub max_concurrent_requests: Option<u32>,
}

/// How many requests may be retried at the same time, so that retries cannot multiply the load of a failing service;
/// `None` is the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RetryBudget {
    /// The share of the active requests in hundredths of a percent.
    pub share: Option<u32>,
    /// The number of retries that are always allowed.
    pub min_retries: Option<u32>,
}

/// The limits of the connections to an endpoint; `None` is the proxy's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionPool {
    pub idle_ms: Option<u64>,
    /// How long after its beginning a connection gets new requests.
    pub age_ms: Option<u64>,
    pub max_requests: Option<u32>,
    pub keepalive_time_ms: Option<u64>,
    pub keepalive_interval_ms: Option<u64>,
    pub keepalive_probes: Option<u32>,
}

/// Outlier detection, which ejects failing endpoints for a while; `None` is the proxy's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutlierDetection {
    pub interval_ms: Option<u64>,
    pub max_failures: Option<u32>,
    pub enforcing_percent: Option<u32>,
    pub max_ejection_percent: Option<u32>,
    pub base_ejection_ms: Option<u64>,
    pub max_ejection_ms: Option<u64>,
    /// The number of consecutive gateway errors that leads to an ejection; `None`: they count only as errors.
    pub gateway_failures: Option<u32>,
    /// The percentage of failed requests that leads to an ejection; `None`: no percentage does.
    pub failure_percent: Option<u32>,
    /// Whether Envoy is told that a shed request is no error. The built-in proxy knows that.
    pub ignores_shed: bool,
}

impl ClusterId {
    /// The id of a cluster that is not customized.
    pub(super) fn plain(target: Target) -> Self {
        Self {
            target,
            customization: String::new(),
            is_member: false,
            near: None,
            source: None,
            gateway: GatewayMode::None,
            bridges: None,
        }
    }

    /// The parts of the id that are in the name of the cluster.
    fn without_place(&self) -> Self {
        Self { near: None, source: None, gateway: GatewayMode::None, bridges: None, ..self.clone() }
    }

    /// The xDS name of the cluster: that of its target, with prefixes for a member of an aggregate cluster, for a
    /// digest that distinguishes clusters of the same target, and for a named port.
    #[must_use]
    pub fn name(&self, trust_domain: &str) -> String {
        let mut name = self.target.cluster_name(trust_domain);

        let customization = if let Some(Selection { pool, backend, .. }) = self.target.selection.as_deref() {
            let tags = backend.tags.join(" ");
            Some(digest(&format!("{} {pool} {} {} {tags}", self.customization, backend.port, backend.datacenter)))
        } else if !self.target.peer.is_empty() && !self.target.subset.is_empty() {
            // The names of peers' services have no label for a subset.
            Some(digest(&format!("{} {}", self.customization, self.target.subset)))
        } else if self.customization.is_empty() {
            None
        } else {
            Some(self.customization.clone())
        };
        let port = std::mem::take(&mut name.labels.port);

        if self.is_member {
            name.prefixes.push(Prefix::FailoverTarget);
        }
        if let Some(customization) = customization {
            name.prefixes.push(Prefix::Customized(customization));
        }
        if !port.is_empty() {
            name.prefixes.push(Prefix::Port(port));
        }
        name.to_string()
    }
}

/// The place of a proxy: its own, else that of its node.
pub(crate) fn locality(view: &StateView<'_>, proxy: &ProxyId) -> Option<Locality> {
    let of_service = view.own_service(&proxy.node, &proxy.id).and_then(|service| Locality::read(&service.value.meta));
    of_service.or_else(|| Locality::read(&view.node(&proxy.node)?.value.meta))
}

impl UpstreamPolicy {
    /// Returns the customization in the ids of an upstream's clusters, and the clusters. The first upstream of a target
    /// gets the plain cluster names. If a later one has other settings, all its clusters are customized with a digest
    /// of its name. The names do not depend on the settings, so changing a setting closes no TCP connection.
    pub(super) fn clusters(
        &self,
        upstream: &str,
        routing: &Routing,
        plan: &Plan,
        view: &StateView<'_>,
    ) -> (String, Vec<Part>) {
        let is_local_first = routing.targets.values().any(|destination| destination.policy.is_local_first);
        let locality = if is_local_first { locality(view, &plan.proxy) } else { None };
        let bridges =
            if plan.registration.is_container() { Bridges::of(view, &plan.proxy).map(Arc::new) } else { None };

        let plain = self.parts(routing, locality.as_ref(), bridges.as_ref(), "");
        if !self.is_customized && !plain.iter().any(|part| is_name_taken(plan, part)) {
            return (String::new(), plain);
        }

        let customization = digest(upstream);
        let parts = self.parts(routing, locality.as_ref(), bridges.as_ref(), &customization);
        (customization, parts)
    }

    /// Plans a cluster with its endpoints for each target of a routing. A target with failover becomes an aggregate
    /// cluster, whose members are the target itself and its failover targets.
    fn parts(
        &self,
        routing: &Routing,
        locality: Option<&Locality>,
        bridges: Option<&Arc<Bridges>>,
        customization: &str,
    ) -> Vec<Part> {
        // Endpoints without a sidecar may not speak HTTP/2.
        let is_upgraded =
            self.uses_http2 && self.protocol == Protocol::Http && !routing.all_targets().any(Target::is_plain);
        let protocol = if is_upgraded { Protocol::Http2 } else { self.protocol };
        let mut clusters =
            ClusterSet { upstream: self, protocol, locality, bridges, customization, by_name: BTreeMap::new() };

        let mut parts = Vec::new();
        for (target, destination) in &routing.targets {
            if destination.failover.is_empty() {
                clusters.add(clusters.id(target, &destination.policy), &destination.policy, false);
            } else {
                parts.push(Part::Aggregate(Arc::new(clusters.add_members(target, destination))));
            }
        }

        for PlannedCluster { mut cluster, has_failover } in clusters.by_name.into_values() {
            // Clusters of remote targets get keepalive pings, and a default health check if they can fail over.
            if self.remote.contains_key(&cluster.id.target) {
                remote_targets::detect_failures(&mut cluster, has_failover);
            }
            parts.push(Part::Endpoints(cluster.id.clone()));
            if cluster.peer.is_some() {
                parts.push(Part::TrustBundle(TrustBundle::Peer(cluster.id.target.peer.clone())));
            }
            parts.push(extensions::replaced(Part::Cluster(Arc::new(cluster)), self.cluster_json.as_deref()));
        }
        parts
    }
}

/// Whether `part` is a cluster, and the plan already has a different cluster with the same name.
fn is_name_taken(plan: &Plan, part: &Part) -> bool {
    let Some(cluster) = part.cluster() else { return false };
    let has_name = |known: &Arc<Cluster>| {
        known.id.target == cluster.id.target && known.id.without_place() == cluster.id.without_place()
    };

    // Clusters are sorted by name first, so only the neighbours can have the same one. Patched parts come last.
    let before = plan.parts.range(..part.inner()).rev().take(1);
    let after = plan.parts.range(part.inner()..).take(2);
    let patched = plan.parts.iter().rev().take_while(|known| matches!(known, Part::Patched(_)));
    before.chain(after).chain(patched).any(|known| known != part && known.cluster().is_some_and(has_name))
}

/// Collects the clusters of one upstream without duplicates.
struct ClusterSet<'a> {
    upstream: &'a UpstreamPolicy,
    protocol: Protocol,
    /// The locality of the calling proxy.
    locality: Option<&'a Locality>,
    bridges: Option<&'a Arc<Bridges>>,
    customization: &'a str,
    by_name: BTreeMap<ClusterId, PlannedCluster>,
}

struct PlannedCluster {
    cluster: Cluster,
    /// Whether another member follows this one in any aggregate cluster.
    has_failover: bool,
}

impl ClusterSet<'_> {
    /// The id of a target's cluster outside an aggregate.
    fn id(&self, target: &Target, policy: &TargetPolicy) -> ClusterId {
        let mut source = self.upstream.source.clone();
        if source.is_none()
            && let Some(selection) = &target.selection
            && selection.backend.client_affinity
        {
            source = selection.client.as_ref().map(|client| Arc::clone(&client.address));
        }

        ClusterId {
            target: target.clone(),
            customization: self.customization.to_owned(),
            is_member: false,
            source,
            near: if policy.is_local_first { self.locality.cloned() } else { None },
            gateway: self.upstream.remote.get(target).map(|remote| remote.gateway).unwrap_or_default(),
            bridges: self.bridges.cloned(),
        }
    }

    /// Adds the clusters of a target and of its failover targets, and returns their aggregate.
    fn add_members(&mut self, target: &Target, destination: &Destination) -> AggregateCluster {
        let standbys = destination.failover.iter().map(|(target, policy)| (target, policy));
        let mut members = Vec::new();
        for (member, policy) in std::iter::once((target, &destination.policy)).chain(standbys) {
            let id = ClusterId { is_member: true, ..self.id(member, policy) };
            let has_failover = members.len() < destination.failover.len();
            self.add(id.clone(), policy, has_failover);
            members.push(id);
        }

        let id = self.id(target, &destination.policy).without_place();
        let budgets = members.iter().map(|member| self.by_name[&member.without_place()].cluster.retry_budget);
        let retry_budget = budgets.max().unwrap_or_default();
        AggregateCluster { id, members, retry_budget }
    }

    /// Adds a cluster with the settings of the upstream and of its target, unless the set already has its name.
    fn add(&mut self, id: ClusterId, policy: &TargetPolicy, has_failover: bool) {
        let panic_percent =
            if has_failover { PANIC_PERCENT_WITH_FAILOVER } else { policy.panic_percent.unwrap_or(PANIC_PERCENT) };

        // Several targets can share a failover target. It gets the highest of their panic thresholds. The key has only
        // those fields of the ID that appear in the cluster's name.
        let name = id.without_place();
        if let Some(known) = self.by_name.get_mut(&name) {
            known.cluster.panic_percent = known.cluster.panic_percent.max(panic_percent);
            known.has_failover |= has_failover;
            return;
        }

        let upstream = self.upstream;
        let remote = upstream.remote.get(&id.target);
        let target_timeout_ms = match remote {
            Some(remote) => remote.connect_timeout_ms(policy.connect_timeout_ms),
            None => policy.connect_timeout_ms,
        };
        let mut cluster = Cluster {
            id,
            protocol: self.protocol,
            connect_timeout_ms: upstream.connect_timeout_ms.unwrap_or(target_timeout_ms),
            balance: policy.balance,
            panic_percent,
            limits: upstream.limits,
            retry_budget: upstream.retry_budget,
            outliers: upstream.outliers,
            health_check: upstream.health_check.clone(),
            pool: upstream.pool,
            pings: None,
            peer: remote.and_then(|remote| remote.peer.clone()),
            keeps_header_case: upstream.keeps_header_case,
            resilience: None,
            paths: PathSupport::None,
        };
        if let Some(proxy) = upstream.adaptive {
            resilience::add_to_upstream(&mut cluster, policy.panic_percent.is_some(), proxy);
            // The user's own cluster may have other endpoints.
            if cluster.id.gateway != GatewayMode::None && upstream.cluster_json.is_none() {
                resilience::prepare_for_paths(&mut cluster, proxy);
            }
        }
        self.by_name.insert(name, PlannedCluster { cluster, has_failover });
    }
}

impl Cluster {
    /// Whether another cluster gets the requests when all endpoints of this one are ejected.
    pub(super) const fn has_failover(&self) -> bool {
        self.id.is_member && self.panic_percent == PANIC_PERCENT_WITH_FAILOVER
    }
}

impl Limits {
    pub(super) fn read(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        let limits = config.section("limits");
        // A limit of 0 means the default: with Envoy's interpretation, the proxy would refuse all requests.
        let mut limit = |key| limits.small(key, notices).filter(|limit| *limit > 0);
        Self {
            max_connections: limit("max_connections"),
            max_pending_requests: limit("max_pending_requests"),
            max_concurrent_requests: limit("max_concurrent_requests"),
        }
    }
}

impl RetryBudget {
    pub(super) fn read(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        let budget = config.section("retry_budget");
        Self {
            share: budget.percent("percent", notices).map(hundredths),
            min_retries: budget.small("min_concurrency", notices),
        }
    }
}

impl ConnectionPool {
    pub(super) fn read(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        let pool = config.section("pool");
        let keepalive = pool.section("keepalive");
        let is_duration_set = |value: &u64| *value > 0;
        let is_count_set = |value: &u32| *value > 0;
        let capped = |ms: u64| ms.min(KEEPALIVE_SECONDS_MAX * 1000);

        Self {
            idle_ms: pool.duration_ms("idle_timeout", notices).filter(is_duration_set),
            age_ms: pool.duration_ms("max_age", notices).filter(is_duration_set),
            max_requests: pool.small("max_requests", notices).filter(is_count_set),
            keepalive_time_ms: keepalive.duration_ms("time", notices).filter(is_duration_set).map(capped),
            keepalive_interval_ms: keepalive.duration_ms("interval", notices).filter(is_duration_set).map(capped),
            keepalive_probes: keepalive
                .small("probes", notices)
                .filter(is_count_set)
                .map(|probes| probes.min(KEEPALIVE_PROBES_MAX)),
        }
    }
}

impl OutlierDetection {
    pub(super) fn read(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> Self {
        let check = config.section("passive_health_check");
        // Ignore values of outlier detection that Envoy rejects: durations of 0 and percentages above 100.
        let is_set = |value: &u64| *value > 0;
        let is_percentage = |value: &u32| *value <= 100;

        let base_ejection_ms = check.duration_ms("base_ejection_time", notices).filter(is_set);
        // Envoy refuses a maximum below the base, which is 30 s by default.
        let max_ejection_ms = check.duration_ms("max_ejection_time", notices).filter(is_set);
        let max_ejection_ms = max_ejection_ms.map(|max| max.max(base_ejection_ms.unwrap_or(30_000)));

        Self {
            interval_ms: check.duration_ms("interval", notices).filter(is_set),
            max_failures: check.small("max_failures", notices).filter(|count| *count > 0),
            enforcing_percent: check.small("enforcing_consecutive_5xx", notices).filter(is_percentage),
            max_ejection_percent: check.small("max_ejection_percent", notices).filter(is_percentage),
            ignores_shed: false,
            base_ejection_ms,
            max_ejection_ms,
            gateway_failures: check.small("gateway_failures", notices).filter(|count| *count > 0),
            failure_percent: check.small("failure_percent", notices).filter(is_percentage).filter(|share| *share > 0),
        }
    }
}
