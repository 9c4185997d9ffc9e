//! The outbound side of a sidecar: a listener for each upstream, and the clusters behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::catalog::{DestinationType, Service, ServiceKind, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Client, Selection, Target};
use weft_model::{Datacenter, ServiceName};
use weft_names::stats;
use weft_state::StateView;

use super::cluster::UpstreamPolicy;
use super::{
    ClusterId, ConnectionFilter, ConnectionPool, ExtensionFilterRef, HealthCheck, HealthRequest, Limits, ListenerForm,
    ListenerLimits, Listeners, OtlpLog, OutlierDetection, Part, Plan, ProxyId, RetryBudget, Tracing, detection,
    extensions, isolation, keeps_header_case, peers, remote_targets,
};
use crate::address::Bind;
use crate::chain::Chain;
use crate::defaults::Defaults;
use crate::no_effect::EXACT;
use crate::opaque::Opaque;
use crate::restrictions::limits;
use crate::routing::{DefaultTimeout, Routing};
use crate::{Mesh, Notice, effective, names, queries};

/// Envoy's default for the share of the endpoints that outlier detection may eject.
const CONSUL_EJECTION_PERCENT: u32 = 10;

/// The listener of an upstream, to which the local application connects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Outbound {
    /// The name of the upstream: `api`, `api?dc=dc2`. The route table of an HTTP upstream has the same name.
    pub name: String,
    pub protocol: Protocol,
    /// Whether the proxy detects HTTP in the TCP connections.
    pub detects_protocol: bool,
    pub form: ListenerForm,
    pub bind: Bind,
    /// The prefix of the listener's statistics, from which proxies extract the tags of the upstream.
    pub stat_prefix: String,
    /// The cluster of all connections; `None`: the route table selects a cluster for each request.
    pub cluster: Option<ClusterId>,
    /// If not empty, the clusters of the connections with their weights, in place of `cluster`.
    pub split: Vec<(ClusterId, u32)>,
    pub keeps_header_case: bool,
    pub raised: ListenerLimits,
    /// Whether a route may inject delays or errors.
    pub has_faults: bool,
    /// The filters that the user added.
    pub extensions: Vec<ExtensionFilterRef>,
    /// The filters that decide about connections.
    pub connection_filters: Vec<ConnectionFilter>,
    /// Balance connections evenly across the proxy's worker threads.
    pub balance: bool,
    /// Whether a hash of the client's address chooses the endpoint of a TCP connection.
    pub hashes_source: bool,
    /// The access logs that the user added.
    pub logs: Vec<OtlpLog>,
    pub tracing: Option<Tracing>,
    /// The rule by which an isolated proxy refuses and reports all calls itself.
    pub denial: Option<Arc<str>>,
}

/// The route table of an HTTP upstream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteTable {
    /// The name of the upstream.
    pub name: String,
    pub protocol: Protocol,
    /// Whether the table is for the built-in proxy.
    pub is_for_built_in_proxy: bool,
    pub default_timeout: DefaultTimeout,
    pub retries_connects: bool,
    pub routing: Arc<Routing>,
    /// The customization of all clusters of the upstream; see [`ClusterId`].
    pub customization: String,
}

impl RouteTable {
    /// The cluster of a target.
    #[must_use]
    pub fn cluster(&self, target: &Target) -> ClusterId {
        ClusterId { customization: self.customization.clone(), ..ClusterId::plain(target.clone()) }
    }
}

/// The addresses and the names that the listeners of a plan may have. Only another use of one needs a search in the plan.
pub(super) struct Used {
    binds: BTreeSet<Bind>,
    names: BTreeSet<String>,
}

impl Used {
    /// `plan` has no upstream yet.
    pub(super) fn by(plan: &Plan) -> Self {
        let mut binds = BTreeSet::new();
        binds.extend(plan.parts.iter().filter_map(Part::listener).map(|(bind, _)| bind.clone()));
        Self { binds, names: BTreeSet::new() }
    }

    /// See [`Plan::check_bind`].
    pub(super) fn check_bind(&mut self, plan: &Plan, bind: &Bind) -> Result<(), String> {
        if self.binds.insert(bind.clone()) { Ok(()) } else { plan.check_bind(bind) }
    }
}

/// Adds the listener and the clusters of an upstream to the plan of a proxy, or a notice if the upstream cannot have a
/// listener. `upstream` is the effective configuration.
pub(super) fn add(
    (plan, used): (&mut Plan, &mut Used),
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    listeners: &Listeners,
    upstream: &Upstream,
) -> Result<Vec<Part>, String> {
    let bind = bind(upstream)?;
    let (outbound, mut parts) = prepare(plan, mesh, view, about, listeners, upstream, bind)?;
    used.check_bind(plan, &outbound.bind)?;
    let has_name = |part: &Part| matches!(part.inner(), Part::Outbound(known) if known.name == outbound.name);
    if !used.names.insert(outbound.name.clone()) && plan.parts.iter().any(has_name) {
        return Err("another upstream has the same name".into());
    }
    let config = Opaque::new(about, [&upstream.config]);
    let listener = config.text("envoy_listener_json", &mut plan.notices);
    parts.push(extensions::replaced(Part::Outbound(Arc::new(outbound)), listener));
    Ok(parts)
}

/// The listener of an upstream, and the other parts that it needs.
///
/// # Errors
/// The upstream cannot be called. The message is shown to users.
pub(super) fn prepare(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    listeners: &Listeners,
    upstream: &Upstream,
    bind: Bind,
) -> Result<(Outbound, Vec<Part>), String> {
    let (own, derived);
    let chain = if upstream.destination_type == DestinationType::PreparedQuery {
        let (target, failover) = queries::targets(view, &mesh.scope().datacenter, upstream)?;
        own = mesh.chain(view, &target.service);
        derived = own.value.to(target, failover);
        &derived
    } else if upstream.destination_peer.is_empty() {
        own = mesh.chain_in(view, &upstream.destination_name, datacenter(mesh, upstream));
        &own.value
    } else {
        derived = crate::peers::chain(view, datacenter(mesh, upstream), upstream);
        &derived
    };
    prepare_chain(plan, mesh, view, about, listeners, (upstream, names::upstream(upstream), chain), bind)
}

fn datacenter<'a>(mesh: &'a Mesh, upstream: &'a Upstream) -> &'a Datacenter {
    if upstream.datacenter.is_empty() { &mesh.scope().datacenter } else { &upstream.datacenter }
}

/// The address of a sidecar's machine or pod.
pub(super) fn own_address(view: &StateView<'_>, proxy: &ProxyId) -> String {
    let own = view.own_service(&proxy.node, &proxy.id).map(|it| it.value.address.clone()).filter(|it| !it.is_empty());
    own.or_else(|| view.node(&proxy.node).map(|node| node.value.address.clone())).unwrap_or_default()
}

/// The routing with the endpoints of backends that one sidecar calls.
fn for_sidecar(mut routing: Arc<Routing>, view: &StateView<'_>, proxy: &ProxyId) -> Arc<Routing> {
    let is_closed = || view.mesh().is_some_and(|mesh| mesh.transparent_proxy.mesh_destinations_only);
    if routing.all_targets().any(Target::is_plain) && is_closed() {
        routing = Arc::new(routing.with_selections(|Selection { backend, .. }| {
            if backend.service.is_empty() {
                backend.endpoints.clear();
            }
        }));
    }
    let needs_client = |it: &Selection| it.backend.client_affinity || it.backend.node_local;
    if !routing.all_targets().filter_map(|target| target.selection.as_deref()).any(needs_client) {
        return routing;
    }
    let client = Client { node: proxy.node.clone(), address: own_address(view, proxy).into() };
    let own = routing.with_selections(|it| it.client = needs_client(it).then(|| client.clone()));
    Arc::new(own.with_affinity(&client.address))
}

/// Like [`prepare`], for an upstream with this name and discovery chain.
pub(super) fn prepare_chain(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    listeners: &Listeners,
    (upstream, name, chain): (&Upstream, String, &Chain),
    bind: Bind,
) -> Result<(Outbound, Vec<Part>), String> {
    plan.of_entries.extend(chain.notices.iter().cloned());
    let mut notices = Vec::new();
    let config = Opaque::new(about, [&upstream.config]);
    // The upstream may have the name of a prepared query.
    let service =
        chain.compiled.as_ref().map_or_else(|_| upstream.destination_name.clone(), |it| (&it.service_name).into());
    let keeps_header_case = keeps_header_case(view, &service);
    let uses_http2 = !keeps_header_case && upstream.destination_peer.is_empty() && uses_http2(view, &service);
    let mut policy = UpstreamPolicy { keeps_header_case, uses_http2, ..policy(&config, &mut notices) };
    let is_possible = |check: &HealthCheck| match &check.request {
        HealthRequest::Connect => true,
        HealthRequest::Http(_) => policy.protocol.is_http(),
        HealthRequest::Grpc(_) => matches!(policy.protocol, Protocol::Http2 | Protocol::Grpc),
    };
    if policy.health_check.as_ref().is_some_and(|check| !is_possible(check)) {
        let reason = "ActiveHealthCheck has no effect: the service has another protocol than the check";
        notices.push(Notice::new(about, reason));
        policy.health_check = None;
    }
    let balance = config.is("balance_outbound_connections", EXACT, &mut notices).unwrap_or_default();
    let routing = if policy.protocol.is_http() { &chain.requests } else { &chain.connections };
    let routing = reachable(upstream, mesh, view)
        .and_then(|()| routing.clone())
        .map(|routing| routing.for_caller(&plan.service).map_or(routing, Arc::new))
        .map(|routing| match upstream.destination_port.as_str() {
            "" => routing,
            port => Arc::new(routing.at_port(port)),
        })
        .and_then(|routing| known(routing, mesh, view, about, &mut notices));
    let has_one_cluster = |routing: &Arc<Routing>| {
        routing.targets.len() == 1 && routing.targets.values().all(|destination| destination.failover.is_empty())
    };
    policy.cluster_json = config.text("envoy_cluster_json", &mut notices).map(str::to_owned);
    if policy.cluster_json.is_some() && !routing.as_ref().is_ok_and(has_one_cluster) {
        notices.push(Notice::new(about, "envoy_cluster_json has no effect: the upstream has several clusters"));
        policy.cluster_json = None;
    }
    // A peer cannot replace the user's own cluster by several ones.
    let has_routes = policy.protocol.is_http() && policy.cluster_json.is_none();
    let routing = routing.map(|routing| peers::routed(mesh, view, (routing, has_routes), about, &mut notices));
    plan.notices.append(&mut notices);
    let mut routing = routing?;
    let filters = &listeners.extensions.outbound;
    limits::UPSTREAM.check(&upstream.config, policy.protocol)?;
    filters.check(policy.protocol)?;
    let denial;
    (routing, denial) = isolation::visible(plan, mesh, view, about, (routing, policy.protocol.is_http()));
    let denial = denial.filter(|_| listeners.is_sidecar && listeners.form.reports());
    if listeners.is_sidecar {
        routing = for_sidecar(routing, view, &plan.proxy);
    }
    let has_source_ip = routing.has_source_ip();
    if has_source_ip && listeners.is_sidecar {
        let address = own_address(view, &plan.proxy);
        routing = Arc::new(routing.with_source(&address));
        policy.source = (!policy.protocol.is_http()).then(|| address.into());
    }
    if Defaults::of(view).are_consuls() && routing.targets.values().all(|to| to.failover.is_empty()) {
        policy.outliers.max_ejection_percent.get_or_insert(CONSUL_EJECTION_PERCENT);
    }
    policy.is_customized = upstream.destination_type == DestinationType::PreparedQuery;
    policy.remote = remote_targets::targets(mesh, view, &plan.registration, upstream, &routing);
    let (customization, mut parts) = policy.clusters(&name, &routing, plan, view);
    let is_for_built_in_proxy = listeners.form == ListenerForm::BuiltInProxy;
    let table = RouteTable {
        name: name.clone(),
        protocol: policy.protocol,
        is_for_built_in_proxy,
        default_timeout: DefaultTimeout::of(view),
        retries_connects: crate::settings::retries_connects(view),
        routing,
        customization,
    };
    let cluster = (!policy.protocol.is_http()).then(|| table.routing.targets.keys().next()).flatten();
    let has_backends = cluster.is_some() && table.routing.targets.keys().any(|target| target.selection.is_some());
    let split = table.routing.connection_legs().iter().filter(|_| has_backends);
    let of_pool = ListenerLimits { idle_ms: policy.pool.idle_ms, ..ListenerLimits::default() };
    // The routes do not count, because a change of them must not replace the listener.
    let of_service = ListenerLimits::raised(&effective::central_config(view, service.as_str(), &ListenerLimits::KEYS));
    let outbound = Outbound {
        name,
        raised: listeners.raised.max_with(of_service).max_with(of_pool).in_form(listeners.form),
        protocol: policy.protocol,
        detects_protocol: listeners.detects_protocols && detection::is_undeclared(&upstream.config),
        form: listeners.form,
        bind,
        stat_prefix: match upstream.destination_peer.as_str() {
            "" => stats::upstream_prefix(upstream.destination_name.as_str(), datacenter(mesh, upstream).as_str()),
            peer => stats::upstream_prefix(upstream.destination_name.as_str(), peer),
        },
        cluster: cluster.map(|target| table.cluster(target)),
        split: split.map(|leg| (table.cluster(&leg.target), leg.share)).collect(),
        keeps_header_case: policy.keeps_header_case,
        has_faults: policy.protocol.is_http() && (listeners.form.is_uniform() || table.routing.has_faults()),
        extensions: if policy.protocol.is_http() { filters.http.clone() } else { Vec::new() },
        connection_filters: filters.of_connections(policy.protocol),
        balance,
        hashes_source: has_source_ip && !listeners.is_sidecar && listeners.form.hashes_source(),
        logs: filters.logs.clone(),
        tracing: listeners.tracing.clone(),
        denial,
    };
    parts.extend(outbound.denial.clone().map(|rule| {
        if policy.protocol.is_http() {
            Part::DeniedRoutes(rule)
        } else {
            Part::Passthrough(super::Passthrough::Nowhere)
        }
    }));
    // When a port stops speaking HTTP, Envoy's draining connections still need routes to clusters that exist.
    if policy.protocol.is_http() || (has_backends && listeners.is_sidecar && !is_for_built_in_proxy) {
        parts.push(Part::Routes(Arc::new(table)));
    }
    Ok((outbound, parts))
}

/// A service that the proxy itself calls.
pub(super) struct OwnCall {
    pub(super) cluster: ClusterId,
    pub(super) is_grpc: bool,
    /// Whether the service or a failover target has a healthy instance.
    pub(super) has_endpoints: bool,
    /// Whether proxies have the cluster.
    pub(super) is_planned: bool,
}

impl OwnCall {
    /// The name of the cluster. Without a CA, the proxy gets no resources that could use it.
    pub(super) fn cluster_name(&self, view: &StateView<'_>) -> String {
        self.cluster.name(view.trust_domain().unwrap_or_default())
    }
}

/// The protocol with which a proxy itself calls a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnProtocol {
    /// That of the service; HTTP/1.1 if it has `tcp`.
    Any,
    /// gRPC, also if the service has `tcp` or `http2`.
    Grpc,
}

/// Adds the cluster of a service that takes part in each request to the plan. If there is no such cluster or no healthy
/// instance, a notice about `about` says what the `effect` on requests is.
pub(super) fn call_or_failure(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    (about, effect): (&str, &str),
    (proxy, service, protocol): (&Service, &str, OwnProtocol),
) -> OwnCall {
    let upstream = effective::unregistered_upstream(view, proxy, &service.into(), "");
    let call = own_call(plan, mesh, view, about, (proxy.kind, &upstream, protocol)).unwrap_or_else(|reason| {
        plan.notice(about, format!("{reason}; all requests are {effect}"));
        // Proxies do not have this cluster, which counts as a failure of the service.
        let service = upstream.destination_name.clone();
        let datacenter = mesh.scope().datacenter.clone();
        let target = Target { service, datacenter, ..Target::default() }.named_in(view);
        OwnCall { cluster: ClusterId::plain(target), is_grpc: false, has_endpoints: true, is_planned: false }
    });
    if !call.has_endpoints {
        plan.notice(about, format!("{service} has no healthy instance; all requests are {effect}"));
    }
    call
}

/// Adds the cluster of a service that the proxy itself calls to the plan.
fn own_call(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    (kind, upstream, protocol): (ServiceKind, &Upstream, OwnProtocol),
) -> Result<OwnCall, String> {
    let chain = &mesh.chain(view, &upstream.destination_name).value;
    let mut notices = Vec::new();
    let mut policy = policy(&Opaque::new(about, [&upstream.config]), &mut notices);
    if protocol == OwnProtocol::Grpc && policy.protocol != Protocol::Http {
        policy.protocol = Protocol::Grpc;
    } else if !policy.protocol.is_http() {
        policy.protocol = Protocol::Http;
    }
    policy.is_customized = matches!(kind, ServiceKind::TerminatingGateway | ServiceKind::MeshGateway);
    let routing = chain.connections.clone().and_then(|routing| known(routing, mesh, view, about, &mut notices));
    plan.notices.append(&mut notices);
    let routing = peers::routed(mesh, view, (routing?, false), about, &mut Vec::new());
    let (routing, _) = isolation::visible(plan, mesh, view, about, (routing, false));
    policy.remote = remote_targets::targets(mesh, view, &plan.registration, upstream, &routing);
    let (customization, parts) = policy.clusters(about, &routing, plan, view);
    plan.parts.extend(parts);
    let (target, destination) = routing.targets.first_key_value().ok_or("the service has no target")?;
    let failover = destination.failover.iter().map(|(target, _)| target);
    let has_endpoints = std::iter::once(target).chain(failover).any(|target| {
        let mode = policy.remote.get(target).map(|remote| remote.gateway).unwrap_or_default();
        !mesh.endpoints_through(view, target, mode).value.is_empty()
    });
    let cluster = ClusterId { customization, ..ClusterId::plain(target.clone()) };
    Ok(OwnCall { cluster, is_grpc: policy.protocol == Protocol::Grpc, has_endpoints, is_planned: true })
}

fn reachable(upstream: &Upstream, mesh: &Mesh, view: &StateView<'_>) -> Result<(), String> {
    if upstream.destination_name.is_empty() {
        return Err("DestinationName is not set".into());
    }
    if !upstream.destination_peer.is_empty() && view.peer(&upstream.destination_peer).is_none() {
        return Err(format!("peer {:?} is unknown", upstream.destination_peer));
    }
    if !upstream.datacenter.is_empty() && !is_known(mesh, view, &upstream.datacenter) {
        return Err(format!("datacenter {:?} is unknown", upstream.datacenter.as_str()));
    }
    Ok(())
}

fn is_known(mesh: &Mesh, view: &StateView<'_>, datacenter: &Datacenter) -> bool {
    *datacenter == mesh.scope().datacenter || view.datacenters().contains_key(datacenter)
}

pub(super) fn bind(upstream: &Upstream) -> Result<Bind, String> {
    if !upstream.local_bind_socket_path.is_empty() {
        let mode = upstream.local_bind_socket_mode.trim();
        let mode = if mode.is_empty() { Ok(0) } else { u32::from_str_radix(mode, 8) };
        let mode = mode.ok().filter(|mode| *mode <= 0o777);
        let mode = mode.ok_or_else(|| {
            format!("LocalBindSocketMode {:?} is not an octal file mode", upstream.local_bind_socket_mode)
        })?;
        return Ok(Bind::Pipe { path: upstream.local_bind_socket_path.clone(), mode });
    }
    Bind::tcp(upstream.bind_address(), upstream.local_bind_port)
}

/// Handles targets in unknown datacenters and at unknown peers: failover skips them, and an upstream without any other
/// target is refused.
fn known(
    routing: Arc<Routing>,
    mesh: &Mesh,
    view: &StateView<'_>,
    about: &str,
    notices: &mut Vec<Notice>,
) -> Result<Arc<Routing>, String> {
    let fault = |target: &Target| {
        if !target.peer.is_empty() {
            return view.peer(&target.peer).is_none().then(|| format!("the unknown peer {:?}", target.peer));
        }
        (!is_known(mesh, view, &target.datacenter))
            .then(|| format!("the unknown datacenter {:?}", target.datacenter.as_str()))
    };
    notices.extend(peers::unexported(view, &routing, about));
    let faults: Vec<String> = routing.targets.keys().filter_map(fault).collect();
    if let Some(first) = faults.first() {
        if faults.len() == routing.targets.len() {
            return Err(format!("the service-resolver redirects to {first}"));
        }
        let report = |fault| Notice::new(about, format!("requests to {fault} fail"));
        notices.extend(faults.iter().map(report));
    }
    let standby = || routing.targets.values().flat_map(|destination| &destination.failover);
    let unknown: Vec<String> = standby().filter_map(|(target, _)| fault(target)).collect();
    if unknown.is_empty() {
        return Ok(routing);
    }
    notices.extend(unknown.iter().map(|fault| Notice::new(about, format!("failover skips {fault}"))));
    let mut routing = Routing::clone(&routing);
    for destination in routing.targets.values_mut() {
        destination.failover.retain(|(target, _)| fault(target).is_none());
    }
    Ok(Arc::new(routing))
}

/// Whether sidecars call a service of the protocol `http` with HTTP/2.
fn uses_http2(view: &StateView<'_>, service: &ServiceName) -> bool {
    view.service_defaults(service.as_str()).is_some_and(|defaults| defaults.http2_between_sidecars)
}

fn policy(config: &Opaque<'_>, notices: &mut Vec<Notice>) -> UpstreamPolicy {
    UpstreamPolicy {
        protocol: config.text("protocol", notices).map_or(Protocol::Tcp, Protocol::parse),
        connect_timeout_ms: config.number("connect_timeout_ms", notices).filter(|ms| *ms > 0),
        limits: Limits::read(config, notices),
        retry_budget: RetryBudget::read(config, notices),
        outliers: OutlierDetection::read(config, notices),
        health_check: HealthCheck::read(config, notices),
        cluster_json: None,
        pool: ConnectionPool::read(config, notices),
        keeps_header_case: false,
        uses_http2: false,
        is_customized: false,
        source: None,
        remote: BTreeMap::new(),
    }
}
