//! The restrictions in stored config entries that version 0.1.0 skipped, and that proxies now enforce.

use weft_mesh::restrictions;
use weft_model::catalog::{ConfigKey, ServiceKind};
use weft_model::config_entry::{
    ConfigEntry, EnvoyExtension, HttpRoute, IngressGateway, Kind, ProxyDefaults, ServiceDefaults, ServiceRouter,
    TerminatingGateway,
};
use weft_model::discovery_chain::protocol;

use super::Context;

/// Upgrade warnings for a config entry: one message for each restriction in it that version 0.1.0 skipped, and that
/// proxies now enforce. If they cannot enforce a restriction, they refuse the calls that it covers.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let faults = restrictions::unenforceable(entry).0;
    let refused = faults.iter().map(|fault| format!("proxies refuse the calls that this covers: {fault}"));

    let mut changes = Vec::new();
    if let Some(defaults) = entry.document::<ServiceDefaults>() {
        changes.extend(of_service_defaults(context, defaults));
        changes.extend(of_extensions(&defaults.envoy_extensions));
    }
    if let Some(defaults) = entry.document::<ProxyDefaults>() {
        changes.extend(of_extensions(&defaults.envoy_extensions));
        if ConfigKey::MaxRequestHeadersKb.get(&defaults.config).is_some() {
            changes.push("max_request_headers_kb also applies to gateways, whose HTTP listeners are replaced once");
        }
    }
    if entry.document::<ServiceRouter>().is_some_and(has_try_timeout_without_retries) {
        changes.push("PerTryTimeout also ends requests that are not retried");
    }
    if entry.document::<HttpRoute>().is_some_and(has_timeout_in_split) {
        changes.push("in a rule with several services, the shortest TimeoutFilter of a service limits all");
    }
    if entry.document::<IngressGateway>().is_some_and(has_several_limits) {
        changes.push("of the limits that listeners give a service, the lowest apply");
    }

    refused.chain(changes.into_iter().map(str::to_owned)).collect()
}

/// The sentences about the limits and filters of a service, which TCP ports and gateways now enforce too.
fn of_service_defaults(context: &Context<'_>, defaults: &ServiceDefaults) -> Vec<&'static str> {
    let has_limits = defaults.rate_limits.is_some() || defaults.ext_authz.is_some();
    let has_filters = has_limits || !defaults.envoy_extensions.is_empty();
    let has_tcp_port = protocol(context.view, &defaults.name) == "tcp"
        || defaults.port_protocols.values().any(|protocol| protocol == "tcp");

    let mut changes = Vec::new();
    if has_limits && has_tcp_port {
        changes.push("TCP ports enforce RateLimits and ExtAuthz, or accept no connections");
    }
    if (has_filters || defaults.max_inbound_connections > 0) && is_gateway(context, &defaults.name) {
        changes.push(
            "the gateway enforces the RateLimits, ExtAuthz, MaxInboundConnections and EnvoyExtensions of this entry",
        );
    }
    if has_filters && is_linked(context, &defaults.name) {
        changes.push("terminating gateways enforce the RateLimits, ExtAuthz and EnvoyExtensions of this service");
    }
    changes
}

fn of_extensions(items: &[serde_json::Value]) -> Option<&'static str> {
    let has_required = items.iter().any(|item| EnvoyExtension::read(item).is_ok_and(|extension| extension.is_required));
    has_required.then_some(
        "listeners that cannot run a Required extension are closed, also TCP ports and those of the built-in proxy",
    )
}

fn has_try_timeout_without_retries(router: &ServiceRouter) -> bool {
    let mut destinations = router.routes.iter().flat_map(|route| &route.destination);
    destinations.any(|destination| !destination.per_try_timeout.is_zero() && destination.num_retries == 0)
}

fn has_timeout_in_split(route: &HttpRoute) -> bool {
    let splits = route.rules.iter().filter(|rule| rule.services.len() > 1);
    splits.flat_map(|rule| &rule.services).any(|service| service.filters.timeout_filter.is_some())
}

fn is_gateway(context: &Context<'_>, name: &str) -> bool {
    let has_instance =
        |kind: ServiceKind| context.view.instances_of(kind).iter().any(|gateway| gateway.service.value.name == name);
    [ServiceKind::ApiGateway, ServiceKind::IngressGateway, ServiceKind::TerminatingGateway, ServiceKind::MeshGateway]
        .into_iter()
        .any(has_instance)
}

fn is_linked(context: &Context<'_>, name: &str) -> bool {
    let entries = context.view.config_entries(Kind::TerminatingGateway);
    let mut gateways = entries.iter().filter_map(|entry| entry.value.document::<TerminatingGateway>());
    gateways.any(|gateway| context.view.linked_services(gateway).keys().any(|service| *service == name))
}

/// Whether two listeners give a service different limits.
fn has_several_limits(gateway: &IngressGateway) -> bool {
    let services = gateway.listeners.iter().flat_map(|listener| &listener.services);
    let limits = services.map(|service| {
        (&service.name, [service.max_connections, service.max_pending_requests, service.max_concurrent_requests])
    });
    limits
        .clone()
        .any(|(name, values)| limits.clone().any(|(other, other_values)| name == other && values != other_values))
}
