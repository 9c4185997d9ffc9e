//! Services that config entries and upstreams name, but that have no instance.

use weft_mesh::call::CHAIN_KINDS;
use weft_mesh::{chain, endpoints, gateway};
use weft_model::ServiceName;
use weft_model::config_entry::{
    Canary, ConfigEntry, ExportedServices, Grant, IngressGateway, Invariant, Kind, ServiceIntentions, ServiceResolver,
    TerminatingGateway,
};
use weft_model::discovery_chain::Target;

use super::{Code, Context};

/// The findings about the services that a config entry names. All datacenters of a federation share the config entries, so
/// a service may run in any of them.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<(Code, String)> {
    let name = ServiceName::from(entry.name());
    if CHAIN_KINDS.contains(&entry.kind()) {
        let first = CHAIN_KINDS.into_iter().find(|kind| context.view.config_entry(*kind, name.as_str()).is_some());
        return if first == Some(entry.kind()) { of_chain(context, &name) } else { Vec::new() };
    }

    let canary = entry.document::<Canary>().filter(|canary| !canary.phase().has_ended());
    let versions = canary.into_iter().flat_map(|canary| crate::canary::versions(context.view, canary));
    let unknown = named(entry)
        .into_iter()
        .chain(versions.map(|version| ("version", version.service)))
        .filter(|(_, service)| is_unknown(context, service));
    unknown.map(|(role, service)| (Code::UnknownService, format!("the {role} {service} is not registered"))).collect()
}

/// The services that a config entry names, each with its role there.
fn named(entry: &ConfigEntry) -> Vec<(&'static str, ServiceName)> {
    let mut names = Vec::new();
    if matches!(entry.kind(), Kind::ServiceDefaults | Kind::ServiceIntentions | Kind::NetworkIntentions) {
        names.push(("service", entry.name().into()));
    }
    if let Some(intentions) = entry.document::<ServiceIntentions>() {
        let local = intentions.intentions(0, 0).filter(|intention| intention.source_peer.is_empty());
        names.extend(local.map(|intention| ("source", intention.source)));
    }
    if let Some(grant) = entry.document::<Grant>() {
        names.extend([("source", grant.from.clone()), ("destination", grant.to.clone())]);
    }
    for assertion in entry.document::<Invariant>().into_iter().flat_map(Invariant::assertions) {
        names.extend([("source", assertion.calls.from.clone()), ("destination", assertion.calls.to.clone())]);
    }

    let listeners = entry.document::<IngressGateway>().into_iter().flat_map(|gateway| &gateway.listeners);
    let exposed = listeners.flat_map(|listener| &listener.services).map(|service| &service.name);
    let linked = entry.document::<TerminatingGateway>().into_iter().flat_map(|gateway| &gateway.services);
    let exported = entry.document::<ExportedServices>().into_iter().flat_map(|exports| &exports.services);
    let listed = exposed.chain(linked.map(|linked| &linked.name)).chain(exported.map(|service| &service.name));
    names.extend(listed.map(ServiceName::from).chain(gateway::route_services(entry)).map(|name| ("service", name)));
    names.extend(gateway::route_authorizers(entry).into_iter().map(|name| ("service", name)));
    names
}

/// The findings about the service that an upstream in this datacenter calls. If config entries route its calls, the
/// findings belong to these entries.
pub(super) fn of_upstream(context: &Context<'_>, service: &ServiceName) -> Option<(Code, String)> {
    let mut known = context.upstreams.borrow_mut();
    known.entry(service.clone()).or_insert_with(|| check_upstream(context, service)).clone()
}

fn check_upstream(context: &Context<'_>, service: &ServiceName) -> Option<(Code, String)> {
    if service.is_wildcard() || is_virtual(context, service) {
        return None;
    }
    let datacenter = context.mesh.scope().datacenter.clone();
    of_target(context, "upstream", &Target { service: service.clone(), datacenter, ..Target::default() })
}

pub(super) fn of_chain(context: &Context<'_>, service: &ServiceName) -> Vec<(Code, String)> {
    let local = &context.mesh.scope().datacenter;
    if context.view.document::<ServiceResolver>(service.as_str()).is_some_and(|resolver| !resolver.ports.is_empty()) {
        return Vec::new();
    }

    let Ok(routing) = chain::chain(context.view, service, local).requests else { return Vec::new() };
    let is_checked = |target: &&Target| target.datacenter != *local || !context.may_run_elsewhere(&target.service);
    let checked = routing.all_targets().filter(|target| target.is_guarded()).filter(is_checked);
    checked.filter_map(|target| of_target(context, "target", target)).collect()
}

/// Reports a target that is not registered, has no proxy, or is an empty subset. Health is ignored. `role` is the
/// message's word for the target. Also `None` if the token may not read the service, or its datacenter's catalog is
/// unknown.
pub(super) fn of_target(context: &Context<'_>, role: &str, target: &Target) -> Option<(Code, String)> {
    let Target { service, subset, datacenter, .. } = target;
    if !context.may_see(service) || is_external(context, service) {
        return None;
    }

    let is_here = *datacenter == context.mesh.scope().datacenter;
    let (is_registered, is_in_mesh) = if is_here {
        (context.is_registered(service), context.view.is_in_mesh(service))
    } else {
        let catalog = context.catalog(datacenter)?;
        (catalog.registered.contains(service), catalog.in_mesh.contains(service))
    };

    let place = if context.members.is_empty() { String::new() } else { format!(" in {datacenter}") };
    if !is_registered {
        return Some((Code::UnknownService, format!("the {role} {service} is not registered{place}")));
    }
    if !is_in_mesh {
        let proxy = if context.view.is_linked(service) { "terminating gateway" } else { "sidecar" };
        return Some((Code::NotInMesh, format!("the {role} {service} has no {proxy}{place}, so calls to it fail")));
    }

    // The instances of another datacenter are copied only once a stored entry or an upstream leads to them.
    let count = |target: &Target| endpoints::count(context.view, &context.mesh.scope().datacenter, target).all;
    let is_copied = is_here || count(&Target { subset: String::new(), ..target.clone() }) > 0;
    let is_empty = !subset.is_empty() && is_copied && count(target) == 0;
    is_empty.then(|| (Code::EmptySubset, format!("no instance of {service}{place} is in the subset {subset}")))
}

fn is_unknown(context: &Context<'_>, service: &ServiceName) -> bool {
    let is_known = context.is_registered(service) || is_virtual(context, service) || is_external(context, service);
    !service.is_wildcard() && !is_known && !context.may_run_elsewhere(service) && context.may_see(service)
}

/// Whether config entries route the calls to this name, so that it needs no instances of its own.
fn is_virtual(context: &Context<'_>, service: &ServiceName) -> bool {
    CHAIN_KINDS.into_iter().any(|kind| context.view.entry_in_effect(kind, service.as_str()).is_some())
}

/// Whether the name stands for addresses outside the catalog.
fn is_external(context: &Context<'_>, service: &ServiceName) -> bool {
    context.view.service_defaults(service.as_str()).is_some_and(|defaults| defaults.destination.is_some())
}
