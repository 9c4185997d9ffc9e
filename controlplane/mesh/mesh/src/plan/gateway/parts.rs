//! The parts that only ingress, API and terminating gateways have.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{Protocol, SourceRule};
use weft_model::discovery_chain::Target;

use super::TokenRequirement;
use super::{ClientLimit, PolicyFilters, RouteAuthorizer};
use crate::address::Bind;
use crate::authz::Expr;
use crate::gateway::hosts;
use crate::plan::{
    Cluster, ClusterId, ConnectionFilter, ExtensionFilterRef, Inbound, ListenerForm, ListenerLimits, OtlpLog, Outbound,
    Tokens, Tracing,
};
use crate::routing::{Balance, DefaultTimeout, HeaderEdits, Route};
use crate::settings::TlsRules;

/// A part of the configuration of an ingress, API or terminating gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GatewayPart {
    /// A listener for clients outside the mesh.
    Listener(EdgeListener),
    /// The route table of such a listener.
    Routes(EdgeRoutes),
    /// The verification of JWTs by these listeners.
    Tokens(EdgeTokens),
    /// The filter that limits request bodies to this number of bytes.
    BodyLimit(u64),
    /// The rate limits for each client that routes name.
    ClientLimits(BTreeSet<ClientLimit>),
    /// A certificate that does not come from the mesh's CA.
    Secret(GatewaySecret),
    /// The listener of a terminating gateway.
    Terminating(TerminatingListener),
    /// The route table of an HTTP service behind a terminating gateway, with its intentions.
    LinkedRoutes(Arc<Inbound>),
    /// The cluster and the endpoints of a service behind a terminating gateway.
    LinkedCluster(Box<LinkedCluster>),
    /// The cluster of an application that expects TLS from an API gateway.
    TlsBackend(Box<TlsBackendCluster>),
}

/// A cluster whose TLS connections run inside TCP connections of the mesh.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TlsBackendCluster {
    pub cluster: Arc<Cluster>,
    /// Where the connections go.
    pub traffic: EdgeTraffic,
    pub server_name: String,
    /// The CA certificates in PEM; empty: any certificate is accepted.
    pub roots: String,
    /// The host names and URIs of which the application's certificate needs one. Never empty.
    pub names: Vec<String>,
    pub form: ListenerForm,
}

/// A certificate from the mesh's CA that a gateway needs besides the leaf of its own service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LeafRequest {
    /// The leaf of a service behind a terminating gateway.
    Linked(ServiceName),
    /// A leaf of the gateway's service that is also valid for these host names and IP addresses.
    Hosts(BTreeSet<String>),
}

/// A listener for clients outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeListener {
    pub name: String,
    pub bind: Bind,
    pub chains: Vec<EdgeChain>,
    pub form: ListenerForm,
    pub proxy_header: ProxyHeader,
    /// Whether the proxy is an Envoy whose kernel lacks IPv6.
    pub lacks_ipv6: bool,
}

/// Whether connections begin with a header of the PROXY protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProxyHeader {
    Absent,
    Optional,
    Required,
}

/// A filter chain of a listener for clients outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeChain {
    /// The server names that select the chain; empty: the chain gets all other connections.
    pub server_names: Vec<String>,
    pub tls: Option<EdgeTls>,
    pub traffic: EdgeTraffic,
    /// The clients that may use the chain.
    pub sources: SourceRule,
}

/// Where the address that address lists judge comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientAddress {
    /// Whether the gateway trusts hops in `x-forwarded-for` that the lists must not trust.
    pub ignores_hops: bool,
    /// Whether a load balancer names the client, in that header or by the PROXY protocol.
    pub is_forwarded: bool,
    /// Whether it does so in that header.
    pub is_in_header: bool,
    pub listens_on_ipv6: bool,
    /// Whether the proxy is an Envoy whose kernel lacks IPv6.
    pub lacks_ipv6: bool,
}

/// What a gateway does with the connections of a filter chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EdgeTraffic {
    /// Passes them on to an upstream.
    Tcp(Arc<Outbound>),
    /// Divides them among upstreams, each with its weight. Without any, closes them.
    Split(Vec<(Arc<Outbound>, u32)>),
    /// Routes their requests.
    Http(EdgeHttp),
}

/// The HTTP settings of a filter chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeHttp {
    /// The name of the route table.
    pub routes: String,
    pub form: ListenerForm,
    /// Whether routes may require JWTs.
    pub has_tokens: bool,
    pub keeps_header_case: bool,
    pub limits: ListenerLimits,
    /// The number of proxies before the gateway whose `x-forwarded-` headers are believed.
    pub trusted_hops: u32,
    pub client_address: ClientAddress,
    /// Whether routes may translate gRPC-Web.
    pub has_grpc_web: bool,
    /// The limits on request bodies for which the listener needs a filter.
    pub body_limits: BTreeSet<u64>,
    pub policy_filters: PolicyFilters,
    /// The HTTP filters of the gateway's own service.
    pub extensions: Vec<ExtensionFilterRef>,
    pub connection_filters: Vec<ConnectionFilter>,
    /// The access logs that the user added.
    pub logs: Vec<OtlpLog>,
    pub tracing: Option<Tracing>,
}

/// The TLS of a filter chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeTls {
    pub rules: TlsRules,
    /// The proxy chooses among them by the server name that the client asks for, and else takes the first.
    pub certificates: Vec<SecretRef>,
    /// The CA certificates in PEM that verify clients; empty: clients need no certificate.
    pub client_roots: String,
    /// The most CA certificates above that of a client.
    pub verify_depth: Option<u32>,
}

/// A reference to an SDS secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretRef {
    pub name: String,
    /// The cluster of an SDS server in the proxy's bootstrap configuration; `None`: the secret comes from the agent.
    pub server: Option<String>,
}

/// A route table of a listener for clients outside the mesh.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeRoutes {
    pub name: String,
    pub hosts: Vec<SharedHost>,
    /// The headers that are removed from a client's request before routes and filters see it.
    pub reserved_headers: BTreeSet<String>,
}

/// A virtual host that successive plans share. Comparing it with itself does not read its routes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SharedHost(pub Arc<VirtualHost>);

/// The routes for some hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VirtualHost {
    pub name: String,
    /// Host names without a port, each of which may begin or end with `*`.
    pub domains: Vec<String>,
    pub request_headers: HeaderEdits,
    pub response_headers: HeaderEdits,
    /// Whether requests count for a limit that all instances of the gateway share.
    pub has_shared_limit: bool,
    pub is_for_built_in_proxy: bool,
    pub default_timeout: DefaultTimeout,
    pub retries_connects: bool,
    /// Whether an undelivered request goes to another instance.
    pub redelivers: bool,
    pub client_address: ClientAddress,
    /// The routes in matching order.
    pub groups: Vec<RouteGroup>,
}

/// Consecutive routes that have the same clusters and requirements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteGroup {
    pub protocol: Protocol,
    pub routes: Vec<Route>,
    pub clusters: BTreeMap<Target, ClusterId>,
    pub failover_targets: BTreeMap<Target, Vec<Target>>,
    /// The requirements that a request has to meet, all of them.
    pub tokens: Vec<TokenRequirement>,
    /// The clients that may use the routes.
    pub sources: SourceRule,
    /// The maximum size of a request body in bytes.
    pub body_limit: Option<u64>,
    pub authorizer: Option<RouteAuthorizer>,
    /// Whether the routes fail in place of an authorization service that the gateway cannot call.
    pub(super) lacks_authorizer: bool,
    pub client_limit: Option<ClientLimit>,
    pub translates_grpc_web: bool,
    /// The hosts that the routes are meant for, within the domains of their virtual host: `*`, unless they match hosts
    /// themselves. Empty for the gateway's own answers.
    pub(super) hosts: BTreeSet<String>,
}

/// The providers whose JWTs an API gateway verifies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EdgeTokens {
    pub providers: Tokens,
    /// The values of [`RouteGroup::providers`] of all routes.
    pub choices: BTreeSet<BTreeSet<String>>,
}

/// An SDS secret of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewaySecret {
    pub name: String,
    pub source: SecretSource,
}

/// Where the content of a secret is. Paths are those on the gateway's machine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecretSource {
    /// In the `inline-certificate` entry with this name, so that no plan contains a private key.
    Inline(String),
    Files {
        certificate: String,
        key: String,
    },
    /// In a file of CA certificates.
    CaFile(String),
}

/// The listener of a terminating gateway.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TerminatingListener {
    pub name: String,
    pub bind: Bind,
    /// A filter chain for each linked service and each of its subsets.
    pub chains: Vec<Arc<Inbound>>,
    pub form: ListenerForm,
}

/// The cluster for the instances of a service outside the mesh, or of a subset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkedCluster {
    pub id: ClusterId,
    pub protocol: Protocol,
    pub connect_timeout_ms: u64,
    pub balance: Balance,
    pub max_connections: Option<u32>,
    pub keeps_header_case: bool,
    pub tls: Option<Origination>,
    pub dns: DnsDiscovery,
    pub resilience: Option<weft_resilience::wire::ClusterPolicy>,
}

/// How a gateway uses the addresses of a host name: `envoy_dns_discovery_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DnsDiscovery {
    /// Each address is an endpoint.
    Strict,
    /// New connections go to the first address, and open ones survive a change. Only for a cluster with one endpoint.
    Logical,
}

/// The TLS from a terminating gateway to a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origination {
    /// The secret with the CA certificates that verify the service.
    pub roots: String,
    /// The secret with the gateway's client certificate.
    pub certificate: Option<String>,
    /// The name that the gateway asks for and that the service's certificate must have; empty: an instance's address.
    pub server_name: String,
    /// Whether the certificate may have any name.
    pub accepts_any_name: bool,
}

impl LeafRequest {
    /// The name of the SDS secret with the certificate.
    #[must_use]
    pub fn secret(&self) -> String {
        match self {
            Self::Linked(service) => format!("leaf:{service}"),
            Self::Hosts(_) => "leaf-with-hosts".to_owned(),
        }
    }
}

impl Deref for SharedHost {
    type Target = VirtualHost;

    fn deref(&self) -> &VirtualHost {
        &self.0
    }
}

impl Ord for SharedHost {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) }
    }
}

impl PartialOrd for SharedHost {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl VirtualHost {
    /// The domains with a dot at the end, if a route refuses some clients. Applications take both forms for one host, so the
    /// second must not lead to the routes for all other hosts.
    pub fn absolute_domains(&self) -> impl Iterator<Item = String> {
        let is_restricted = self.groups.iter().any(RouteGroup::is_restricted);
        self.domains
            .iter()
            .filter(move |name| is_restricted && !name.ends_with(['*', ']']))
            .map(|name| format!("{name}."))
    }

    /// The condition that a request has to meet in one of the groups; `None` if all requests pass.
    ///
    /// Where the groups require different JWTs, an ambiguous path could choose one group at the gateway and mean the path of
    /// another to the application. All groups refuse such a path. So does a group that could bypass the address lists or
    /// the policy of another.
    #[must_use]
    pub fn condition(&self, group: &RouteGroup) -> Option<Expr> {
        let needs_guard = self.groups.iter().any(|other| other.tokens != group.tokens || group.could_bypass(other));
        let guard = needs_guard.then(crate::authz::plain_path);
        guard.into_iter().chain(group.token_condition()).reduce(|guard, tokens| Expr::All(vec![guard, tokens]))
    }
}

impl RouteGroup {
    /// Routes that call no service.
    pub(super) fn without_clusters(routes: Vec<Route>) -> Self {
        Self {
            protocol: Protocol::Http,
            routes,
            clusters: BTreeMap::new(),
            failover_targets: BTreeMap::new(),
            tokens: Vec::new(),
            sources: SourceRule::default(),
            body_limit: None,
            authorizer: None,
            lacks_authorizer: false,
            client_limit: None,
            translates_grpc_web: false,
            hosts: BTreeSet::new(),
        }
    }

    fn is_restricted(&self) -> bool {
        let has_policy = self.authorizer.is_some() || self.lacks_authorizer || self.client_limit.is_some();
        has_policy || !self.tokens.is_empty() || !self.sources.is_open()
    }

    /// Whether the other group has address lists or a policy that this one lacks, for a host that both serve.
    fn could_bypass(&self, other: &Self) -> bool {
        let is_shared =
            |host: &String| other.hosts.iter().any(|named| hosts::matches(host, named) || hosts::matches(named, host));
        let lacks_restriction = (!other.sources.is_open() && other.sources != self.sources)
            || (other.authorizer.is_some() && other.authorizer != self.authorizer)
            || (other.lacks_authorizer && !self.lacks_authorizer)
            || (other.client_limit.is_some() && other.client_limit != self.client_limit);
        lacks_restriction && self.hosts.iter().any(is_shared)
    }

    /// The providers whose JWTs the routes verify.
    #[must_use]
    pub fn providers(&self) -> BTreeSet<String> {
        self.tokens.iter().flat_map(TokenRequirement::providers).cloned().collect()
    }

    /// The condition for the verified JWTs of a request; `None` if the routes need none.
    fn token_condition(&self) -> Option<Expr> {
        let all = self.tokens.iter().map(TokenRequirement::condition);
        (!self.tokens.is_empty()).then(|| Expr::All(all.collect()))
    }
}
