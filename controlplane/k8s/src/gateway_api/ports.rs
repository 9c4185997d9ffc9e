//! The config entries of one port of a Gateway: listeners of its `api-gateway`, each with a `tcp-route`, or with an
//! `http-route` that leads to `service-router` entries in the order that the Gateway API demands.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::config_entry::{
    ApiGatewayListener, ApiGatewayPolicy, ApiGatewayTls, HttpRoute, HttpRouteFilters, HttpRouteMatch, HttpRouteRule,
    HttpRouteService, NamedMatch, PathMatch, ResourceReference, Route, SERVICE_ROUTERS_META, SourceRanges, TcpRoute,
    TcpRouteService,
};

use super::backends::Compiled;
use super::certificates::Certificates;
use super::ext_authz::{self, Guard};
use super::hostnames::{Specificity, covers, intersection, specificity};
use super::listeners::{Listener, secret_source};
use super::matches::prefix;
use super::rule::{self, Admission, criteria_of, respond, usual_port};
use super::traffic_policy::Combined;
use crate::config::entries::Entries;
use crate::kubernetes::api::ListenerProtocol;
use crate::names;

/// The routes of a listener from the oldest to the newest, each with the specificity of its own host name, and the hosts
/// that it has in common with the listener.
pub(super) type ListenerRoutes = Vec<(Specificity, String, Compiled)>;

type Attached<'a> = (&'a Listener, &'a ListenerRoutes);

pub(super) struct Port<'a, 'e> {
    pub(super) entries: &'a mut Entries<'e>,
    pub(super) certificates: &'a Certificates,
    pub(super) owner: &'a str,
    pub(super) source: &'a str,
    /// The name of the `api-gateway`.
    pub(super) gateway: &'a str,
    /// The beginning of the names of the port's entries.
    pub(super) prefix: String,
    pub(super) number: u16,
    /// The TrafficPolicies of the Gateway.
    pub(super) policy: &'a Combined,
    pub(super) guards: &'a [Guard],
    /// Whether [`Self::add_host`] adds the routes of named hosts, as for an IngressClass.
    pub(super) has_separate_hosts: bool,
}

impl Port<'_, '_> {
    /// Adds the entries of the port, and returns its listeners of the `api-gateway`.
    pub(super) fn add(&mut self, mut all: Vec<Attached<'_>>) -> Result<Vec<ApiGatewayListener>, String> {
        // A client uses only the listener with the most specific host name.
        all.sort_by_key(|(listener, _)| specificity(&listener.hostname));
        let Some((first, routes)) = all.iter().copied().find(|(listener, _)| listener.fault().is_none()) else {
            return Ok(Vec::new());
        };

        match (&first.protocol, all.len()) {
            (ListenerProtocol::Tcp, _) => {
                // Nothing distinguishes TCP connections, so the oldest route gets all of them.
                let services = routes.first().map_or(&[][..], |(_, _, compiled)| &compiled.services);
                Ok(vec![self.tcp("", &[], services)?])
            }
            (ListenerProtocol::Https, _) if self.has_separate_hosts => {
                Ok([self.https(&all)?, self.tls(&all)?].concat())
            }
            (ListenerProtocol::Http, _) | (ListenerProtocol::Https, 1) => {
                let routers = self.routers("", all.iter().copied().flat_map(ordered).collect())?;
                Ok(vec![self.http("", &[first], &routers)?])
            }
            _ => Ok([self.https(&all)?, self.tls(&all)?].concat()),
        }
    }

    /// Adds the routes of one host to the listeners with these server names. No other entry refers to the host's
    /// entries, so they can be written on their own.
    pub(super) fn add_host(&mut self, host: &str, server_names: &[&str], routes: Vec<Compiled>) -> Result<(), String> {
        self.add_host_as(&suffix(host), host, server_names, routes)
    }

    /// Makes these listeners answer the requests for a host with status 421, although they serve a wider host.
    pub(super) fn refuse_host(&mut self, host: &str, server_names: &[&str]) -> Result<(), String> {
        let misdirected = Compiled { route: respond(prefix("/"), 421), ..Compiled::default() };
        self.add_host_as(&suffix(&format!("{host} elsewhere")), host, server_names, vec![misdirected])
    }

    fn add_host_as(
        &mut self,
        suffix: &str,
        host: &str,
        server_names: &[&str],
        mut routes: Vec<Compiled>,
    ) -> Result<(), String> {
        routes.sort_by_key(|route| route.precedence);

        let route = if let Some(domain) = host.strip_prefix('*') {
            // `Hostnames` takes no wildcard. The routers match the host, and a header ranks them before the default routes.
            let header = NamedMatch { kind: "suffix".to_owned(), name: "host".to_owned(), value: domain.to_owned() };
            let path = PathMatch { kind: "prefix".to_owned(), value: "/".to_owned() };
            let matches = vec![HttpRouteMatch { path, headers: vec![header], ..HttpRouteMatch::default() }];

            let rules = self.routers(suffix, routes.into_iter().map(|route| for_host(route, host)).collect())?;
            let rules = rules.into_iter().map(|rule| HttpRouteRule { matches: matches.clone(), ..rule });
            self.http_route(server_names, rules.collect())
        } else {
            let rules = self.routers(suffix, routes)?;
            HttpRoute { hostnames: vec![host.to_owned()], ..self.http_route(server_names, rules) }
        };
        self.entries.add_document(&format!("{}{suffix}", self.prefix), self.source, &route)
    }

    /// The HTTPS listeners of a port whose clients choose a listener by the server name. The `api-gateway` answers a request
    /// for the host of another listener with status 421.
    fn https(&mut self, all: &[Attached<'_>]) -> Result<Vec<ApiGatewayListener>, String> {
        let mut valid = all.to_vec();
        valid.retain(|(listener, _)| listener.protocol == ListenerProtocol::Https && listener.fault().is_none());
        if valid.is_empty() {
            return Ok(Vec::new());
        }

        let hosts = || all.iter().map(|(listener, _)| listener.hostname.as_str());
        let has_catch_all = hosts().any(str::is_empty);
        let mut listeners = Vec::new();
        let mut all_routers = Vec::new();
        let common_terms = common_terms(valid.iter().map(|(listener, _)| *listener));
        for (listener, routes) in valid.iter().copied() {
            let name = &listener.hostname;
            if self.has_separate_hosts && !name.is_empty() {
                listeners.push(self.listener("http", name, &[listener]));
                continue;
            }

            // Leave out the routes for hosts that belong to a more specific listener.
            let narrower: Vec<_> = hosts().filter(|host| host != name && covers(name, host)).collect();
            let mut routes = routes.clone();
            routes.retain(|(_, host, _)| narrower.iter().all(|narrower| !covers(narrower, host)));

            let routers = self.routers(&suffix(name), ordered((listener, &routes)).collect())?;
            listeners.push(self.http(name, &[listener], &routers)?);
            if listener.terms == common_terms {
                all_routers.extend(routers);
            } else if !has_catch_all {
                let misdirected = Compiled { route: respond(prefix("/"), 421), ..Compiled::default() };
                let elsewhere = suffix(&format!("{name} elsewhere"));
                all_routers.extend(self.routers(&elsewhere, vec![for_host(misdirected, name)])?);
            }
        }

        // Load balancers often send no server name. Unless a listener accepts that, add one with the certificates and routes
        // of all listeners that make the same demands on a handshake.
        if !has_catch_all {
            // With a route for all hosts here, the other listeners answer `*` with status 421 instead of listing each host.
            if self.has_separate_hosts {
                all_routers = self.routers("", vec![not_found("")])?;
            }
            let mut certified: Vec<_> = valid.iter().map(|(listener, _)| *listener).collect();
            certified.retain(|listener| listener.terms == common_terms);
            listeners.push(self.http("", &certified, &all_routers)?);
        }
        Ok(listeners)
    }

    /// A listener for each host name of the port's TLSRoutes. The other names of TLS listeners, and those of invalid
    /// listeners, are closed, so that no wider listener gets their connections.
    fn tls(&mut self, all: &[Attached<'_>]) -> Result<Vec<ApiGatewayListener>, String> {
        let mut by_host = BTreeMap::new();
        for (position, (listener, routes)) in all.iter().copied().enumerate() {
            let is_valid = listener.fault().is_none();
            if is_valid && listener.protocol != ListenerProtocol::Tls {
                continue;
            }

            if is_valid {
                // The listeners are sorted by specificity, so an earlier one takes the hosts that it covers.
                let is_taken = |host: &str| all[..position].iter().any(|(earlier, _)| covers(&earlier.hostname, host));
                let mut routes: Vec<_> = routes.iter().filter(|(_, host, _)| !is_taken(host)).collect();
                routes.sort_by_key(|(rank, ..)| *rank);
                for (_, host, compiled) in routes {
                    by_host.entry(host.as_str()).or_insert((Some(listener), compiled.services.as_slice()));
                }
            }

            // An entry without services closes the connections for the listener's remaining names.
            if all.len() > 1 || by_host.is_empty() {
                by_host.entry(&listener.hostname).or_insert((None, &[]));
            }
        }

        let mut listeners = Vec::new();
        for (host, (listener, services)) in by_host {
            let server_name = if host.is_empty() { "*" } else { host };
            listeners.push(self.tcp(server_name, listener.as_slice(), services)?);
        }
        Ok(listeners)
    }

    /// Adds routes, and returns the rules of an `http-route` that lead to them.
    fn routers(&mut self, suffix: &str, routes: Vec<Compiled>) -> Result<Vec<HttpRouteRule>, String> {
        let mut rules = Vec::new();
        for (number, group) in grouped(ext_authz::guarded(self.guards, routes)).into_iter().enumerate() {
            let name = format!("{}{suffix}_{number}", self.prefix);
            let protocol = group.protocol.as_deref().unwrap_or("http");
            self.entries.add_virtual_document(&name, protocol, self.source, &rule::router(group.routes))?;

            let Admission { sources, ext_authz, rate_limit } = group.admission;
            let filters = HttpRouteFilters {
                source_ranges: sources.ranges(),
                max_request_body_bytes: group.body_limit.unwrap_or_default(),
                ..HttpRouteFilters::default()
            };
            let services = vec![HttpRouteService { name, weight: 1, ..HttpRouteService::default() }];
            rules.push(HttpRouteRule { filters, services, ext_authz, rate_limit, ..HttpRouteRule::default() });
        }
        Ok(rules)
    }

    /// Adds an `http-route` with these rules, and returns the listener to which it is attached.
    fn http(
        &mut self,
        server_name: &str,
        of: &[&Listener],
        rules: &[HttpRouteRule],
    ) -> Result<ApiGatewayListener, String> {
        let route = self.http_route(&[server_name], rules.to_vec());
        self.entries.add_document(&format!("{}{}", self.prefix, suffix(server_name)), self.source, &route)?;
        Ok(self.listener("http", server_name, of))
    }

    /// Adds a `tcp-route` to these services, and returns its listener. Without services, the listener closes its connections.
    fn tcp(
        &mut self,
        server_name: &str,
        of: &[&Listener],
        services: &[TcpRouteService],
    ) -> Result<ApiGatewayListener, String> {
        if !services.is_empty() {
            let route =
                TcpRoute { parents: self.parents(&[server_name]), services: services.to_vec(), ..Default::default() };
            self.entries.add_document(&format!("{}{}", self.prefix, suffix(server_name)), self.source, &route)?;
        }
        Ok(self.listener("tcp", server_name, of))
    }

    fn http_route(&self, server_names: &[&str], rules: Vec<HttpRouteRule>) -> HttpRoute {
        let meta = [(SERVICE_ROUTERS_META.to_owned(), "true".to_owned())].into_iter().collect();
        HttpRoute { parents: self.parents(server_names), rules, meta, ..HttpRoute::default() }
    }

    fn parents(&self, server_names: &[&str]) -> Vec<ResourceReference> {
        let parent = |server_name: &&str| ResourceReference {
            name: self.gateway.to_owned(),
            section_name: self.section(server_name),
            ..ResourceReference::default()
        };
        server_names.iter().map(parent).collect()
    }

    fn section(&self, server_name: &str) -> String {
        format!("port-{}{}", self.number, suffix(server_name))
    }

    /// A listener of the `api-gateway` with the certificates of these listeners of the Gateway, whose terms are the same.
    fn listener(&mut self, protocol: &str, server_name: &str, of: &[&Listener]) -> ApiGatewayListener {
        let mut certificates = Vec::new();
        for secret in of.iter().flat_map(|listener| &listener.secrets) {
            let name = format!("{}_{}_{}", self.owner, secret.namespace, secret.name);
            let reference = ResourceReference { name: name.clone(), ..ResourceReference::default() };
            if let Some(Ok(certificate)) = self.certificates.of_servers.get(secret)
                && !certificates.contains(&reference)
            {
                // Another Gateway or listener may have added the certificate.
                let _ = self.entries.add_document(&name, &secret_source(secret), certificate);
                certificates.push(reference);
            }
        }

        let terms = of.first().map(|listener| listener.terms.clone()).unwrap_or_default();
        let mut listener = ApiGatewayListener {
            name: self.section(server_name),
            port: self.number,
            protocol: protocol.to_owned(),
            tls: ApiGatewayTls { certificates, server_name: server_name.to_owned(), ..terms },
            source_ranges: self.policy.sources.ranges(),
            ..ApiGatewayListener::default()
        };

        if protocol == "http" {
            listener.overrides = self.policy.jwt.clone().map(|jwt| ApiGatewayPolicy { jwt: Some(jwt) });
            listener.grpc_web = self.policy.has_grpc_web;
        } else if self.policy.jwt.is_some() || !self.guards.is_empty() {
            // A connection has neither a token nor requests to ask about.
            listener.source_ranges = Some(SourceRanges::nobody());
        }
        listener
    }
}

/// The terms of the listener for clients without a server name: the default ones if one of these listeners has them, and
/// otherwise those of the first.
pub(super) fn common_terms<'a>(listeners: impl Iterator<Item = &'a Listener>) -> ApiGatewayTls {
    let terms = listeners.map(|listener| &listener.terms);
    terms.min_by_key(|terms| **terms != ApiGatewayTls::default()).cloned().unwrap_or_default()
}

/// The part of a name that stands for a server name.
fn suffix(server_name: &str) -> String {
    if server_name.is_empty() { String::new() } else { format!("-{}", names::digest(server_name, 24)) }
}

/// The routes of a listener in the order of precedence. The last one answers all other requests for the listener's hosts.
fn ordered((listener, routes): Attached<'_>) -> impl Iterator<Item = Compiled> {
    let mut routes = if listener.fault().is_none() { routes.clone() } else { Vec::new() };
    // Different hosts of one rank have no request in common, so the routes of each can stay together.
    routes.sort_by_cached_key(|(rank, host, compiled)| (*rank, host.clone(), compiled.precedence));
    let routes = routes.into_iter().map(move |(_, host, compiled)| with_port(for_host(compiled, &host), listener));
    routes.chain([not_found(&listener.hostname)])
}

fn not_found(host: &str) -> Compiled {
    let route = respond(prefix("/"), 404);
    for_host(Compiled { route, ..Compiled::default() }, host)
}

fn for_host(mut compiled: Compiled, host: &str) -> Compiled {
    if !host.is_empty() {
        criteria_of(&mut compiled.route).hosts = vec![host.to_owned()];
        host.clone_into(&mut compiled.host);
    }
    compiled
}

/// A redirect to another host without a scheme has the scheme of the listener, and by default also its port.
fn with_port(mut compiled: Compiled, listener: &Listener) -> Compiled {
    if let Some(redirect) = &mut compiled.route.redirect
        && redirect.scheme.is_empty()
        && !redirect.host.is_empty()
    {
        let port = if redirect.port == 0 { listener.port } else { redirect.port };
        let is_usual = port == usual_port(&listener.protocol.to_string());
        redirect.port = if is_usual { 0 } else { port };
    }
    compiled
}

/// Consecutive routes that can share a router.
struct RouteGroup {
    /// `None` if no route in the group requires a protocol.
    protocol: Option<String>,
    admission: Admission,
    body_limit: Option<u64>,
    /// The host of all routes, if some of its requests are restricted.
    host: Option<String>,
    routes: Vec<Route>,
}

/// Splits routes wherever their protocol, admission or body limit change, because a router has one of each.
///
/// The gateway refuses ambiguous paths in a group that shares a host with restricted routes, so such a host has groups of its own.
fn grouped(routes: Vec<Compiled>) -> Vec<RouteGroup> {
    let restricted: BTreeSet<_> =
        routes.iter().filter(|route| !route.admission.is_open()).map(|route| route.host.clone()).collect();

    let mut groups = Vec::<RouteGroup>::new();
    for Compiled { route, protocol, admission, body_limit, host, .. } in routes {
        let is_restricted = restricted.iter().any(|other| intersection(&host, other).is_some());
        let host = is_restricted.then_some(host);
        if let Some(group) = groups.last_mut()
            && group.admission == admission
            && group.host == host
            && (group.protocol.is_none()
                || protocol.is_none()
                || (group.protocol == protocol && group.body_limit == body_limit))
        {
            if group.protocol.is_none() {
                group.protocol = protocol;
                group.body_limit = body_limit;
            }
            group.routes.push(route);
        } else {
            groups.push(RouteGroup { protocol, admission, body_limit, host, routes: vec![route] });
        }
    }
    groups
}
