//! The plan of an API gateway: a listener for each port of its `api-gateway` entry, with the routes that are bound to it.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{
    ApiGateway, ApiGatewayPolicy, BUILTIN_CA, FileSystemCertificate, Kind, ResourceReference, SourceRule, TcpRoute,
    TcpRouteService, TlsDirection,
};
use weft_model::discovery_chain::digest;
use weft_state::StateView;

use super::api_host::Choices;
use super::edge::{self, Edge};
use super::http_routes::HttpRoutes;
use super::{
    EdgeChain, EdgeTls, EdgeTokens, EdgeTraffic, Gateway, GatewayPart, GatewaySecret, SecretRef, SecretSource,
    TokenRequirement,
};
use crate::gateway::{self, BoundListener, hosts};
use crate::plan::{ListenerForm, Plan, Tokens};
use crate::settings::TlsRules;
use crate::{Mesh, restrictions};

/// Adds the listeners and clusters of an API gateway to its plan.
pub(super) fn add(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, gateway: &Gateway<'_>) {
    let cached = mesh.http_routes(view, &gateway.service.name, gateway.form);
    cached.with(|routes| add_with(plan, mesh, view, gateway, routes));
    plan.http_routes = Some(cached);
}

/// The listeners of one port by their server name. Those with the same name have the same protocol and host name.
type ByServerName<'a> = BTreeMap<&'a str, Vec<BoundListener<'a>>>;

/// Plans the gateway. `routes` is the cached index of its HTTP routes, which this function brings up to date.
fn add_with(plan: &mut Plan, mesh: &Mesh, view: &StateView<'_>, gateway: &Gateway<'_>, routes: &mut HttpRoutes) {
    let entry = gateway.entry::<ApiGateway>(plan, mesh, view);

    // Group all listeners by port and server name. `bind_tcp` attaches only TCP routes; HTTP routes come from `routes`.
    let mut by_port = BTreeMap::<u16, ByServerName<'_>>::new();
    for bound in gateway::bind_tcp(mesh, view, &entry) {
        let (port, server_name) = bound.listener.connections();
        by_port.entry(port).or_default().entry(server_name).or_default().push(bound);
    }

    let mut edge = Edge::new(plan, mesh, view, gateway);

    // `choices` collects the sets of JWT providers that routes name.
    let mut choices = Choices::new();
    edge.tls_backends = &entry.tls_backends;
    routes.update(&edge, &entry);
    for (port, by_name) in &by_port {
        let about = format!("listener on port {port} of {}", gateway.service.id);
        add_port(&mut edge, &about, *port, by_name, routes, &mut choices);
    }

    let names: BTreeSet<&str> = choices.iter().flatten().map(String::as_str).collect();
    let providers = Tokens::named(view, names, &mut edge.plan.of_entries);
    // The built-in proxy finds these headers in the providers, and its version 0.3 would reject a table that lists them.
    if gateway.form != ListenerForm::BuiltInProxy {
        edge.reserved_headers = providers.reserved_headers();
    }
    edge.finish(&by_port.keys().copied().collect());

    // HTTP listeners verify the JWTs of the providers that their routes name.
    if entry.listeners.iter().any(|listener| listener.protocol == "http") {
        plan.add_gateway_part(GatewayPart::Tokens(EdgeTokens { providers, choices }));
    }
}

/// Listens on one port, with a filter chain for each server name. A port without any chain stays closed.
fn add_port(
    edge: &mut Edge<'_>,
    about: &str,
    port: u16,
    by_name: &ByServerName<'_>,
    routes: &mut HttpRoutes,
    choices: &mut Choices,
) {
    let has_server_names = by_name.values().flatten().any(|bound| !bound.listener.tls.server_name.is_empty());
    let mut name_prefix = "http";
    let mut chains = Vec::new();

    for (&name, listeners) in by_name {
        let server_names = if name == hosts::ANY { Vec::new() } else { vec![name.to_owned()] };
        // The name of a route table appears in the names of statistics, where dots are separators.
        let table = if server_names.is_empty() { port.to_string() } else { format!("{port}_{}", digest(name)) };
        // The listeners share their connections, so a client has to pass the lists of all.
        let sources = SourceRule::of(listeners.iter().flat_map(|bound| &bound.listener.source_ranges));
        match chain(edge, about, table, listeners, routes, choices) {
            Ok((tls, traffic)) => chains.push(EdgeChain { server_names, tls, traffic, sources }),
            // Add a chain without upstreams, so that a listener with a wider name does not get these connections.
            Err(why) if has_server_names => {
                edge.plan.notice(about, format!("{why}; the connections for {name} are closed"));
                chains.push(EdgeChain { server_names, tls: None, traffic: EdgeTraffic::Split(Vec::new()), sources });
            }
            Err(why) => edge.plan.notice(about, format!("{why}; the port is closed")),
        }

        // Envoy keeps the socket of a listener only while its name stays the same.
        if !has_server_names {
            match tcp_services(listeners) {
                [] => {}
                [only] if only.weight == 0 => name_prefix = &only.name,
                _ => name_prefix = "tcp",
            }
        }
    }

    if !chains.is_empty() {
        edge.listen(name_prefix, port, &chains);
    }
}

/// Plans the TLS and the traffic of the filter chain that listeners with the same port and server name share. `table`
/// is the name of its route table.
///
/// Fails instead of serving plain text if none of the listeners' certificates is usable, or if they set TLS versions or
/// cipher suites without any certificate.
fn chain(
    edge: &mut Edge<'_>,
    about: &str,
    table: String,
    listeners: &[BoundListener<'_>],
    routes: &mut HttpRoutes,
    choices: &mut Choices,
) -> Result<(Option<EdgeTls>, EdgeTraffic), String> {
    let has_tls = listeners.iter().any(|bound| !bound.listener.tls.certificates.is_empty());
    if !has_tls {
        for bound in listeners {
            restrictions::check_plain_text(&bound.listener.tls)?;
        }
    } else if listeners.iter().all(|bound| bound.certificates.is_empty()) {
        return Err("none of the certificates can be used".to_owned());
    }

    let Some(first) = listeners.iter().find(|bound| bound.listener.protocol == "http") else {
        let traffic = tcp_traffic(edge, listeners)?;
        return Ok((tls(edge, about, listeners, Vec::new()), traffic));
    };

    let (host_names, mut traffic) = routes.add_table(edge, table, first.listener, choices);
    if let EdgeTraffic::Http(http) = &mut traffic {
        // The listeners share one chain, so the lowest of their header limits applies.
        let gateway_limit = http.limits.request_headers_kb;
        let limits = listeners.iter().map(|bound| bound.listener.max_request_headers_kb.or(gateway_limit));
        http.limits = http.limits.with_lowest(limits);
        http.has_grpc_web = listeners.iter().any(|bound| bound.listener.grpc_web);
    }
    Ok((tls(edge, about, listeners, host_names), traffic))
}

/// Forwards the connections of TCP listeners to the services of their `tcp-route`.
fn tcp_traffic(edge: &mut Edge<'_>, listeners: &[BoundListener<'_>]) -> Result<EdgeTraffic, String> {
    let mut policies =
        listeners.iter().flat_map(|bound| bound.listener.overrides.iter().chain(&bound.listener.default));
    if policies.any(requires_token) {
        return Err("a JWT policy needs the protocol http".to_owned());
    }

    let services = tcp_services(listeners);
    if services.is_empty() {
        return Err("no tcp-route is bound".to_owned());
    }
    edge.tcp(services)
}

fn tcp_services<'a>(listeners: &'a [BoundListener<'_>]) -> &'a [TcpRouteService] {
    let route = listeners.iter().flat_map(|bound| &bound.routes).find_map(|route| route.document::<TcpRoute>());
    route.map_or(&[], |route| &route.services)
}

fn requires_token(policy: &ApiGatewayPolicy) -> bool {
    TokenRequirement::of(policy.jwt.as_ref()).is_some()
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
    let depths = listeners.iter().map(|bound| bound.listener.tls.client_verify_depth);
    let verify_depth = depths.filter(|depth| *depth > 0).min();
    Some(EdgeTls { rules, certificates, client_roots: first.tls.client_ca_certificates.clone(), verify_depth })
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
