//! Binds `http-route` and `tcp-route` entries to the listeners of an API gateway.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{
    ApiGateway, ApiGatewayListener, BUILTIN_CA, ConfigEntry, HttpRoute, Kind, Protocol, ResourceReference, TcpRoute,
};
use weft_model::discovery_chain::protocol;
use weft_model::intention::JwtRequirement;
use weft_state::StateView;

use super::hosts;
use crate::Mesh;

/// A listener of an API gateway with the routes and certificates that it uses.
#[derive(Clone, Debug, PartialEq)]
pub struct BoundListener<'a> {
    pub listener: &'a ApiGatewayListener,
    /// The routes, the oldest first. A TCP listener has at most one.
    pub routes: Vec<Arc<ConfigEntry>>,
    /// The names of the TCP routes that are not bound, because an older one has the listener's port.
    pub displaced: Vec<String>,
    /// The listener's certificates that exist, and whose keys this server can open.
    pub certificates: Vec<&'a ResourceReference>,
}

/// Why a route is bound to no gateway.
pub(super) struct Refusal {
    /// The reason in the condition `Accepted`.
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The listeners of a gateway, each with the accepted routes that name it and fit it.
#[must_use]
pub fn bind<'a>(mesh: &Mesh, view: &StateView<'_>, gateway: &'a ApiGateway) -> Vec<BoundListener<'a>> {
    let routes = [Kind::HttpRoute, Kind::TcpRoute].map(|kind| accepted(mesh, view, gateway, kind)).concat();
    bind_routes(mesh, view, gateway, &routes)
}

/// Like [`bind`], without the `http-route` entries, of which a gateway may have thousands.
pub(crate) fn bind_tcp<'a>(mesh: &Mesh, view: &StateView<'_>, gateway: &'a ApiGateway) -> Vec<BoundListener<'a>> {
    bind_routes(mesh, view, gateway, &accepted(mesh, view, gateway, Kind::TcpRoute))
}

/// Pairs each listener of a gateway with the routes that attach to it and with its valid certificates.
fn bind_routes<'a>(
    mesh: &Mesh,
    view: &StateView<'_>,
    gateway: &'a ApiGateway,
    routes: &[Arc<ConfigEntry>],
) -> Vec<BoundListener<'a>> {
    let bind_listener = |listener: &'a ApiGatewayListener| {
        let mut attached: Vec<_> = routes.iter().filter(|route| attaches(gateway, listener, route)).cloned().collect();

        // A TCP listener serves only one route, which displaces the others.
        let mut displaced = Vec::new();
        if listener.protocol == "tcp" {
            let owner = owner(gateway, listener, routes).map(ConfigEntry::name);
            let others = attached.extract_if(.., |route| Some(route.name()) != owner);
            displaced.extend(others.map(|route| route.name().to_owned()));
        }

        let certificates = listener
            .tls
            .certificates
            .iter()
            .filter(|reference| check_certificate(mesh, view, reference).is_ok())
            .collect();
        BoundListener { listener, routes: attached, displaced, certificates }
    };

    gateway.listeners.iter().map(bind_listener).collect()
}

/// The routes of one kind that name the gateway and are accepted or stay bound, the oldest first.
pub(super) fn accepted(mesh: &Mesh, view: &StateView<'_>, gateway: &ApiGateway, kind: Kind) -> Vec<Arc<ConfigEntry>> {
    let mut routes = view.config_entries(kind);
    routes.retain(|route| {
        parents(&route.value).iter().any(|parent| parent.name == gateway.name)
            && (stays_bound(&route.value) || accept(mesh, view, &route.value).is_ok())
    });
    routes.sort_by_key(|route| route.create_index);
    routes.into_iter().map(|route| route.value).collect()
}

/// Whether a route is bound even if it is not accepted. Otherwise an open route would get the requests for which
/// this one requires a JWT, an address or an approval.
pub(crate) fn stays_bound(route: &ConfigEntry) -> bool {
    let mut rules = route.document::<HttpRoute>().into_iter().flat_map(|route| &route.rules);
    rules.any(|rule| rule.has_policy() || rule.all_filters().any(|filters| filters.source_ranges.is_some()))
        || required_tokens(route).any(|required| !required.providers.is_empty())
}

/// The JWT filters of an `http-route`.
pub(super) fn required_tokens(route: &ConfigEntry) -> impl Iterator<Item = &JwtRequirement> {
    let rules = route.document::<HttpRoute>().into_iter().flat_map(|route| &route.rules);
    let filters = rules.flat_map(|rule| rule.services.iter().map(|service| &service.filters).chain([&rule.filters]));
    filters.filter_map(|filters| filters.jwt.as_ref())
}

/// The first of the routes that asks for the connections of a listener.
pub(super) fn owner<'a>(
    gateway: &ApiGateway,
    of: &ApiGatewayListener,
    routes: &'a [Arc<ConfigEntry>],
) -> Option<&'a ConfigEntry> {
    let listeners = || gateway.listeners.iter().filter(|listener| listener.connections() == of.connections());
    routes.iter().map(|route| &**route).find(|route| listeners().any(|listener| attaches(gateway, listener, route)))
}

/// Whether a route names a listener and fits it.
pub(crate) fn attaches(gateway: &ApiGateway, listener: &ApiGatewayListener, route: &ConfigEntry) -> bool {
    let is_named = parents(route).iter().any(|parent| parent.name == gateway.name && selects(parent, listener));
    is_named && fit(listener, route).is_ok()
}

/// Whether a route's parent means this listener of its gateway.
pub(super) fn selects(parent: &ResourceReference, listener: &ApiGatewayListener) -> bool {
    parent.section_name.is_empty() || parent.section_name == listener.name
}

/// Checks that a route has the protocol and a host name of a listener.
pub(super) fn fit(listener: &ApiGatewayListener, route: &ConfigEntry) -> Result<(), String> {
    let name = &listener.name;
    let http = route.document::<HttpRoute>();
    if http.is_some() != (listener.protocol == "http") {
        return Err(format!("the listener {name} has the protocol {}", listener.protocol));
    }
    if http.is_some_and(|route| domains(listener, route).is_empty()) {
        let hostname = if listener.hostname.is_empty() { hosts::ANY } else { &listener.hostname };
        return Err(format!("none of the route's Hostnames matches {hostname:?}, the Hostname of the listener {name}"));
    }
    Ok(())
}

/// The hosts for which a listener uses a route: those of the route that match the listener's, or else the listener's.
pub(crate) fn domains(listener: &ApiGatewayListener, route: &HttpRoute) -> BTreeSet<String> {
    let pattern = if listener.hostname.is_empty() { hosts::ANY } else { &listener.hostname };
    let Ok(pattern) = hosts::parse(pattern) else { return BTreeSet::new() };
    if route.hostnames.is_empty() {
        return BTreeSet::from([pattern]);
    }
    let own = route.hostnames.iter().filter_map(|host| hosts::parse(host).ok());
    own.filter(|host| hosts::matches(&pattern, host)).collect()
}

/// Checks that a route has services, and that a gateway can call all of them.
pub(super) fn accept(mesh: &Mesh, view: &StateView<'_>, route: &ConfigEntry) -> Result<(), Refusal> {
    accept_services(mesh, view, &route_services(route), route.kind())
}

/// Whether an `http-route` with these services is accepted.
pub(crate) fn accepts_http(mesh: &Mesh, view: &StateView<'_>, services: &BTreeSet<ServiceName>) -> bool {
    accept_services(mesh, view, services, Kind::HttpRoute).is_ok()
}

fn accept_services(
    mesh: &Mesh,
    view: &StateView<'_>,
    services: &BTreeSet<ServiceName>,
    kind: Kind,
) -> Result<(), Refusal> {
    if services.is_empty() {
        return Err(Refusal { reason: "NoUpstreamServicesTargeted", message: "the route has no Services".to_owned() });
    }
    let callable = |service: &ServiceName| {
        check_protocol(view, service, kind == Kind::HttpRoute)?;
        mesh.chain(view, service).value.compiled.as_ref().map(drop).map_err(ToString::to_string)
    };
    services.iter().try_for_each(callable).map_err(|message| Refusal { reason: "InvalidDiscoveryChain", message })
}

/// Checks that a service has an HTTP protocol if a gateway sends it requests, and none if it passes connections on.
pub(crate) fn check_protocol(view: &StateView<'_>, service: &ServiceName, is_http: bool) -> Result<(), String> {
    let found = Protocol::parse(&protocol(view, service.as_str()));
    if found.is_http() == is_http {
        return Ok(());
    }
    let found = found.as_str();
    let expected = if is_http { "http, http2 or grpc" } else { "tcp" };
    Err(format!(
        "the service {service} has the protocol {found} instead of {expected}: set Protocol in its service-defaults"
    ))
}

/// Checks that the certificate that a listener names exists, and that this server can open its key.
pub(super) fn check_certificate(mesh: &Mesh, view: &StateView<'_>, named: &ResourceReference) -> Result<(), String> {
    if named.kind == BUILTIN_CA {
        return Ok(());
    }
    let entry = Kind::parse(&named.kind).and_then(|kind| view.config_entry(kind, &named.name));
    let entry = entry.ok_or_else(|| format!("the {} {} does not exist", named.kind, named.name))?;
    if let Some(inline) = entry.value.document() {
        mesh.private_key(inline).map_err(|error| error.to_string())?;
    }
    Ok(())
}

pub(super) fn parents(route: &ConfigEntry) -> &[ResourceReference] {
    let of_http = route.document::<HttpRoute>().map(|route| route.parents.as_slice());
    of_http.or_else(|| route.document::<TcpRoute>().map(|route| route.parents.as_slice())).unwrap_or_default()
}

/// The authorization services of an `http-route`.
#[must_use]
pub fn route_authorizers(route: &ConfigEntry) -> BTreeSet<ServiceName> {
    let rules = route.document::<HttpRoute>().into_iter().flat_map(|route| &route.rules);
    rules.flat_map(|rule| &rule.ext_authz).map(|authorization| ServiceName::from(&authorization.service)).collect()
}

/// The services of an `http-route` or `tcp-route`, or those behind the `TLSBackends` of an `api-gateway`.
#[must_use]
pub fn route_services(route: &ConfigEntry) -> BTreeSet<ServiceName> {
    let mut names: Vec<&String> = Vec::new();
    if let Some(http) = route.document::<HttpRoute>() {
        names.extend(http.rules.iter().flat_map(|rule| &rule.services).map(|service| &service.name));
    }
    if let Some(tcp) = route.document::<TcpRoute>() {
        names.extend(tcp.services.iter().map(|service| &service.name));
    }
    if let Some(gateway) = route.document::<ApiGateway>() {
        names.extend(gateway.tls_backends.iter().flat_map(|backend| &backend.services).map(|service| &service.name));
    }

    names.into_iter().map(ServiceName::from).collect()
}
