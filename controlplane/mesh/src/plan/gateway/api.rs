//! The plan of an API gateway: a listener for each port of its `api-gateway` entry, with the routes that are bound to it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Map;
use weft_model::config_entry::{
    ApiGateway, ApiGatewayListener, ApiGatewayPolicy, BUILTIN_CA, FileSystemCertificate, HttpRoute, HttpRouteMatch,
    HttpRouteRule, Kind, Protocol, ResourceReference, TcpRoute, TcpRouteService, TlsDirection,
};
use weft_model::discovery_chain::digest;
use weft_state::StateView;

use super::edge::{self, Edge};
use super::{
    EdgeChain, EdgeRoutes, EdgeTls, EdgeTokens, EdgeTraffic, Gateway, GatewayPart, GatewaySecret, RouteGroup,
    SecretRef, SecretSource, TokenRequirement, VirtualHost,
};
use crate::defaults::Defaults;
use crate::gateway::{self, BoundListener, hosts};
use crate::plan::{Plan, Tokens};
use crate::routing::http_route;
use crate::settings::TlsRules;
use crate::{Mesh, restrictions};

/// The providers that the routes of a gateway name; see [`EdgeTokens::choices`].
type Choices = BTreeSet<BTreeSet<String>>;

/// Adds the listeners and clusters of an API gateway to its plan.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, gateway: &Gateway<'_>) {
    let entry = gateway.entry::<ApiGateway>(plan, mesh, view);
    // Listeners with the same port and server name have the same protocol and host name.
    let mut by_port = BTreeMap::<u16, BTreeMap<&str, Vec<BoundListener<'_>>>>::new();
    for bound in gateway::bind(mesh, view, &entry) {
        let (port, server_name) = bound.listener.connections();
        by_port.entry(port).or_default().entry(server_name).or_default().push(bound);
    }
    let (mut edge, mut choices) = (Edge::new(plan, mesh, view, gateway), Choices::new());
    edge.tls_backends = &entry.tls_backends;
    for (port, by_name) in &by_port {
        let about = format!("listener on port {port} of {}", gateway.service.id);
        let is_shared = by_name.values().flatten().any(|bound| !bound.listener.tls.server_name.is_empty());
        let (mut prefix, mut chains) = ("http".to_owned(), Vec::new());
        for (name, listeners) in by_name {
            let server_names = Vec::from_iter((*name != hosts::ANY).then(|| (*name).to_owned()));
            // The name of a route table is a part of the names of statistics, which dots would divide.
            let table = if server_names.is_empty() { port.to_string() } else { format!("{port}_{}", digest(name)) };
            match chain(&mut edge, &about, (table, listeners), &mut choices) {
                Ok((tls, traffic)) => chains.push(EdgeChain { server_names, tls, traffic }),
                // A listener with a wider server name must not get these connections.
                Err(why) if is_shared => {
                    edge.plan.notice(&about, format!("{why}; the connections for {name} are closed"));
                    chains.push(EdgeChain { server_names, tls: None, traffic: EdgeTraffic::Split(Vec::new()) });
                }
                Err(why) => edge.plan.notice(&about, format!("{why}; the port is closed")),
            }
            // Envoy keeps the socket of a listener only while its name stays.
            match tcp_services(listeners) {
                [only] if !is_shared && only.weight == 0 => prefix.clone_from(&only.name),
                [_, ..] if !is_shared => "tcp".clone_into(&mut prefix),
                _ => {}
            }
        }
        if !chains.is_empty() {
            edge.listen(&prefix, *port, &chains);
        }
    }
    edge.finish(&by_port.keys().copied().collect());
    if entry.listeners.iter().any(|listener| listener.protocol == "http") {
        let names: BTreeSet<&str> = choices.iter().flatten().map(String::as_str).collect();
        let providers = Tokens::named(view, names, &mut plan.of_entries);
        plan.add_gateway_part(GatewayPart::Tokens(EdgeTokens { providers, choices }));
    }
}

/// The filter chain of listeners that have the same connections. `table` is the name of its route table.
fn chain(
    edge: &mut Edge<'_>,
    about: &str,
    (table, listeners): (String, &[BoundListener<'_>]),
    choices: &mut Choices,
) -> Result<(Option<EdgeTls>, EdgeTraffic), String> {
    let has_tls = listeners.iter().any(|bound| !bound.listener.tls.certificates.is_empty());
    if has_tls && listeners.iter().all(|bound| bound.certificates.is_empty()) {
        return Err("none of the certificates can be used".to_owned());
    }
    listeners.iter().filter(|_| !has_tls).try_for_each(|bound| restrictions::check_plain_text(&bound.listener.tls))?;
    let (names, traffic) = if listeners.iter().any(|bound| bound.listener.protocol == "http") {
        let hosts = virtual_hosts(edge, listeners);
        let groups = hosts.iter().flat_map(|host| &host.groups);
        choices.extend(groups.map(RouteGroup::providers).filter(|providers| !providers.is_empty()));
        let names = hosts.iter().map(|host| host.name.clone()).collect();
        let mut traffic = edge.http(EdgeRoutes { name: table, hosts }, true);
        if let EdgeTraffic::Http(http) = &mut traffic {
            let sizes = listeners
                .iter()
                .filter_map(|bound| bound.listener.max_request_headers_kb.or(http.max_request_headers_kb));
            http.max_request_headers_kb = sizes.min();
        }
        (names, traffic)
    } else {
        if listeners
            .iter()
            .any(|bound| bound.listener.overrides.iter().chain(&bound.listener.default).any(requires_token))
        {
            return Err("a JWT policy needs the protocol http".to_owned());
        }
        let services = Some(tcp_services(listeners)).filter(|all| !all.is_empty()).ok_or("no tcp-route is bound")?;
        (Vec::new(), edge.tcp(services)?)
    };
    Ok((tls(edge, about, listeners, names), traffic))
}

fn tcp_services<'a>(listeners: &'a [BoundListener<'_>]) -> &'a [TcpRouteService] {
    let route = listeners.iter().flat_map(|bound| &bound.routes).find_map(|route| route.document::<TcpRoute>());
    route.map_or(&[], |route| &route.services)
}

fn requires_token(policy: &ApiGatewayPolicy) -> bool {
    TokenRequirement::of(policy.jwt.as_ref()).is_some()
}

/// A virtual host for each host name of the routes, with their matches in the order of precedence.
fn virtual_hosts(edge: &mut Edge<'_>, listeners: &[BoundListener<'_>]) -> Vec<VirtualHost> {
    let mut by_domain = BTreeMap::<String, Vec<_>>::new();
    for bound in listeners {
        for route in bound.routes.iter().filter_map(|route| route.document::<HttpRoute>()) {
            let domains = gateway::domains(bound.listener, route);
            for (position, rule) in route.rules.iter().enumerate() {
                for found in rule.effective_matches() {
                    let routed = route.uses_service_routers().then(|| router_group(edge, bound.listener, rule));
                    let own = || group(edge, bound.listener, (&route.name, position), (rule, found));
                    let group = routed.flatten().unwrap_or_else(own);
                    // If two listeners of a port have the route, the one that requires a JWT applies.
                    let rank = || (http_route::precedence(found, Defaults::of(edge.view)), group.tokens.is_empty());
                    for domain in &domains {
                        by_domain.entry(domain.clone()).or_default().push((rank(), group.clone()));
                    }
                }
            }
        }
    }
    let host = |(domain, mut groups): (String, Vec<(_, RouteGroup)>)| {
        // The sort is stable, so that the older route and the earlier rule win among equal matches.
        groups.sort_by(|one, other| Ord::cmp(&one.0, &other.0));
        let groups = groups.into_iter().map(|(_, group)| group).collect();
        VirtualHost { name: domain.clone(), domains: vec![domain], groups, ..VirtualHost::default() }
    };
    by_domain.into_iter().map(host).collect()
}

/// The routes of the `service-router` of a rule's only service. `None` if the rule has no such service.
fn router_group(edge: &mut Edge<'_>, listener: &ApiGatewayListener, rule: &HttpRouteRule) -> Option<RouteGroup> {
    let [service] = &rule.services[..] else { return None };
    edge.view.config_entry(Kind::ServiceRouter, &service.name)?;
    let mut group = edge.upstream(&service.name.as_str().into(), true, Map::new()).ok()?.routes();
    // The last route matches all requests, which would not reach the next rule.
    group.routes.pop();
    Some(RouteGroup { tokens: TokenRequirement::of_rule(listener, rule), ..group })
}

/// The routes for one match of the rule at `position` in an `http-route`.
fn group(
    edge: &mut Edge<'_>,
    listener: &ApiGatewayListener,
    (route, position): (&str, usize),
    (rule, found): (&HttpRouteRule, &HttpRouteMatch),
) -> RouteGroup {
    let (mut upstreams, mut ignored) = (Vec::new(), Vec::new());
    for service in &rule.services {
        match edge.upstream(&service.name.as_str().into(), true, Map::new()) {
            Ok(upstream) => upstreams.push((service, upstream)),
            Err(why) => ignored.push(format!("{} gets no requests: {why}", service.name)),
        }
        if edge.view.config_entry(Kind::ServiceRouter, &service.name).is_some() {
            ignored.push(format!("the service-router of {} has no effect on the gateway's requests", service.name));
        }
    }
    let is_grpc = upstreams.iter().all(|(_, upstream)| upstream.is_grpc());
    let routings =
        upstreams.iter().filter_map(|(service, upstream)| Some((*service, &*upstream.table.as_ref()?.routing)));
    let (name, routings) = (format!("{route}[{position}]"), routings.collect::<Vec<_>>());
    let routes = http_route::routes(&name, (rule, found), &routings, is_grpc, Defaults::of(edge.view), &mut ignored);
    for why in ignored {
        edge.plan
            .of_entries
            .push(crate::Notice::new(format!("http-route {route}"), format!("Rules[{position}]: {why}")));
    }
    RouteGroup {
        protocol: if is_grpc { Protocol::Grpc } else { Protocol::Http },
        routes,
        clusters: upstreams.iter().flat_map(|(_, upstream)| upstream.routes().clusters).collect(),
        tokens: TokenRequirement::of_rule(listener, rule),
    }
}

/// The TLS of a port. `names` are the hosts of its routes.
fn tls(edge: &mut Edge<'_>, about: &str, listeners: &[BoundListener<'_>], mut names: Vec<String>) -> Option<EdgeTls> {
    let first = listeners.iter().find(|bound| !bound.certificates.is_empty())?.listener;
    names.extend([&first.hostname, &first.tls.server_name].into_iter().flat_map(|name| hosts::parse(name)));
    let mut certificates = Vec::new();
    for reference in listeners.iter().flat_map(|bound| &bound.certificates) {
        let certificate = certificate(edge, reference, &names);
        if !certificates.contains(&certificate) {
            certificates.push(certificate);
        }
    }
    let of_listener = |bound: &BoundListener<'_>| {
        let versions = TlsDirection {
            tls_min_version: bound.listener.tls.min_version.clone(),
            tls_max_version: bound.listener.tls.max_version.clone(),
            cipher_suites: bound.listener.tls.cipher_suites.clone(),
        };
        edge::tls(versions, Vec::new(), about, &mut edge.plan.notices).rules
    };
    // The listeners of a port share its handshakes, which have to satisfy all of them.
    let rules = listeners.iter().map(of_listener).reduce(TlsRules::and)?;
    Some(EdgeTls { rules, certificates, client_roots: first.tls.client_ca_certificates.clone() })
}

/// Adds the secret of a certificate.
fn certificate(edge: &mut Edge<'_>, reference: &ResourceReference, names: &[String]) -> SecretRef {
    if reference.kind == BUILTIN_CA {
        // The name of the reference is one more host, which a TCP listener has no other place for.
        return edge.builtin_certificate(names.iter().cloned().chain(hosts::parse(&reference.name)));
    }
    let entry = Kind::parse(&reference.kind).and_then(|kind| edge.view.config_entry(kind, &reference.name));
    let source = match entry.as_ref().and_then(|entry| entry.value.document::<FileSystemCertificate>()) {
        Some(files) => SecretSource::Files { certificate: files.certificate.clone(), key: files.private_key.clone() },
        None => SecretSource::Inline(reference.name.clone()),
    };
    let name = format!("{}:{}", reference.kind, reference.name);
    edge.plan.add_gateway_part(GatewayPart::Secret(GatewaySecret { name: name.clone(), source }));
    SecretRef { name, server: None }
}
