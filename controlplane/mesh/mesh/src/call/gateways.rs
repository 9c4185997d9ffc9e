//! The route tables of ingress and API gateways, from their config entries alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::config_entry::{
    ApiGateway, HttpRoute, HttpRouteMatch, HttpRouteRule, IngressGateway, Kind, TlsBackend,
};

use super::{GATEWAY_KINDS, GatewayRule, Listener, Router, Table};
use crate::defaults::Defaults;
use crate::gateway::{self, BoundListener, hosts};
use crate::plan::TokenRequirement;
use crate::routing::{Action, Route, Routing, http_route};

pub(super) fn tables(router: &Router<'_>, name: &ServiceName) -> Vec<Table> {
    let mut tables = Vec::new();
    for entry in GATEWAY_KINDS.into_iter().filter_map(|kind| router.view.config_entry(kind, name.as_str())) {
        tables.extend(entry.value.document::<IngressGateway>().into_iter().flat_map(|own| of_ingress(router, own)));
        let bound = entry.value.document::<ApiGateway>().map(|own| gateway::bind(&router.mesh, router.view, own));
        let (http, tcp): (Vec<_>, Vec<_>) =
            bound.into_iter().flatten().partition(|one| one.listener.protocol == "http");
        tables.extend(of_http_listeners(router, &http));
        for bound in tcp {
            let services = bound.routes.iter().flat_map(|route| gateway::route_services(route));
            tables.extend(
                services.filter_map(|service| of_service(router, bound.listener.connections(), &service, false)),
            );
        }
        for backend in entry.value.document::<ApiGateway>().into_iter().flat_map(|own| &own.tls_backends) {
            tables.extend(of_tls_backend(router, backend, &tables));
            for listener in tables.iter_mut().filter(|table| table.is_http).filter_map(|table| table.listener.as_mut())
            {
                listener.tls_backends.insert(backend.name.as_str().into());
            }
        }
    }
    tables.iter_mut().for_each(name_backends);
    tables
}

/// A rule names the services of its backends too: the routes of Kubernetes reach them only through generated names.
fn name_backends(table: &mut Table) {
    for (rule, route) in table.listener.iter_mut().flat_map(|own| &mut own.rules).zip(&table.routing.routes) {
        let Action::Forward(forward) = &route.action else { continue };
        let backends = forward.legs.iter().map(|leg| &leg.target).filter(|to| to.selection.is_some() && !to.is_plain());
        rule.services.extend(backends.map(|to| to.service.clone()));
    }
}

/// The requests for a backend with TLS reach its services as connections, from each listener that has a route to it.
fn of_tls_backend(router: &Router<'_>, backend: &TlsBackend, tables: &[Table]) -> Vec<Table> {
    let leads_there = |route: &Route| match &route.action {
        Action::Forward(forward) => forward.legs.iter().any(|leg| leg.target.service.as_str() == backend.name),
        Action::Redirect(_) | Action::Respond(_) => false,
    };
    let has_it = |table: &&Table| table.routing.all_targets().any(|to| to.service.as_str() == backend.name);
    let mut found = Vec::new();
    for (listener, routes) in
        tables.iter().filter(has_it).filter_map(|it| Some((it.listener.as_ref()?, &it.routing.routes)))
    {
        for service in &backend.services {
            let name = ServiceName::from(service.name.as_str());
            let Some(mut table) = of_service(router, (listener.port, &listener.server_name), &name, false) else {
                continue;
            };
            let mut rule = GatewayRule { services: BTreeSet::from([name]), tokens: Vec::new() };
            for (origin, _) in listener.rules.iter().zip(routes).filter(|(_, route)| leads_there(route)) {
                rule.services.extend(origin.services.iter().cloned());
                rule.tokens.extend(origin.tokens.iter().cloned());
            }
            let rules = vec![rule; table.routing.routes.len()];
            table.listener = table.listener.map(|own| Listener { host: listener.host.clone(), rules, ..own });
            found.push(table);
        }
    }
    found
}

/// An ingress gateway calls each service as a sidecar does.
fn of_ingress(router: &Router<'_>, gateway: &IngressGateway) -> Vec<Table> {
    let mut tables = Vec::new();
    for listener in &gateway.listeners {
        let is_http = listener.protocol != "tcp";
        for (name, ingress) in router.view.ingress_services(listener) {
            let Some(service) = listener.service(name.as_str()) else { continue };
            let Some(mut table) = of_service(router, (listener.port, hosts::ANY), &name, is_http) else { continue };
            let edits = http_route::header_edits(service.request_headers.as_slice(), &mut Vec::new());
            for route in &mut Arc::make_mut(&mut table.routing).routes {
                let Action::Forward(forward) = &mut route.action else { continue };
                forward.legs.iter_mut().for_each(|leg| leg.request_headers = leg.request_headers.with(&edits));
            }
            let is_https = service.tls.as_ref().is_some_and(|tls| tls.sds.is_some())
                || listener
                    .tls
                    .iter()
                    .chain([&gateway.tls])
                    .any(|tls| tls.enabled || tls.sds.as_ref().is_some_and(|sds| !sds.cert_resource.is_empty()));
            table.listener = table.listener.map(|own| Listener { is_https, named_hosts: ingress.hosts, ..own });
            tables.push(table);
        }
    }
    tables
}

/// The table of a listener that leaves all routing to the discovery chain of a service.
fn of_service(
    router: &Router<'_>,
    (port, server_name): (u16, &str),
    service: &ServiceName,
    is_http: bool,
) -> Option<Table> {
    gateway::check_protocol(router.view, service, is_http).ok()?;
    let routing = router.routing(service, is_http).ok()?;
    let rule = GatewayRule { services: BTreeSet::from([service.clone()]), tokens: Vec::new() };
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
fn of_http_listeners(router: &Router<'_>, listeners: &[BoundListener<'_>]) -> Vec<Table> {
    let mut by_host = BTreeMap::<((u16, &str), String), Vec<_>>::new();
    for BoundListener { listener, routes, .. } in listeners {
        for route in routes.iter().filter_map(|route| route.document::<HttpRoute>()) {
            for (position, rule) in route.rules.iter().enumerate() {
                let services = rule.services.iter().map(|service| service.name.as_str().into()).collect();
                let origin = GatewayRule { services, tokens: TokenRequirement::of_rule(listener, rule) };
                for found in rule.effective_matches() {
                    let routing = of_match(router, (route, position), (rule, found));
                    for host in gateway::domains(listener, route) {
                        let rank = (http_route::precedence(found, Defaults::of(router.view)), origin.tokens.is_empty());
                        by_host.entry((listener.connections(), host)).or_default().push((
                            rank,
                            routing.clone(),
                            origin.clone(),
                        ));
                    }
                }
            }
        }
    }
    let mut tables = Vec::new();
    for (((port, server_name), host), mut matches) in by_host {
        matches.sort_by(|one, other| Ord::cmp(&one.0, &other.0));
        let mut all = Routing::default();
        let mut rules = Vec::new();
        for (_, routing, origin) in matches {
            rules.extend(std::iter::repeat_n(origin, routing.routes.len()));
            all.routes.extend(routing.routes);
            all.targets.extend(routing.targets);
        }
        tables.push(Table {
            is_http: true,
            routing: Arc::new(all),
            listener: Some(Listener {
                port,
                is_https: listeners
                    .iter()
                    .any(|it| it.listener.port == port && !it.listener.tls.certificates.is_empty()),
                server_name: server_name.to_owned(),
                host,
                named_hosts: Vec::new(),
                tls_backends: BTreeSet::new(),
                rules,
            }),
        });
    }
    tables
}

/// The routes for one match of the rule at `position` in an `http-route`, with their targets.
fn of_match(
    router: &Router<'_>,
    (route, position): (&HttpRoute, usize),
    (rule, found): (&HttpRouteRule, &HttpRouteMatch),
) -> Routing {
    let callable = rule.services.iter().filter_map(|service| {
        let name = service.name.as_str().into();
        gateway::check_protocol(router.view, &name, true).ok()?;
        Some((service, router.routing(&name, true).ok()?))
    });
    let callable: Vec<_> = callable.collect();
    if let ([(service, routing)], 1) = (callable.as_slice(), rule.services.len())
        && route.uses_service_routers()
        && router.view.config_entry(Kind::ServiceRouter, &service.name).is_some()
    {
        let mut routing = Routing::clone(routing);
        // The last route matches all requests, which would not reach the next rule.
        routing.routes.pop();
        return routing;
    }
    let services: Vec<_> = callable.iter().map(|(service, routing)| (*service, &**routing)).collect();
    let name = format!("{}[{position}]", route.name);
    Routing {
        routes: http_route::routes(&name, (rule, found), &services, false, Defaults::of(router.view), &mut Vec::new()),
        targets: services.iter().flat_map(|(_, routing)| routing.targets.clone()).collect(),
    }
}
