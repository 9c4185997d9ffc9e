//! The route tables of ingress and API gateways, from their config entries alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{
    ApiGateway, HttpRoute, HttpRouteMatch, HttpRouteRule, IngressGateway, Kind, Protocol, TlsBackend,
};

use super::{Caller, GATEWAY_KINDS, GatewayRule, Listener, Router, Table};
use crate::defaults::Defaults;
use crate::gateway::{self, BoundListener, hosts};
use crate::plan::TokenRequirement;
use crate::routing::percent::chain_routers;
use crate::routing::{Action, Route, Routing, http_route};

/// All route tables of the ingress or API gateway with this name.
pub(super) fn tables(router: &Router<'_>, name: &ServiceName) -> Vec<Table> {
    let mut tables = Vec::new();
    for entry in GATEWAY_KINDS.into_iter().filter_map(|kind| router.view.config_entry(kind, name.as_str())) {
        if let Some(gateway) = entry.value.document::<IngressGateway>() {
            tables.extend(of_ingress(router, gateway));
        }
        if let Some(gateway) = entry.value.document::<ApiGateway>() {
            add_api_gateway(router, gateway, &mut tables);
        }
    }

    tables.iter_mut().for_each(name_backends);
    tables
}

/// Adds the tables of an API gateway's HTTP listeners, TCP listeners and TLS backends.
fn add_api_gateway(router: &Router<'_>, gateway: &ApiGateway, tables: &mut Vec<Table>) {
    let listeners = gateway::bind(&router.mesh, router.view, gateway);
    let (http, tcp): (Vec<_>, Vec<_>) = listeners.into_iter().partition(|bound| bound.listener.protocol == "http");
    tables.extend(of_http_listeners(router, &gateway.name, &http));

    for bound in tcp {
        let (port, server_name) = bound.listener.connections();
        for service in bound.routes.iter().flat_map(|route| gateway::route_services(route)) {
            tables.extend(of_service(router, port, server_name, &service, false));
        }
    }

    for listener in gateway.listeners.iter().filter(|listener| listener.source_ranges.is_some()) {
        note_address_lists(tables, listener.connections());
    }

    // Requests for a TLS backend do not end in the HTTP tables, but continue in the tables of the backend.
    for backend in &gateway.tls_backends {
        let of_backend = of_tls_backend(router, backend, tables);
        tables.extend(of_backend);
        for listener in tables.iter_mut().filter(|table| table.is_http).filter_map(|table| table.listener.as_mut()) {
            listener.tls_backends.insert(backend.name.as_str().into());
        }
    }
}

/// Marks all rules for the connections with this port and server name.
fn note_address_lists(tables: &mut [Table], connections: (u16, &str)) {
    let listeners = tables.iter_mut().filter_map(|table| table.listener.as_mut());
    for listener in listeners.filter(|listener| (listener.port, listener.server_name.as_str()) == connections) {
        for rule in &mut listener.rules {
            rule.has_address_lists = true;
        }
    }
}

/// A rule names the services of its backends too: the routes of Kubernetes reach them only through generated names.
fn name_backends(table: &mut Table) {
    for (rule, route) in table.listener.iter_mut().flat_map(|listener| &mut listener.rules).zip(&table.routing.routes) {
        let Action::Forward(forward) = &route.action else { continue };
        let backends = forward.legs.iter().map(|leg| &leg.target).filter(|to| to.selection.is_some() && !to.is_plain());
        rule.services.extend(backends.map(|to| to.service.clone()));
    }
}

/// The requests for a TLS backend reach its services as connections. Returns a TCP table for each of these services,
/// and for each of the `tables` that has a route to the backend.
fn of_tls_backend(router: &Router<'_>, backend: &TlsBackend, tables: &[Table]) -> Vec<Table> {
    let leads_there = |route: &Route| match &route.action {
        Action::Forward(forward) => forward.legs.iter().any(|leg| leg.target.service.as_str() == backend.name),
        Action::Redirect(_) | Action::Respond(_) => false,
    };

    let mut backend_tables = Vec::new();
    for Table { listener, routing, .. } in tables {
        let Some(listener) = listener else { continue };
        if !routing.all_targets().any(|to| to.service.as_str() == backend.name) {
            continue;
        }

        for service in &backend.services {
            let name = ServiceName::from(service.name.as_str());

            // `false` asks for a TCP table, so a service with an HTTP protocol is skipped.
            let Some(mut table) = of_service(router, listener.port, &listener.server_name, &name, false) else {
                continue;
            };

            // The table inherits the services and JWT requirements of the rules that lead to the backend.
            let mut rule = GatewayRule { services: BTreeSet::from([name]), ..GatewayRule::default() };
            for (origin, _) in listener.rules.iter().zip(&routing.routes).filter(|(_, route)| leads_there(route)) {
                rule.services.extend(origin.services.iter().cloned());
                rule.tokens.extend(origin.tokens.iter().cloned());
                rule.has_address_lists |= origin.has_address_lists;
                rule.authorizer = rule.authorizer.or_else(|| origin.authorizer.clone());
            }
            let rules = vec![rule; table.routing.routes.len()];
            table.listener = table.listener.map(|base| Listener { host: listener.host.clone(), rules, ..base });
            backend_tables.push(table);
        }
    }
    backend_tables
}

/// The route tables of an ingress gateway, one for each listener and service. Each has the routes of the service's
/// discovery chain. A service with the wrong protocol or a chain that does not compile gets none.
fn of_ingress(router: &Router<'_>, gateway: &IngressGateway) -> Vec<Table> {
    let mut tables = Vec::new();
    for listener in &gateway.listeners {
        let is_http = listener.protocol != "tcp";
        for (name, ingress) in router.view.ingress_services(listener) {
            let Some(service) = listener.service(name.as_str()) else { continue };
            let Some(mut table) = of_service(router, listener.port, hosts::ANY, &name, is_http) else { continue };
            if listener.grpc_web && speaks_http2(router, &gateway.name, &name) {
                include_grpc_web(Arc::make_mut(&mut table.routing));
                for rule in table.listener.iter_mut().flat_map(|listener| &mut listener.rules) {
                    rule.translates_grpc_web = true;
                }
            }

            // The gateway changes request headers after the service's routes have done so.
            let edits = http_route::header_edits(service.request_headers.as_slice(), &mut Vec::new());
            for route in &mut Arc::make_mut(&mut table.routing).routes {
                let Action::Forward(forward) = &mut route.action else { continue };
                for leg in &mut forward.legs {
                    leg.request_headers = leg.request_headers.with(&edits);
                }
            }

            let is_https = service.tls.as_ref().is_some_and(|tls| tls.sds.is_some())
                || listener
                    .tls
                    .iter()
                    .chain([&gateway.tls])
                    .any(|tls| tls.enabled || tls.sds.as_ref().is_some_and(|sds| !sds.cert_resource.is_empty()));
            table.listener = table.listener.map(|base| Listener { is_https, named_hosts: ingress.hosts, ..base });
            tables.push(table);
        }
        if listener.source_ranges.is_some() {
            note_address_lists(&mut tables, (listener.port, hosts::ANY));
        }
    }
    tables
}

/// A gateway translates gRPC-Web only for the services that it calls with HTTP/2.
fn speaks_http2(router: &Router<'_>, gateway_name: &str, service: &ServiceName) -> bool {
    let call = Caller::own(&gateway_name.into()).calling(service, "");
    matches!(router.protocol(&call), Protocol::Grpc | Protocol::Http2)
}

fn include_grpc_web(routing: &mut Routing) {
    for route in &mut routing.routes {
        route.criteria.include_grpc_web();
    }
}

/// The table of a listener that leaves all routing to the discovery chain of a service.
fn of_service(
    router: &Router<'_>,
    port: u16,
    server_name: &str,
    service: &ServiceName,
    is_http: bool,
) -> Option<Table> {
    gateway::check_protocol(router.view, service, is_http).ok()?;
    let routing = router.routing(service, is_http).ok()?;
    let rule = GatewayRule { services: BTreeSet::from([service.clone()]), ..GatewayRule::default() };
    let listener = Listener {
        port,
        is_https: false,
        server_name: server_name.to_owned(),
        host: hosts::ANY.to_owned(),
        named_hosts: Vec::new(),
        tls_backends: BTreeSet::new(),
        rules: vec![rule; routing.routes.len()],
    };
    Some(Table { is_http, routing, listener: Some(listener) })
}

/// A table for each port and host of an API gateway, with the matches of its routes in the order of precedence.
fn of_http_listeners(router: &Router<'_>, gateway_name: &str, listeners: &[BoundListener<'_>]) -> Vec<Table> {
    // Collect the matches of all rules by port, server name and host.
    let mut by_host = BTreeMap::<_, Vec<_>>::new();
    for BoundListener { listener, routes, .. } in listeners {
        let (port, server_name) = listener.connections();
        for route in routes.iter().filter_map(|route| route.document::<HttpRoute>()) {
            for (position, rule) in route.rules.iter().enumerate() {
                let services: BTreeSet<ServiceName> =
                    rule.services.iter().map(|service| service.name.as_str().into()).collect();
                let origin = GatewayRule {
                    translates_grpc_web: listener.grpc_web
                        && services.iter().all(|service| speaks_http2(router, gateway_name, service)),
                    services,
                    tokens: TokenRequirement::of_rule(listener, rule),
                    has_address_lists: !rule.sources().is_open(),
                    authorizer: rule.ext_authz.as_ref().map(|settings| settings.service.as_str().into()),
                };
                for matcher in rule.effective_matches() {
                    let mut routing = of_match(router, route, position, rule, matcher);
                    if origin.translates_grpc_web {
                        include_grpc_web(&mut routing);
                    }

                    for host in gateway::domains(listener, route) {
                        let precedence = http_route::precedence(matcher, Defaults::of(router.view));
                        let ranked = RankedMatch { precedence, routing: routing.clone(), rule: origin.clone() };
                        by_host.entry((port, server_name, host)).or_default().push(ranked);
                    }
                }
            }
        }
    }

    let mut tables = Vec::new();
    for ((port, server_name, host), matches) in by_host {
        let (routing, rules) = in_order(matches);
        let is_https =
            listeners.iter().any(|bound| bound.listener.port == port && !bound.listener.tls.certificates.is_empty());
        let listener = Listener {
            port,
            is_https,
            server_name: server_name.to_owned(),
            host,
            named_hosts: Vec::new(),
            tls_backends: BTreeSet::new(),
            rules,
        };
        tables.push(Table { is_http: true, routing: Arc::new(routing), listener: Some(listener) });
    }
    tables
}

/// The routes for one match of a rule.
struct RankedMatch<P> {
    precedence: P,
    routing: Routing,
    rule: GatewayRule,
}

/// Joins the routes of a host's matches in the order of precedence, and returns the rule of each route.
fn in_order<P: Ord + Copy>(mut matches: Vec<RankedMatch<P>>) -> (Routing, Vec<GatewayRule>) {
    // Among equal matches, one that requires a JWT comes first.
    matches.sort_by_key(|ranked| (ranked.precedence, ranked.rule.tokens.is_empty()));
    chain_routers(matches.iter_mut().map(|ranked| &mut ranked.routing.routes));

    let mut joined = Routing::default();
    let mut rules = Vec::new();
    for RankedMatch { routing, rule, .. } in matches {
        rules.extend(std::iter::repeat_n(rule, routing.routes.len()));
        joined.routes.extend(routing.routes);
        joined.targets.extend(routing.targets);
    }
    (joined, rules)
}

/// The routes for one match of the rule at `position` in an `http-route`, with their targets.
fn of_match(
    router: &Router<'_>,
    route: &HttpRoute,
    position: usize,
    rule: &HttpRouteRule,
    matcher: &HttpRouteMatch,
) -> Routing {
    // Keep the services that have an HTTP protocol and whose chain compiles. In both calls, `true` is `is_http`.
    let mut callable = Vec::new();
    for service in &rule.services {
        let name = service.name.as_str().into();
        if gateway::check_protocol(router.view, &name, true).is_ok()
            && let Ok(routing) = router.routing(&name, true)
        {
            callable.push((service, routing));
        }
    }

    // A rule with a single service can leave the routing to the `service-router` of that service.
    if rule.services.len() == 1
        && let [(service, routing)] = callable.as_slice()
        && route.uses_service_routers()
        && router.view.config_entry(Kind::ServiceRouter, &service.name).is_some()
    {
        let mut routing = Routing::clone(routing);
        // Drop the router's catch-all route, so that unmatched requests reach the next rule.
        routing.routes.pop();
        return routing;
    }

    let services: Vec<_> = callable.iter().map(|(service, routing)| (*service, &**routing)).collect();
    let name = format!("{}[{position}]", route.name);
    Routing {
        routes: http_route::routes(&name, rule, matcher, &services, false, Defaults::of(router.view), &mut Vec::new()),
        targets: services.iter().flat_map(|(_, routing)| routing.targets.clone()).collect(),
    }
}
