//! The discovery chain of a service. The REST API and the proxies use the same compiled value.

use std::sync::Arc;

use weft_model::config_entry::{Protocol, ServiceResolver, ServiceSplitter};
use weft_model::discovery_chain::{ChainError, CompiledChain, Overrides, Request, Target, compile};
use weft_model::{Datacenter, ServiceName};
use weft_state::{ResolveQueryError, StateView};

use crate::call::CHAIN_KINDS;
use crate::defaults::Defaults;
use crate::routing::{self, Routing};
use crate::{Notice, backends, no_effect};

/// A compiled discovery chain, with the routing that proxies get from it.
#[derive(Clone, Debug, PartialEq)]
pub struct Chain {
    /// The chain as the REST API returns it, or the reason why the config entries do not compile.
    pub compiled: Result<CompiledChain, RoutingError>,
    /// The routing of HTTP requests.
    pub requests: Result<Arc<Routing>, RoutingError>,
    /// The routing of TCP connections, which ignores the service's router, and splitters without `Connections`.
    pub connections: Result<Arc<Routing>, RoutingError>,
    /// The routing by the service's resolver alone.
    pub resolved: Result<Arc<Routing>, RoutingError>,
    /// Settings of the service's router, splitter and resolver that proxies do not support.
    pub notices: Vec<Notice>,
}

/// Why the calls for a service, a virtual port or a prepared query have no routes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingError {
    #[error(transparent)]
    Chain(ChainError),
    #[error("{service} has no port {port}")]
    UnknownPort { service: ServiceName, port: u16 },
    #[error("a port has the discovery chains of its backends")]
    PortWithoutChain,
    #[error(transparent)]
    Query(#[from] ResolveQueryError),
    #[error("the prepared query {0:?} does not exist")]
    UnknownQuery(String),
    #[error("only prepared queries of this datacenter can be called: use the query's Failover")]
    RemoteQuery,
    #[error("the mesh gateway of a peer cannot select instances by the query's tags or metadata")]
    FilteredQueryAtPeer,
}

/// Plans and reports show the error as a text.
impl From<RoutingError> for String {
    fn from(error: RoutingError) -> Self {
        error.to_string()
    }
}

impl Chain {
    /// The chain without its router and splitter, and with other targets: for prepared queries and addresses outside the mesh.
    pub(crate) fn to(&self, target: Target, failover: Vec<Target>) -> Self {
        let routing = self.resolved.clone().map(|routing| Arc::new(routing.to(target, failover)));
        Self { requests: routing.clone(), connections: routing.clone(), resolved: routing, ..self.clone() }
    }
}

/// Compiles the discovery chain of a service for callers in `datacenter`, with the settings of an upstream. The REST
/// API calls this function directly: its clients choose the arguments, and could fill the cache of
/// [`Mesh`](crate::Mesh) with long names.
///
/// # Errors
/// The config entries do not compile; the text is Consul's.
pub fn compiled(
    view: &StateView<'_>,
    service: &ServiceName,
    datacenter: &Datacenter,
    overrides: Overrides,
) -> Result<CompiledChain, ChainError> {
    let trust_domain = view.trust_domain().unwrap_or_default().to_owned();
    let request = Request { service: service.to_string(), datacenter: datacenter.clone(), trust_domain, overrides };
    compile(view, &request)
}

/// Compiles the discovery chain of a service, with one routing for HTTP requests and one for TCP connections.
pub fn chain(view: &StateView<'_>, service: &ServiceName, datacenter: &Datacenter) -> Chain {
    let compiled = compiled(view, service, datacenter, Overrides::default()).map_err(RoutingError::Chain);
    let defaults = Defaults::of(view);
    let entries = CHAIN_KINDS.into_iter().filter_map(|kind| view.config_entry(kind, service.as_str()));
    let mut notices: Vec<Notice> = entries.flat_map(|entry| no_effect::entry(&entry.value)).collect();

    let routing = |chain: &CompiledChain, is_http, notices: &mut Vec<Notice>| {
        Arc::new(backends::expanded(view, routing::compile(chain, defaults, notices), is_http))
    };
    let requests = compiled.as_ref().map_err(Clone::clone).map(|chain| routing(chain, true, &mut notices));

    // A target has a `selection` if it comes from the `Backends` of a resolver.
    let has_backends =
        requests.iter().flat_map(|routing| routing.targets.keys()).any(|target| target.selection.is_some());
    let has_http_steps = compiled.as_ref().is_ok_and(|chain| chain.start_target().is_none() || has_backends);
    if !has_http_steps {
        return Chain { compiled, connections: requests.clone(), resolved: requests.clone(), requests, notices };
    }

    // Routers and most splitters, including those of backends, do not apply to connections.
    let without_http = |overrides| {
        let compiled = self::compiled(view, service, datacenter, overrides).map_err(RoutingError::Chain);
        compiled.map(|chain| routing(&chain, false, &mut Vec::new()))
    };
    let resolved = without_http(Overrides::only_resolver());
    let is_split = view.document::<ServiceSplitter>(service.as_str()).is_some_and(|splitter| splitter.connections);
    let connections = if is_split { without_http(Overrides::connections()) } else { resolved.clone() };

    Chain { compiled, requests, connections, resolved, notices }
}

/// The chain of a port at the assigned virtual IPs of a service, for callers with this protocol.
pub(crate) fn of_port(view: &StateView<'_>, (service, port, protocol): &PortKey, datacenter: &Datacenter) -> Chain {
    let resolver = view.document::<ServiceResolver>(service.as_str());
    let requests = if let Some(resolver) = resolver
        && let Some(port) = resolver.ports.iter().find(|declared| declared.port == *port)
    {
        backends::of_port(view, datacenter, resolver, port, *protocol).map(Arc::new).map_err(RoutingError::Chain)
    } else {
        Err(RoutingError::UnknownPort { service: service.clone(), port: *port })
    };
    let compiled = Err(RoutingError::PortWithoutChain);
    Chain { compiled, connections: requests.clone(), resolved: requests.clone(), requests, notices: Vec::new() }
}

/// A service, one of its virtual ports, and the protocol of the caller.
pub(crate) type PortKey = (ServiceName, u16, Protocol);
