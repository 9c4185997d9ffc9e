//! What ingress and API gateways have in common: the upstreams of a sidecar, behind listeners for clients outside the
//! mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde_json::{Map, Value};
use weft_model::ServiceName;
use weft_model::config_entry::{Protocol, SourceRule, TcpRouteService, TlsBackend, TlsDirection};
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::addresses::distinct;
use super::misdirected::{self, Tables};
use super::{
    ClientAddress, ClientLimit, EdgeChain, EdgeHttp, EdgeListener, EdgeRoutes, EdgeTls, EdgeTraffic, Gateway,
    GatewayAddress, GatewayPart, LeafRequest, PolicyFilters, ProxyHeader, RouteGroup, SecretRef, SharedHost,
    TlsBackendCluster, VirtualHost,
};
use crate::address::Bind;
use crate::defaults::Defaults;
use crate::gateway::hosts;
use crate::opaque::Opaque;
use crate::plan::filters::Extensions;
use crate::plan::{
    Cluster, ExtensionKind, ListenerForm, ListenerLimits, Listeners, Outbound, Part, Plan, RouteTable, outbound,
    telemetry,
};
use crate::routing::{Action, Criteria, DefaultTimeout, PathCriterion, Respond, Route};
use crate::settings::TlsRules;
use crate::{Mesh, Notice, effective};

/// The plan of an ingress or API gateway while it is built.
pub(super) struct Edge<'a> {
    pub(super) plan: &'a mut Plan,
    pub(super) mesh: &'a Mesh,
    pub(super) view: &'a StateView<'a>,
    gateway: &'a Gateway<'a>,
    listeners: Listeners,
    pub(super) tls_backends: &'a [TlsBackend],
    /// The value of [`EdgeRoutes::reserved_headers`] for all route tables.
    pub(super) reserved_headers: BTreeSet<String>,
    /// The services that the gateway calls, each with the settings that it was added with.
    upstreams: BTreeMap<ServiceName, (Settings, Result<Upstream, String>)>,
    /// The hosts of the certificate from the mesh's CA; `None` if no listener uses it.
    certified: Option<BTreeSet<String>>,
    /// The route tables, which become parts of the plan once all listeners are known.
    tables: Tables,
    /// The rate limits that these tables name.
    client_limits: BTreeSet<ClientLimit>,
    trusted_hops: u32,
    client_address: ClientAddress,
    proxy_header: ProxyHeader,
}

/// Keys of an upstream's `Config` map.
type Settings = Map<String, Value>;

/// A service that a gateway calls.
#[derive(Clone)]
pub(super) struct Upstream {
    pub(super) outbound: Arc<Outbound>,
    /// The routes of an HTTP service.
    pub(super) table: Option<Arc<RouteTable>>,
}

impl<'a> Edge<'a> {
    /// Begins the plan of a gateway by reading the settings that all its listeners share.
    pub(super) fn new(plan: &'a mut Plan, mesh: &'a Mesh, view: &'a StateView<'a>, gateway: &'a Gateway<'a>) -> Self {
        let config = Opaque::new(&gateway.about, [&gateway.config]);

        // The default is one trusted hop with `ConsulDefaults`, and otherwise none.
        let declared_hops = config.small("xff_num_trusted_hops", &mut plan.notices);
        let trusted_hops: u32 = declared_hops.unwrap_or_else(|| Defaults::of(view).are_consuls().into());
        let has_proxy_protocol = config.flag("proxy_protocol", &mut plan.notices).unwrap_or_default();
        let proxy_header = if has_proxy_protocol { ProxyHeader::Required } else { ProxyHeader::Absent };

        let client_address = ClientAddress {
            // A hop that nobody has declared may not exist, and clients could then name any address.
            ignores_hops: declared_hops.is_none() && trusted_hops > 0,
            is_forwarded: has_proxy_protocol || declared_hops > Some(0),
            is_in_header: declared_hops > Some(0),
            listens_on_ipv6: gateway.addresses.iter().any(|address| address.ip.is_ipv6()),
            lacks_ipv6: false,
        };

        let tracing = telemetry::add_tracing(plan, &config);
        let extensions = Extensions { outbound: gateway.filters.clone(), ..Extensions::default() };
        let listeners = Listeners {
            form: gateway.form,
            tracing,
            extensions,
            raised: ListenerLimits::default(),
            is_sidecar: false,
            detects_protocols: false,
            is_adaptive: gateway.is_adaptive(view),
        };

        Self {
            plan,
            mesh,
            view,
            gateway,
            listeners,
            tls_backends: &[],
            reserved_headers: BTreeSet::new(),
            upstreams: BTreeMap::new(),
            certified: None,
            tables: Tables::new(),
            client_limits: BTreeSet::new(),
            trusted_hops,
            client_address,
            proxy_header,
        }
    }

    /// Adds the clusters of a service. `settings` replace keys of the upstream's `Config` map.
    ///
    /// # Errors
    /// The service cannot be called in this way. The message is shown to users.
    pub(super) fn upstream(
        &mut self,
        service: &ServiceName,
        is_http: bool,
        settings: Settings,
    ) -> Result<Upstream, String> {
        let about = format!("upstream {service} of {}", self.gateway.service.id);
        if let Some((known, upstream)) = self.upstreams.get(service) {
            if *known != settings {
                self.plan
                    .notice(about, "listeners give the service different health checks; those of the first one apply");
            }
            return upstream.clone();
        }
        let upstream = self.add_upstream(&about, service, is_http, &settings);
        self.upstreams.insert(service.clone(), (settings, upstream.clone()));
        upstream
    }

    /// Plans a service like the upstream of a sidecar, and adds its clusters to the plan. Fails if the service does not
    /// have the expected kind of protocol.
    fn add_upstream(
        &mut self,
        about: &str,
        service: &ServiceName,
        is_http: bool,
        settings: &Settings,
    ) -> Result<Upstream, String> {
        let mut upstream = effective::unregistered_upstream(self.view, self.gateway.service, service, "");
        upstream.config.extend(settings.clone());
        // The upstream has no listener of its own, so this address is not used.
        let bind = Bind::Tcp { ip: Ipv4Addr::UNSPECIFIED.into(), port: 1 };
        let (outbound, parts) =
            outbound::prepare(self.plan, self.mesh, self.view, about, &self.listeners, &upstream, bind)?;

        if outbound.protocol.is_http() != is_http {
            return Err(format!(
                "UpstreamConfig of the gateway gives {service} the protocol {}",
                outbound.protocol.as_str()
            ));
        }

        // The route table is returned instead of added, because it becomes a part of the gateway's own tables. The
        // cluster of a backend that expects TLS needs further parts.
        let mut table = None;
        for part in parts {
            if let Part::Routes(routes) = part {
                table = Some(routes);
            } else if is_http
                && let Some(cluster) = part.cluster()
                && let Some(backend) =
                    self.tls_backends.iter().find(|backend| backend.name == cluster.id.target.service.as_str())
            {
                self.add_tls_backend(about, backend, cluster);
            } else {
                self.plan.parts.insert(part);
            }
        }
        Ok(Upstream { outbound: Arc::new(outbound), table })
    }

    fn add_tls_backend(&mut self, about: &str, backend: &TlsBackend, cluster: &Arc<Cluster>) {
        let traffic = self.tcp(&backend.services).unwrap_or_else(|why| {
            self.plan.notice(about, format!("the requests for {} fail: {why}", backend.name));
            EdgeTraffic::Split(Vec::new())
        });
        let names = Some(backend.subject_alt_names.clone()).filter(|names| !names.is_empty());
        self.plan.add_gateway_part(GatewayPart::TlsBackend(Box::new(TlsBackendCluster {
            cluster: Arc::clone(cluster),
            traffic,
            server_name: backend.sni.clone(),
            roots: backend.ca_certificates.clone(),
            names: names.unwrap_or_else(|| vec![backend.sni.clone()]),
            form: self.listeners.form,
        })));
    }

    /// Adds the clusters of services that get connections, and returns the traffic of the filter chain that uses them.
    pub(super) fn tcp(&mut self, services: &[TcpRouteService]) -> Result<EdgeTraffic, String> {
        let mut legs = Vec::new();
        for service in services {
            let name = service.name.as_str().into();
            crate::gateway::check_protocol(self.view, &name, false)?;
            legs.push((self.upstream(&name, false, Map::new())?.outbound, service.weight));
        }
        Ok(if let [(only, _)] = &legs[..] { EdgeTraffic::Tcp(Arc::clone(only)) } else { EdgeTraffic::Split(legs) })
    }

    /// Adds a route table that requires no JWTs, and returns the traffic of the filter chain that uses it.
    pub(super) fn http(&mut self, name: String, hosts: Vec<VirtualHost>) -> EdgeTraffic {
        let groups = hosts.iter().flat_map(|host| &host.groups);
        let keeps_header_case = self.keeps_header_case(groups.flat_map(|group| group.clusters.keys()));
        let hosts = hosts.into_iter().map(|host| SharedHost(self.complete(host).into())).collect();
        self.add_table(name, hosts, false, keeps_header_case)
    }

    /// Gives a virtual host the settings that all hosts of the gateway have.
    pub(super) fn complete(&self, host: VirtualHost) -> VirtualHost {
        let mut filters = self.listeners.extensions.outbound.http.iter();
        let has_shared_limit = filters.any(|filter| filter.kind == ExtensionKind::SharedLimit);
        let is_for_built_in_proxy = self.listeners.form == ListenerForm::BuiltInProxy;
        VirtualHost {
            has_shared_limit,
            is_for_built_in_proxy,
            default_timeout: DefaultTimeout::of(self.view),
            redelivers: self.listeners.is_adaptive,
            retries_connects: crate::settings::retries_connects(self.view),
            client_address: self.client_address,
            ..host
        }
    }

    /// Whether the service of one of these targets needs the case of header names.
    pub(super) fn keeps_header_case<'t>(&self, targets: impl Iterator<Item = &'t Target>) -> bool {
        let mut called = targets.filter_map(|target| self.upstreams.get(&target.service));
        called.any(|(_, upstream)| upstream.as_ref().is_ok_and(|upstream| upstream.outbound.keeps_header_case))
    }

    /// Adds a route table, and returns the traffic of the filter chain that uses it.
    pub(super) fn add_table(
        &mut self,
        name: String,
        hosts: Vec<SharedHost>,
        has_tokens: bool,
        keeps_header_case: bool,
    ) -> EdgeTraffic {
        let of_envoy = hosts.iter().filter(|host| !host.is_for_built_in_proxy);
        let body_limits: BTreeSet<u64> =
            of_envoy.flat_map(|host| &host.groups).filter_map(|group| group.body_limit).collect();
        for bytes in &body_limits {
            self.plan.add_gateway_part(GatewayPart::BodyLimit(*bytes));
        }

        let groups = || hosts.iter().flat_map(|host| &host.groups);
        self.client_limits.extend(groups().filter_map(|group| group.client_limit.clone()));

        // Checks and rate limits use the listener's client address, so the listener must not trust undeclared hops.
        let policy_filters = PolicyFilters::of(groups());
        let distrusts_hops = self.client_address.ignores_hops && policy_filters != PolicyFilters::default();

        let filters = &self.listeners.extensions.outbound;
        let http = EdgeHttp {
            routes: name.clone(),
            form: self.listeners.form,
            has_tokens,
            keeps_header_case,
            limits: self.gateway.limits,
            trusted_hops: if distrusts_hops { 0 } else { self.trusted_hops },
            client_address: self.client_address,
            has_grpc_web: false,
            body_limits,
            policy_filters,
            extensions: filters.http.clone(),
            connection_filters: filters.of_connections(Protocol::Http),
            logs: filters.logs.clone(),
            tracing: self.listeners.tracing.clone(),
        };
        self.tables.insert(name, hosts);
        EdgeTraffic::Http(http)
    }

    /// Adds a listener on this port of each of the gateway's addresses. Their names begin with `prefix`.
    pub(super) fn listen(&mut self, prefix: &str, port: u16, chains: &[EdgeChain]) {
        misdirected::add(chains, &mut self.tables);
        let addresses = self.gateway.addresses.iter().map(|address| GatewayAddress { port, ..address.clone() });
        for address in distinct(addresses.collect()) {
            self.add_listener(prefix, Bind::Tcp { ip: address.ip, port }, chains);
        }
    }

    fn add_listener(&mut self, prefix: &str, bind: Bind, chains: &[EdgeChain]) {
        let listener = EdgeListener {
            name: format!("{prefix}:{bind}"),
            bind,
            chains: chains.to_vec(),
            form: self.listeners.form,
            proxy_header: self.proxy_header,
            lacks_ipv6: false,
        };
        self.plan.add_gateway_part(GatewayPart::Listener(listener));
    }

    /// The certificate from the mesh's CA, which is then also valid for these hosts.
    pub(super) fn builtin_certificate(&mut self, names: impl IntoIterator<Item = String>) -> SecretRef {
        self.certified.get_or_insert_default().extend(names.into_iter().filter(|name| name != hosts::ANY));
        SecretRef { name: LeafRequest::Hosts(BTreeSet::new()).secret(), server: None }
    }

    /// Completes the plan with the route tables, the request for a certificate from the mesh's CA, and readiness
    /// listeners. The gateway's health check connects to its registered port, so a listener there answers `/ready`,
    /// unless the config entry (`ports`) or `envoy_ready_bind_addr` already uses that port.
    pub(super) fn finish(mut self, ports: &BTreeSet<u16>) {
        self.plan.leaves.extend(self.certified.take().map(LeafRequest::Hosts));

        // The health checks of a load balancer have a PROXY protocol header; those of agents and kubelets have none.
        let is_optional = self.proxy_header == ProxyHeader::Required && self.listeners.form.has_optional_proxy_header();
        self.proxy_header = if is_optional { ProxyHeader::Optional } else { ProxyHeader::Absent };
        // A health check calls no service.
        self.listeners.extensions = Extensions::default();

        let of_bootstrap = Opaque::new("", [&self.gateway.config]).text("envoy_ready_bind_addr", &mut Vec::new());
        let of_bootstrap = of_bootstrap.and_then(|text| text.parse::<SocketAddr>().ok()).map(|address| address.port());
        let gateway = self.gateway;
        let free = gateway
            .addresses
            .iter()
            .filter(|address| !ports.contains(&address.port) && Some(address.port) != of_bootstrap);
        for bind in free.filter_map(|address| address.bind().ok()) {
            let ready = respond(PathCriterion::Exact("/ready".to_owned()), 200, "LIVE\n", Vec::new());
            let traffic = self.http("ready".to_owned(), vec![any_host("ready", ready)]);
            let chain = EdgeChain { server_names: Vec::new(), tls: None, traffic, sources: SourceRule::default() };
            self.add_listener("ready", bind, &[chain]);
        }

        if !self.client_limits.is_empty() {
            self.plan.add_gateway_part(GatewayPart::ClientLimits(self.client_limits));
        }
        for (name, hosts) in self.tables {
            let reserved_headers = self.reserved_headers.clone();
            self.plan.add_gateway_part(GatewayPart::Routes(EdgeRoutes { name, hosts, reserved_headers }));
        }
    }
}

impl Upstream {
    /// The routes of an HTTP service as its sidecars have them.
    pub(super) fn routes(&self) -> RouteGroup {
        let mut group = RouteGroup::without_clusters(Vec::new());
        if let Some(table) = &self.table {
            group.protocol = table.protocol;
            group.hosts.insert(hosts::ANY.to_owned());
            group.routes.clone_from(&table.routing.routes);
            group.failover_targets = table.routing.failover_targets();
            group.clusters =
                table.routing.targets.keys().map(|target| (target.clone(), table.cluster(target))).collect();
        }
        group
    }

    /// Whether gRPC calls can reach the service.
    pub(super) fn speaks_http2(&self) -> bool {
        matches!(self.outbound.protocol, Protocol::Grpc | Protocol::Http2)
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.outbound.protocol == Protocol::Grpc
    }
}

/// The TLS of a listener. Clients outside the mesh may use TLS 1.2 unless `versions` say otherwise.
pub(super) fn tls(
    mut versions: TlsDirection,
    certificates: Vec<SecretRef>,
    about: &str,
    notices: &mut Vec<Notice>,
) -> EdgeTls {
    if matches!(versions.tls_min_version.as_str(), "" | "TLS_AUTO") {
        "TLSv1_2".clone_into(&mut versions.tls_min_version);
    }
    let rules = TlsRules::read(Some(&versions), about, notices);
    EdgeTls { rules, certificates, client_roots: String::new(), verify_depth: None }
}

/// A route that the gateway answers itself.
pub(super) fn respond(path: PathCriterion, status: u32, body: &str, headers: Vec<(String, String)>) -> Route {
    let action = Action::Respond(Respond { status, body: body.to_owned(), headers });
    Route { name: String::new(), criteria: Criteria { path, ..Criteria::any() }, callers: Vec::new(), action }
}

/// The virtual host for all hosts without one of their own.
pub(super) fn any_host(name: &str, route: Route) -> VirtualHost {
    let domains = vec![hosts::ANY.to_owned()];
    let groups = vec![RouteGroup::without_clusters(vec![route])];
    VirtualHost { name: name.to_owned(), domains, groups, ..VirtualHost::default() }
}
