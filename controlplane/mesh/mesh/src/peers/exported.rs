//! What peers can reach in this cluster: the exported services, and the targets of their routes.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{Kind, ServiceResolver};
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, Rule};
use weft_model::peering::{PublishedRoutes, RoutedTarget};
use weft_model::{Datacenter, ServiceName};
use weft_names::ServerName;
use weft_state::StateView;

use super::flatten::flatten;
use super::routes::Routes;
use crate::Notice;
use crate::call::CHAIN_KINDS;
use crate::routing::Routing;

/// The instances in the datacenter `local` that answer the calls of peers to a port of an exported service, unless a route
/// chooses others.
#[must_use]
pub fn exported_target(view: &StateView<'_>, local: &Datacenter, service: &ServiceName, port: &str) -> Target {
    local_target(view, local, &RoutedTarget { service: service.clone(), subset: String::new() }, port)
}

/// The instances that answer the calls of peers for a target. The default subset stands in for one that was deleted.
#[must_use]
pub fn local_target(view: &StateView<'_>, local: &Datacenter, to: &RoutedTarget, port: &str) -> Target {
    let entry = view.config_entry(Kind::ServiceResolver, to.service.as_str());
    let resolver = entry.as_ref().and_then(|entry| entry.value.document::<ServiceResolver>());
    let subset = resolver
        .map(|resolver| if resolver.subsets.contains_key(&to.subset) { &to.subset } else { &resolver.default_subset });
    let service = to.service.clone();
    let subset = subset.cloned().unwrap_or_default();
    Target { service, subset, datacenter: local.clone(), port: port.to_owned(), ..Target::default() }
}

/// The server name of a port of a target, with the exporter's name for the importer. The subset is a part of the port's
/// label, because a label of its own would read as a part of the service's name.
pub fn server_name(to: &RoutedTarget, port: &str, importer: &str, trust_domain: &str) -> String {
    let port = if to.subset.is_empty() { port.to_owned() } else { format!("{port}_{}", to.subset) };
    ServerName::exported(to.service.as_str(), &port, importer, trust_domain).to_string()
}

/// Whether routes may lead a peer to a service. A route alone is not enough: its author needs no right to export, and the
/// peer's proxies can send any request to a target.
pub(super) fn is_open(view: &StateView<'_>, peer: &str, service: &ServiceName) -> bool {
    is_exported(view, peer, service) || allowed_peers(view, service).contains(peer)
}

fn is_exported(view: &StateView<'_>, peer: &str, service: &ServiceName) -> bool {
    view.consumers_of(service).iter().any(|consumer| consumer == peer)
}

/// The peers to which an intention with the name of the service allows some calls.
fn allowed_peers(view: &StateView<'_>, service: &ServiceName) -> BTreeSet<String> {
    let allows = |rule: &Rule| match rule {
        Rule::Action(action) => *action == Action::Allow,
        Rule::Permissions(permissions) => {
            permissions.iter().any(|permission| permission.action == Some(Action::Allow) && !permission.audit)
        }
    };
    let enforced = view
        .intentions_to(service)
        .into_iter()
        .filter(|intention| intention.destination == *service && intention.is_enforced());
    enforced
        .filter(|intention| !intention.source_peer.is_empty() && allows(&intention.rule))
        .map(|intention| intention.source_peer)
        .collect()
}

/// The names of the peers whose certificates a service accepts, whether or not these peers exist: those to which it is
/// exported, and those whose routes lead to it.
#[must_use]
pub fn consumers(view: &StateView<'_>, service: &ServiceName) -> Vec<String> {
    let mut peers = view.consumers_of(service);
    if view.has_exports() {
        let is_led = |peer: &str| routed_targets(view, &Datacenter::default(), peer).any(|to| to.service == *service);
        let mut others = allowed_peers(view, service);
        others.retain(|peer| !peers.contains(peer) && is_led(peer));
        peers.extend(others);
    }
    peers
}

/// The names that have a router, a splitter or a resolver.
fn routed_names(view: &StateView<'_>) -> BTreeSet<ServiceName> {
    CHAIN_KINDS
        .into_iter()
        .flat_map(|kind| view.entries_in_effect(kind))
        .map(|entry| entry.value.name().into())
        .collect()
}

/// The routes that the config entries give a peer, by exported service.
#[must_use]
pub fn wanted_routes(view: &StateView<'_>, local: &Datacenter, peer: &str) -> BTreeMap<ServiceName, PublishedRoutes> {
    let exported = routed_names(view).into_iter().filter(|service| is_exported(view, peer, service));
    let routes = exported.filter_map(|service| Some((flatten(view, local, peer, &service).0?, service)));
    routes
        .map(|(routes, service)| (service, PublishedRoutes { routes: routes.encode(), targets: routes.targets() }))
        .collect()
}

/// The targets of the routes that a peer will get, has, or may still have.
fn routed_targets(view: &StateView<'_>, local: &Datacenter, peer: &str) -> impl Iterator<Item = RoutedTarget> {
    let mut published = view.peering(peer).map(|peering| peering.value.routes.clone()).unwrap_or_default();
    published.retain(|service, _| is_exported(view, peer, service));
    for routes in published.values_mut() {
        routes.targets.retain(|to| is_open(view, peer, &to.service));
    }
    // A search for a published target ends before any chain is compiled.
    let wanted = std::iter::once_with(move || wanted_routes(view, local, peer)).flat_map(BTreeMap::into_values);
    published.into_values().chain(wanted).flat_map(|routes| routes.targets)
}

/// All targets for which gateways accept the connections of a peer.
pub fn served_targets(view: &StateView<'_>, local: &Datacenter, peer: &str) -> BTreeSet<RoutedTarget> {
    let exported = view.exported_to(peer).into_iter().map(|service| RoutedTarget { service, subset: String::new() });
    exported.chain(routed_targets(view, local, peer)).collect()
}

/// The routing of a peer's requests, or connections, for an exported service, with the targets of this cluster. `None`:
/// the service is not exported to the peer. An empty `local` stands for any datacenter.
pub fn exported_routing(
    view: &StateView<'_>,
    local: &Datacenter,
    peer: &str,
    service: &ServiceName,
    is_http: bool,
) -> Option<Routing> {
    let routes = is_exported(view, peer, service).then(|| flatten(view, local, peer, service).0)?;
    let routes = match routes {
        Some(routes) if is_http || routes.splits_connections => routes,
        Some(routes) => Routes::to(routes.connections),
        None => Routes::to(RoutedTarget { service: service.clone(), subset: String::new() }),
    };
    let routing = routes.compile(service, "http").ok()?;
    Some(routing.with_targets(|to| local_target(view, local, &RoutedTarget::of(to), "")))
}

/// The targets of the calls that no route of a router takes, by the routes that a peer has.
#[must_use]
pub fn default_targets(published: &PublishedRoutes) -> Vec<RoutedTarget> {
    let last = Routes::decode(&published.routes).ok().and_then(|mut routes| routes.requests.pop());
    let splits = last.into_iter().flat_map(|last| last.splits).filter(|split| split.weight > 0.0);
    splits.map(|split| RoutedTarget { service: split.service.into(), subset: split.service_subset }).collect()
}

/// The parts of the discovery chains that do not apply to the calls of peers, for the exported services that `shows` selects.
pub fn notices(view: &StateView<'_>, local: &Datacenter, shows: &dyn Fn(&ServiceName) -> bool) -> Vec<Notice> {
    if !view.has_exports() {
        return Vec::new();
    }

    let mut notices = Vec::new();
    for service in routed_names(view).into_iter().filter(shows) {
        for peer in view.consumers_of(&service) {
            let about = format!("calls of peer {peer} for {service}");
            let reasons = flatten(view, local, &peer, &service).1;
            notices.extend(reasons.into_iter().map(|reason| Notice::new(&about, reason)));
        }
    }
    notices
}
