//! Plans the configuration of one proxy as parts, such as a listener or a cluster. All decisions that depend on the
//! proxy are made here, and the parts contain the results as values. Proxies with equal parts therefore share the
//! resources built from them.
//!
//! ```text
//! effective configuration, chains of upstreams ─> Plan { parts, notices }
//! ```

pub(crate) mod application;
mod authorizer;
mod bound_sources;
mod callout;
mod claims;
mod closed_ports;
mod cluster;
mod denied;
mod destinations;
mod detection;
mod exposed;
mod extensions;
mod filters;
mod further_ports;
mod gateway;
mod health_check;
mod inbound;
mod instance_routes;
mod instances;
mod isolation;
mod jwt;
mod listener_form;
mod listener_limits;
pub(crate) mod notices;
mod on_demand;
mod outbound;
mod peers;
mod proxyless;
mod rate_limits;
mod remote_instances;
mod remote_targets;
pub(crate) mod resilience;
mod server_names;
mod sidecar;
mod telemetry;
mod template;
mod transparent;
mod upstreams;
mod virtual_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use weft_model::catalog::{Service, Upstream};
use weft_model::{NodeName, ServiceId, ServiceName};
use weft_names::spiffe;
use weft_state::StateView;

use crate::address::Bind;
use crate::revoked::RootsWithRevoked;
use crate::{Mesh, Notice, names};

use filters::Extensions;

pub use application::{LocalApp, ProxyProtocol, Source, hides_callers};
pub use authorizer::{AuthorizationService, Authorizer, CheckHeaders, LocalAuthorizer};
pub use closed_ports::closed_ports;
pub(crate) use cluster::locality;
pub use cluster::{
    AggregateCluster, Cluster, ClusterId, ConnectionPool, Limits, OutlierDetection, PathSupport, RetryBudget,
};
pub use denied::{called_service, denying_rule};
pub use destinations::{CalledHosts, NetworkChain};
pub use detection::detects_protocols;
pub use exposed::{ExposedPath, ExposedPort};
pub use extensions::{Extension, ExtensionFilterRef, ExtensionKind, ExtensionSettings, HeaderProcessor, PatchedPart};
pub use filters::ConnectionFilter;
pub use gateway::*;
pub use health_check::{HealthCheck, HealthRequest};
pub use inbound::{Inbound, Linked, UnusedFilters, application_cluster};
pub use inbound::{is_permissive, is_written_permissive};
pub use instance_routes::routes_calls_to_instances;
pub use instances::{InstanceRequests, is_called_by_address};
pub(crate) use isolation::asks_for_isolation;
pub use isolation::{ISOLATED, REFUSED, can_be_hidden, closed_service, hidden_from};
pub use jwt::{TokenLocation, TokenProvider, Tokens, VerificationKeys, header_spellings};
pub use listener_form::ListenerForm;
pub use listener_limits::ListenerLimits;
pub use on_demand::{Asked, Coverage, destinations_of, is_on_demand, is_on_demand_after_restart};
pub(crate) use on_demand::{Owners, forget_after_ms, owners};
pub use outbound::{Outbound, RouteTable};
pub use peers::{PeerService, TrustBundle};
pub use proxyless::{GrpcServer, ProxylessPart};
pub use rate_limits::{CallerKey, Limited, RateLimit, RateLimits, SharedLimit};
pub use remote_targets::Pings;
pub use resilience::delivery_mark;
pub use server_names::ServerNameListener;
pub(crate) use telemetry::check_tracing;
pub use telemetry::{Collector, CollectorProtocol, OtlpLog, Tracer, Tracing};
pub use template::Template;
pub use transparent::{CalledAddress, PEER_SERVICES_MAX, Passthrough, TransparentChain, TransparentListener};
pub use upstreams::PlannedUpstream;

/// Identifies a proxy by its node and instance id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProxyId {
    pub node: NodeName,
    pub id: ServiceId,
}

impl fmt::Display for ProxyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.id)
    }
}

/// The planned configuration of one proxy, with notices about settings that are ignored or replaced.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub proxy: ProxyId,
    /// The service that the proxy represents. Its certificate has the identity of this service.
    pub service: ServiceName,
    pub parts: BTreeSet<Part>,
    pub(crate) registration: Arc<Service>,
    /// The certificates that a gateway needs besides that of its service, also those that are withheld.
    pub leaves: BTreeSet<LeafRequest>,
    /// Settings of the proxy's registration that are ignored or replaced.
    pub notices: Vec<Notice>,
    /// Settings that are ignored or replaced in the config entries of the proxy's service and its upstreams.
    pub of_entries: Vec<Notice>,
    /// The upstreams that have no listener, by name, each with its element of `notices`.
    pub omitted: BTreeMap<String, Notice>,
    /// The notice that says why a port of a sidecar has no public listener.
    pub closed: Option<Notice>,
    /// Keeps the virtual hosts of an API gateway cached for its next plan.
    http_routes: Option<CachedRoutes>,
}

/// A part of a proxy's planned configuration, from which xDS resources are built. It has all settings that are specific
/// to the proxy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The root certificates with which a proxy verifies other proxies.
    Roots,
    /// The root certificates of cluster peers.
    TrustBundle(TrustBundle),
    /// Either of these for the built-in proxy, with the revoked holders.
    RootsWithRevoked(Arc<RootsWithRevoked>),
    /// The public listener.
    Inbound(Arc<Inbound>),
    /// The cluster of the application behind the sidecar.
    LocalApp(Arc<LocalApp>),
    /// The listener of a path that anybody can call.
    Exposed(Arc<ExposedPort>),
    /// The rate limits of the public listener.
    RateLimits(Arc<RateLimits>),
    /// The rate limit that all instances of the service share.
    SharedLimit(Arc<SharedLimit>),
    /// The verification of JWTs by the public listener.
    Tokens(Arc<Tokens>),
    /// The service that decides about the requests to the public listener.
    Authorizer(Arc<Authorizer>),
    /// The cluster of an authorization service on the machine of the proxy.
    LocalAuthorizer(LocalAuthorizer),
    /// The settings of an HTTP filter that the user added.
    Extension(Arc<Extension>),
    /// The cluster of a collector of spans or access logs.
    Collector(Collector),
    /// The JSON of [`Tracing::Custom`]. This part has no resource, only a notice if the JSON is invalid.
    CustomTracing(Arc<str>),
    /// The listener of an upstream.
    Outbound(Arc<Outbound>),
    /// The listener of upstreams that TLS clients choose by a server name.
    ServerNames(Arc<ServerNameListener>),
    /// The listener to which the connections of the application are redirected.
    Transparent(Arc<TransparentListener>),
    /// The cluster for connections that a transparent proxy does not balance.
    Passthrough(Passthrough),
    /// The route table with which a transparent proxy refuses requests by the rule with this name.
    DeniedRoutes(Arc<str>),
    /// The route table of an HTTP upstream.
    Routes(Arc<RouteTable>),
    /// The cluster of a target.
    Cluster(Arc<Cluster>),
    /// The cluster of a target with failover targets.
    Aggregate(Arc<AggregateCluster>),
    /// The endpoints of a cluster.
    Endpoints(ClusterId),
    /// Replaces [`Self::Endpoints`] for a target behind mesh gateways.
    Paths(Box<ClusterId>, crate::gateway_paths::PathChoice),
    /// A part that only ingress, API and terminating gateways have.
    Gateway(Arc<GatewayPart>),
    /// A listener of a mesh gateway.
    MeshGateway(Arc<MeshGatewayListener>),
    /// A cluster of a mesh gateway, with its endpoints.
    Hop(Arc<Hop>),
    /// A part that only gRPC programs without a sidecar have.
    Proxyless(Arc<ProxylessPart>),
    /// A part whose resources the user changes.
    Patched(Arc<PatchedPart>),
}

/// The settings that the listeners of a proxy share.
#[derive(Debug)]
struct Listeners {
    form: ListenerForm,
    tracing: Option<Tracing>,
    extensions: Extensions,
    raised: ListenerLimits,
    is_sidecar: bool,
    /// Whether the proxy detects the protocols of upstreams that declare none.
    detects_protocols: bool,
    /// The setting `adaptive_resilience`.
    is_adaptive: bool,
}

/// Plans the configuration of a sidecar or gateway with listeners of this form. `None` if the instance does not exist or
/// is neither.
#[must_use]
pub fn plan(mesh: &Mesh, view: &StateView<'_>, proxy: &ProxyId, form: ListenerForm) -> Option<Plan> {
    plan_without(mesh, view, proxy, form, &BTreeSet::new(), None)
}

/// Like [`plan`], for a terminating gateway that does not get the leaves of the services in `withheld`, or for a
/// sidecar that can ask for its destinations and has `asked` for these.
#[must_use]
pub fn plan_without(
    mesh: &Mesh,
    view: &StateView<'_>,
    proxy: &ProxyId,
    form: ListenerForm,
    withheld: &BTreeSet<ServiceName>,
    asked: Option<&Asked>,
) -> Option<Plan> {
    let service = view.own_service(&proxy.node, &proxy.id)?.value;
    let mut plan = Plan::empty(proxy, &service)?;
    if service.kind.is_gateway() {
        gateway::add(&mut plan, mesh, view, &service, form, withheld);
        return Some(plan);
    }
    if form == ListenerForm::Proxyless {
        return proxyless::whole(plan, mesh, view);
    }
    sidecar::whole(plan, mesh, view, form, asked)
}

/// The subject of the notices about an upstream.
fn about_upstream(proxy: &ServiceId, upstream: &Upstream) -> String {
    format!("upstream {} of {proxy}", names::upstream(upstream))
}

/// Whether the HTTP/1.1 headers of calls to a service keep the upper and lower case of their names.
fn keeps_header_case(view: &StateView<'_>, service: &ServiceName) -> bool {
    view.service_defaults(service.as_str()).is_some_and(|defaults| defaults.preserve_header_case)
}

/// A notice if the SPIFFE ID of the service is not valid by the SPIFFE specification. Most such IDs work within the
/// mesh, because weft controls both ends of each connection.
pub(crate) fn identity(service: &ServiceName, mesh: &Mesh) -> Option<Notice> {
    let names = [("service", service.local()), ("datacenter", mesh.scope().datacenter.as_str())];
    let (what, name) = names.into_iter().find(|(_, name)| !spiffe::is_standard_segment(name))?;
    let effect = match spiffe::check_segment(name) {
        Ok(()) => "SPIFFE implementations other than weft may refuse the certificates",
        Err(_) => "its proxies get no certificates",
    };
    let reason = format!(
        "the {what} name {name:?} is not valid in a SPIFFE ID, so {effect}; use only letters, digits, '.', '-' and '_'"
    );
    Some(Notice::new(format!("certificates of {service}"), reason))
}

impl Part {
    /// This part without the changes of the user.
    #[must_use]
    pub fn inner(&self) -> &Self {
        if let Self::Patched(patched) = self { &patched.part } else { self }
    }

    /// The cluster that this part describes, also if the user changes it.
    #[must_use]
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        if let Self::Cluster(cluster) = self.inner() { Some(cluster) } else { None }
    }

    /// The cluster whose endpoints this part describes.
    #[must_use]
    pub fn endpoints_of(&self) -> Option<&ClusterId> {
        if let Self::Paths(id, _) = self {
            Some(id)
        } else if let Self::Endpoints(id) = self {
            Some(id)
        } else {
            None
        }
    }

    /// The address on which this part listens, and a description of the listener.
    fn listener(&self) -> Option<(&Bind, String)> {
        let part = self.inner();
        if let Self::Outbound(outbound) = part {
            Some((&outbound.bind, format!("upstream {}", outbound.name)))
        } else if let Self::Inbound(inbound) = part {
            let port = if inbound.port.is_empty() { String::new() } else { format!(" of port {}", inbound.port) };
            Some((&inbound.bind, format!("the public listener{port}")))
        } else if let Self::Exposed(exposed) = part {
            Some((&exposed.bind, format!("the exposed path {}", exposed.first.path)))
        } else if let Self::ServerNames(listener) = part {
            Some((&listener.bind, "the listener of upstreams with server names".to_owned()))
        } else if let Self::Transparent(listener) = part {
            Some((&listener.bind, "the listener for all connections of the application".to_owned()))
        } else {
            None
        }
    }
}

impl Plan {
    /// `None` if the instance is neither a sidecar nor a gateway.
    fn empty(proxy: &ProxyId, registration: &Arc<Service>) -> Option<Self> {
        Some(Self {
            proxy: proxy.clone(),
            service: registration.proxy_identity()?.clone(),
            parts: BTreeSet::from([Part::Roots]),
            registration: Arc::clone(registration),
            leaves: BTreeSet::new(),
            notices: Vec::new(),
            of_entries: Vec::new(),
            omitted: BTreeMap::new(),
            closed: None,
            http_routes: None,
        })
    }

    /// Checks that no other listener has this address, because Envoy would reject the whole update.
    fn check_bind(&self, bind: &Bind) -> Result<(), String> {
        let is_elsewhere = |part: &&Part| matches!(part.inner(), Part::Outbound(other) if other.bind != *bind);
        let mut listeners = self.parts.iter().filter(|part| !is_elsewhere(part)).filter_map(Part::listener);
        match listeners.find(|(known, _)| *known == bind) {
            Some((_, listener)) => Err(format!("{listener} already listens on {bind}")),
            None => Ok(()),
        }
    }

    /// Returns the value, or adds a notice that says why the calls are refused.
    fn ok_or_refuse<T>(&mut self, about: &str, result: Result<T, String>) -> Option<T> {
        if let Err(why) = &result {
            self.notice(about, format!("{why}; the calls are refused"));
        }
        result.ok()
    }

    pub(crate) fn notice(&mut self, about: impl Into<String>, reason: impl Into<String>) {
        self.notices.push(Notice::new(about, reason));
    }
}
