//! The restrictions in stored config entries that version 0.1.0 skipped, and that proxies now enforce.

use weft_mesh::restrictions;
use weft_model::catalog::{ConfigKey, ServiceKind};
use weft_model::config_entry::{
    ConfigEntry, EnvoyExtension, HttpRoute, IngressGateway, Kind, ProxyDefaults, ServiceDefaults, ServiceRouter,
    TerminatingGateway,
};
use weft_model::discovery_chain::protocol;

use super::Context;

/// The sentences about what has changed for a config entry.
pub(super) fn of_entry(context: &Context<'_>, entry: &ConfigEntry) -> Vec<String> {
    let faults = restrictions::unenforceable(entry).0;
    let mut found: Vec<_> =
        faults.iter().map(|fault| format!("proxies refuse the calls that this covers: {fault}")).collect();
    let mut add = |is_concerned: bool, sentence: &str| found.extend(is_concerned.then(|| sentence.to_owned()));
    if let Some(defaults) = entry.document::<ServiceDefaults>() {
        let has_limits = defaults.rate_limits.is_some() || defaults.ext_authz.is_some();
        let has_tcp_port = protocol(context.view, &defaults.name) == "tcp"
            || defaults.port_protocols.values().any(|protocol| protocol == "tcp");
        add(has_limits && has_tcp_port, "TCP ports enforce RateLimits and ExtAuthz, or accept no connections");
        let has_filters = has_limits || !defaults.envoy_extensions.is_empty();
        add(
            (has_filters || defaults.max_inbound_connections > 0) && is_gateway(context, &defaults.name),
            "the gateway enforces the RateLimits, ExtAuthz, MaxInboundConnections and EnvoyExtensions of this entry",
        );
        add(
            has_filters && is_linked(context, &defaults.name),
            "terminating gateways enforce the RateLimits, ExtAuthz and EnvoyExtensions of this service",
        );
    }
    let of_service = entry.document::<ServiceDefaults>().map(|defaults| &defaults.envoy_extensions);
    let items = of_service.or_else(|| Some(&entry.document::<ProxyDefaults>()?.envoy_extensions));
    add(
        items.into_iter().flatten().filter_map(|item| EnvoyExtension::read(item).ok()).any(|it| it.is_required),
        "listeners that cannot run a Required extension are closed, also TCP ports and those of the built-in proxy",
    );
    add(
        entry.document::<ProxyDefaults>().is_some_and(|all| ConfigKey::MaxRequestHeadersKb.get(&all.config).is_some()),
        "max_request_headers_kb also applies to gateways, whose HTTP listeners are replaced once",
    );
    let routes = entry.document::<ServiceRouter>().into_iter().flat_map(|router| &router.routes);
    add(
        routes.flat_map(|route| &route.destination).any(|to| !to.per_try_timeout.is_zero() && to.num_retries == 0),
        "PerTryTimeout also ends requests that are not retried",
    );
    let mut rules = entry.document::<HttpRoute>().into_iter().flat_map(|route| &route.rules);
    add(
        rules.any(|rule| rule.services.len() > 1 && rule.services.iter().any(|it| it.filters.timeout_filter.is_some())),
        "in a rule with several services, the shortest TimeoutFilter of a service limits all",
    );
    add(
        entry.document::<IngressGateway>().is_some_and(has_several_limits),
        "of the limits that listeners give a service, the lowest apply",
    );
    found
}

fn is_gateway(context: &Context<'_>, name: &str) -> bool {
    let is_it = |kind: ServiceKind| context.view.instances_of(kind).iter().any(|it| it.service.value.name == name);
    [ServiceKind::ApiGateway, ServiceKind::IngressGateway, ServiceKind::TerminatingGateway, ServiceKind::MeshGateway]
        .into_iter()
        .any(is_it)
}

fn is_linked(context: &Context<'_>, name: &str) -> bool {
    let entries = context.view.config_entries(Kind::TerminatingGateway);
    let mut gateways = entries.iter().filter_map(|entry| entry.value.document::<TerminatingGateway>());
    gateways.any(|gateway| context.view.linked_services(gateway).keys().any(|service| *service == name))
}

/// Whether two listeners give a service different limits.
fn has_several_limits(gateway: &IngressGateway) -> bool {
    let services = gateway.listeners.iter().flat_map(|listener| &listener.services);
    let limits =
        services.map(|it| (&it.name, [it.max_connections, it.max_pending_requests, it.max_concurrent_requests]));
    limits.clone().any(|one| limits.clone().any(|other| one.0 == other.0 && one.1 != other.1))
}
