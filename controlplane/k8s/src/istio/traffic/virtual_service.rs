//! Converts a `VirtualService` into a route of the Gateway API for each port and listener to which it applies.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::gateway::Gateway;
use super::listener::{Host, Listener};
use super::{egress, exported_to, hostname};
use crate::gateway_api::hostnames::intersection;
use crate::istio::field::Field;
use crate::istio::input::{Input, service_key};
use crate::istio::output::{Output, label};
use crate::istio::workload::Protocol;
use crate::kubernetes::api::Service;
use crate::kubernetes::resource::{HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::{Key, Resource};

/// The most rules, and the most host names, that the Gateway API allows in one route.
pub(in crate::istio) const ITEMS_MAX: usize = 16;
/// What separates the name of a route from the number of its further part.
pub(in crate::istio) const PART: &str = "-part-";
/// The name that stands for all sidecars in a list of gateways.
pub(super) const MESH: &str = "mesh";

/// The route of a VirtualService for one parent.
pub(super) struct Route<'a> {
    pub(super) input: &'a Input<'a>,
    pub(super) resource: Resource,
    pub(super) key: Key,
    /// The name of Istio's Gateway; `None` if the parent is a Service.
    pub(super) gateway: Option<&'a Key>,
    /// `None` if the parent is not in the input.
    pub(super) port: Option<u16>,
    /// Whether the VirtualService has no unknown field outside its rules. Such a field might restrict them.
    pub(super) is_understood: bool,
    parent: Value,
    hostnames: Vec<String>,
}

pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], output: &mut Output) {
    let mut routed = BTreeMap::new();
    let mut specs = input.specs("VirtualService");
    specs.retain(|spec| !egress::is_route(input, spec));
    for spec in &specs {
        let names = spec.get("gateways").texts();
        if names.is_empty() || names.contains(&MESH) {
            for_sidecars(input, spec, &mut routed, output);
        }
        for name in names.into_iter().filter(|name| *name != MESH) {
            for_gateway(input, spec, &gateway_key(name, spec.namespace()), gateways, output);
        }
    }

    // Another VirtualService reads the rules of a delegate.
    for spec in &specs {
        is_understood(spec);
        for rule in ["http", "tcp", "tls"].into_iter().flat_map(|list| spec.get(list).items()) {
            if !rule.was_read() {
                rule.refuse("the rule applies to no converted port or listener");
            }
            // A match for a port that no parent has is never read, and has no effect in Istio either.
            for given in rule.peek("match").items().iter().filter(|given| given.peek("port").was_read()) {
                if !given.has_loss() {
                    given.skip();
                }
            }
        }
    }
}

/// `routed` has the Services that already have routes, each with its VirtualService.
fn for_sidecars(input: &Input<'_>, spec: &Field<'_>, routed: &mut BTreeMap<Key, Key>, output: &mut Output) {
    let has_gateway = spec.get("gateways").texts().iter().any(|name| *name != MESH);
    for host in spec.get("hosts").items() {
        let Some(key) = service_key(&host) else {
            if has_gateway && !host.text().is_some_and(|name| name.starts_with('*') && name.ends_with(".local")) {
                host.narrow("pods reach this host through DNS and the Gateway; in Istio, their sidecars route it");
            } else {
                input.require_host(&host);
            }
            continue;
        };

        if let Some(owner) = routed.get(&key) {
            if *owner != spec.source.key {
                host.report(&format!("the VirtualService {owner} already has this host"));
            }
            continue;
        }
        if !input.is_meshed(&key.namespace) {
            host.report(&format!("routes apply only to the Services of meshed namespaces: label {}", key.namespace));
        }
        if exported_to(spec).is_some() {
            spec.get("exportTo").narrow("the routes apply to callers in all namespaces");
        }
        match input.host(&host) {
            Some(service) => for_service(input, spec, service, output),
            None => for_missing_service(input, spec, &host, &key, output),
        }
        routed.insert(key, spec.source.key.clone());
    }
}

fn for_gateway(input: &Input<'_>, spec: &Field<'_>, key: &Key, gateways: &[Gateway], output: &mut Output) {
    if input.specs("Gateway").iter().all(|gateway| gateway.source.key != *key) {
        return for_missing_gateway(input, spec, key, output);
    }

    let mut is_converted = false;
    for gateway in gateways {
        for listener in &gateway.listeners {
            let own: Vec<_> = listener.hosts.iter().filter(|host| host.gateway == *key).collect();
            if !own.is_empty() {
                is_converted = true;
                for_listener(input, spec, gateway, listener, &own, output);
            }
        }
    }
    if !is_converted {
        spec.get("gateways").report(&format!("the Gateway {key} was left out"));
    }
}

/// Reads the fields around the rules.
pub(super) fn is_understood(spec: &Field<'_>) -> bool {
    for name in ["hosts", "gateways", "exportTo"] {
        spec.get(name).texts();
    }
    spec.source.root().is_understood_except(&[&spec.get("http"), &spec.get("tcp"), &spec.get("tls")])
}

/// Reads `NAME`, `NAMESPACE/NAME`, or the older `NAME.NAMESPACE.svc.cluster.local`.
pub(super) fn gateway_key(name: &str, own: &str) -> Key {
    match name.split_once('/') {
        Some((".", name)) => Key::new(own, name),
        Some((namespace, name)) => Key::new(namespace, name),
        None => Key::new(name.split('.').nth(1).unwrap_or(own), name.split('.').next().unwrap_or(name)),
    }
}

fn for_service(input: &Input<'_>, spec: &Field<'_>, service: &Service, output: &mut Output) {
    if service.spec.cluster_ip == "None" || service.spec.external_name.is_some() {
        return spec.get("hosts").report(&format!("the Service {} needs a cluster IP for routes", service.key()));
    }

    for port in service.tcp_ports() {
        let is_http = match Protocol::of(port) {
            Protocol::Http(_) => true,
            Protocol::Undeclared if spec.get("http").is_set() => {
                let is_only_port = service.tcp_ports().count() == 1;
                if !is_only_port {
                    let message =
                        format!("port {} of {} gets no HTTP routes: set its appProtocol", port.number, service.key());
                    spec.get("hosts").report(&message);
                }
                is_only_port
            }
            Protocol::Tcp | Protocol::Undeclared => false,
        };
        let route = Route {
            input,
            resource: if is_http { HTTP_ROUTE } else { TCP_ROUTE },
            key: Key::new(service.namespace(), &format!("{}-{}", service.name(), port.number)),
            gateway: None,
            port: Some(port.number),
            is_understood: is_understood(spec),
            parent: json!({"group": "", "kind": "Service", "name": service.name(), "port": port.number}),
            hostnames: vec![String::new()],
        };
        route.convert(&spec.get(if is_http { "http" } else { "tcp" }), output);
    }
}

/// Without the ports of the Service, a route can only cover all its HTTP ports.
fn for_missing_service(input: &Input<'_>, spec: &Field<'_>, host: &Field<'_>, key: &Key, output: &mut Output) {
    let mut items =
        spec.view("http").as_array().into_iter().flatten().flat_map(|rule| rule["route"].as_array()).flatten();
    let needs_service = |destination: &Value| destination["port"].is_null() || !destination["subset"].is_null();
    if !spec.peek("http").is_set() || items.any(|item| needs_service(&item["destination"])) {
        input.require_host(host);
        return;
    }

    host.note("the Service is not in the input, so the route covers its HTTP/1.1 ports");
    let route = Route {
        input,
        resource: HTTP_ROUTE,
        key: key.clone(),
        gateway: None,
        port: None,
        is_understood: is_understood(spec),
        parent: json!({"group": "", "kind": "Service", "name": key.name}),
        hostnames: vec![String::new()],
    };
    route.convert(&spec.get("http"), output);
}

/// A shared Gateway often belongs to another team. The route has no effect until a Gateway of that name allows it.
fn for_missing_gateway(input: &Input<'_>, spec: &Field<'_>, key: &Key, output: &mut Output) {
    spec.get("gateways").narrow(&format!(
        "the Gateway {key} is not in the input, so the route attaches to all listeners of a Gateway with that name, \
         without its redirects and policies: convert both together, or adapt parentRefs"
    ));
    let route = Route {
        input,
        resource: HTTP_ROUTE,
        key: Key::new(spec.namespace(), &format!("{:.100}-{}", spec.source.key.name, label(&key.name))),
        gateway: Some(key),
        port: None,
        is_understood: is_understood(spec),
        parent: json!({"name": key.name, "namespace": key.namespace}),
        hostnames: hostnames(spec),
    };
    if !route.hostnames.is_empty() {
        route.convert(&spec.get("http"), output);
    }
}

/// `hosts` are those that the listener has from one of Istio's Gateways.
fn for_listener(
    input: &Input<'_>,
    spec: &Field<'_>,
    gateway: &Gateway,
    listener: &Listener,
    hosts: &[&Host],
    output: &mut Output,
) {
    if exported_to(spec).is_some_and(|names| !names.contains(&gateway.deployment.namespace())) {
        return;
    }

    let mut common = Vec::<String>::new();
    for host in hosts.iter().filter(|host| host.namespace.as_ref().is_none_or(|name| name == spec.namespace())) {
        for own in hostnames(spec) {
            let Some(name) = intersection(&own, &host.name) else { continue };
            if !host.redirects && !is_redirected(input, listener, name) && !common.iter().any(|known| known == name) {
                common.push(name.to_owned());
            }
        }
    }
    if common.is_empty() {
        return;
    }

    let (list, resource) = listener.protocol.routes();
    let name = format!("{:.100}-{}-{}", spec.source.key.name, gateway.key.name, listener.name());
    let route = Route {
        input,
        resource,
        key: Key::new(spec.namespace(), &name),
        gateway: Some(&hosts[0].gateway),
        port: Some(hosts[0].port),
        is_understood: is_understood(spec),
        parent: gateway.parent_reference(listener),
        hostnames: common,
    };
    route.convert(&spec.get(list), output);
}

/// The hosts of a VirtualService, as a gateway compares them.
fn hostnames(spec: &Field<'_>) -> Vec<String> {
    let mut names = Vec::new();
    for host in spec.get("hosts").texts() {
        let is_short = host != "*" && !host.contains('.');
        names.push(if is_short { format!("{host}.{}.svc.cluster.local", spec.namespace()) } else { hostname(host) });
    }
    names
}

/// Whether any server of the listener redirects a host to HTTPS, because it or one of its VirtualServices names the host.
fn is_redirected(input: &Input<'_>, listener: &Listener, name: &str) -> bool {
    let names_host = |spec: &Field<'_>, server: &Host| {
        spec.get("gateways").texts().iter().any(|gateway| gateway_key(gateway, spec.namespace()) == server.gateway)
            && hostnames(spec).iter().any(|own| intersection(own, &server.name) == Some(name))
    };
    let mut redirecting = listener.hosts.iter().filter(|host| host.redirects);
    redirecting
        .any(|server| server.name == name || input.specs("VirtualService").iter().any(|spec| names_host(spec, server)))
}

impl Route<'_> {
    fn convert(&self, list: &Field<'_>, output: &mut Output) {
        if self.resource == HTTP_ROUTE {
            let rules = self.http_rules(list, output);
            self.print(&self.hostnames, &rules, output);
        } else {
            self.convert_connections(list, output);
        }
    }

    /// The matches of a rule that are for this parent. A rule without matches has an empty one.
    pub(super) fn matches<'f>(&self, rule: &Field<'f>) -> Vec<Field<'f>> {
        // A rule for another parent stays unread, so that it is reported if there is no such parent.
        let list = rule.peek("match");
        let mut matches = list.items();
        if matches.is_empty() {
            return vec![list.missing()];
        }

        matches.retain(|given| {
            let names = given.get("gateways").texts();
            let is_named = match self.gateway {
                Some(key) => names.iter().any(|name| gateway_key(name, rule.namespace()) == *key),
                None => names.contains(&MESH),
            };
            if !names.is_empty() && !is_named {
                return false;
            }

            let Some(wanted) = given.get("port").port() else { return true };
            if self.port.is_none() {
                given.get("port").report("a rule for one port needs its Gateway or Service in the input");
            }
            self.port.is_none_or(|port| port == wanted)
        });
        matches
    }

    /// Gives each server name, or all connections, to the first rule that matches.
    fn convert_connections(&self, list: &Field<'_>, output: &mut Output) {
        let mut taken = Vec::<String>::new();
        for rule in list.items() {
            for given in self.matches(&rule) {
                let mut hostnames = vec![String::new()];
                if self.resource == TLS_ROUTE {
                    hostnames = given.get("sniHosts").texts().into_iter().map(hostname).collect();
                    if hostnames.is_empty() {
                        hostnames.clone_from(&self.hostnames);
                    }
                    if hostnames.iter().any(String::is_empty) {
                        rule.get("route").report("a TLSRoute needs host names other than *");
                    }
                }
                hostnames.retain(|name| !taken.contains(name));
                taken.extend(hostnames.clone());

                let backends = self.backends(&rule.get("route"), output);
                if self.is_converted(&rule, &given) {
                    self.print(&hostnames, &[json!({"backendRefs": backends})], output);
                } else {
                    rule.report("the connections that this rule may match get no route");
                }
            }
        }
    }

    /// Whether nothing of a rule is lost for one of its matches.
    pub(super) fn is_converted(&self, rule: &Field<'_>, given: &Field<'_>) -> bool {
        let mut is_converted = given.is_converted() && self.is_understood;
        for (name, field) in rule.entries() {
            is_converted &= name == "match" || field.is_converted();
        }
        is_converted && rule.was_read() && rule.get("route").is_converted()
    }

    /// Adds as many routes as the limits require. Their names sort in the order of the rules.
    fn print(&self, hostnames: &[String], rules: &[Value], output: &mut Output) {
        // The empty name becomes a route without host names, which is less specific than all others.
        let named: Vec<_> = hostnames.iter().filter(|name| !name.is_empty()).collect();
        let has_all = named.len() < hostnames.len();
        for hostnames in named.chunks(ITEMS_MAX).chain(has_all.then_some(&[][..])) {
            for (part, rules) in rules.chunks(ITEMS_MAX).enumerate() {
                let mut key = self.key.clone();
                if part > 0 {
                    key.name = format!("{}{PART}{:03}", key.name, part + 1);
                }
                output.add(
                    &self.resource,
                    &key,
                    json!({"parentRefs": [self.parent], "hostnames": hostnames, "rules": rules}),
                );
            }
        }
    }
}
