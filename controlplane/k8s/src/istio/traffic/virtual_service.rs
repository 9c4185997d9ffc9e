//! Converts a `VirtualService` into a route of the Gateway API for each port and listener to which it applies.

use serde_json::{Value, json};

use super::gateway::{Gateway, Listener};
use super::{egress, exported_to, hostname};
use crate::gateway_api::hostnames::intersection;
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::Output;
use crate::istio::workload::Protocol;
use crate::kubernetes::api::Service;
use crate::kubernetes::resource::{HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::{Key, Resource};

/// The most rules, and the most host names, that the Gateway API allows in one route.
const ITEMS_MAX: usize = 16;
/// The name that stands for all sidecars in a list of gateways.
pub(super) const MESH: &str = "mesh";

/// The route of a VirtualService for one parent.
pub(super) struct Route<'a> {
    pub(super) input: &'a Input<'a>,
    pub(super) resource: Resource,
    pub(super) key: Key,
    /// The name of Istio's Gateway; `None` if the parent is a Service.
    pub(super) gateway: Option<&'a Key>,
    pub(super) port: u16,
    /// Whether the VirtualService has no unknown field outside its rules. Such a field might restrict them.
    pub(super) is_understood: bool,
    parent: Value,
    hostnames: Vec<String>,
}

pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], output: &mut Output) {
    let mut routed = Vec::<(Key, Key)>::new();
    for spec in input.specs("VirtualService").into_iter().filter(|spec| !egress::is_route(input, spec)) {
        let names = spec.get("gateways").texts();
        if names.is_empty() || names.contains(&MESH) {
            for host in spec.get("hosts").items() {
                let Some(service) = input.require_host(&host) else { continue };
                match routed.iter().find(|(key, _)| *key == service.key()) {
                    Some((_, owner)) if *owner == spec.source.key => {}
                    Some((_, owner)) => host.report(&format!("the VirtualService {owner} already has this host")),
                    None => {
                        routed.push((service.key(), spec.source.key.clone()));
                        for_service(input, &spec, service, output);
                    }
                }
            }
        }

        for name in names.into_iter().filter(|name| *name != MESH) {
            let key = gateway_key(name, spec.namespace());
            let Some(gateway) = gateways.iter().find(|gateway| gateway.original.as_ref() == Some(&key)) else {
                spec.get("gateways").report(&format!("the Gateway {key} is not in the input, or was left out"));
                continue;
            };
            for listener in &gateway.listeners {
                for_listener(input, &spec, gateway, listener, output);
            }
        }

        is_understood(&spec);
        for rule in ["http", "tcp", "tls"].into_iter().flat_map(|list| spec.get(list).items()) {
            if !rule.was_read() {
                rule.refuse("the rule applies to no converted port or listener");
            }
        }
    }
}

/// Reads the fields around the rules.
fn is_understood(spec: &Field<'_>) -> bool {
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
    if exported_to(spec).is_some() {
        spec.get("exportTo").narrow("the routes apply to callers in all namespaces");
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
            port: port.number,
            is_understood: is_understood(spec),
            parent: json!({"group": "", "kind": "Service", "name": service.name(), "port": port.number}),
            hostnames: vec![String::new()],
        };
        route.convert(&spec.get(if is_http { "http" } else { "tcp" }), output);
    }
}

fn for_listener(input: &Input<'_>, spec: &Field<'_>, gateway: &Gateway, listener: &Listener, output: &mut Output) {
    let Some((list, resource)) = listener.routes else { return };
    let is_visible = exported_to(spec).is_none_or(|names| names.contains(&gateway.pods[0].account.namespace.as_str()));
    let is_admitted = listener.namespace.as_ref().is_none_or(|namespace| namespace == spec.namespace());

    let mut hostnames = Vec::new();
    for host in spec.get("hosts").texts() {
        let is_short = host != "*" && !host.contains('.');
        let host = if is_short { format!("{host}.{}.svc.cluster.local", spec.namespace()) } else { hostname(host) };
        if intersection(&host, &listener.hostname).is_some() {
            hostnames.push(if host.is_empty() { listener.hostname.clone() } else { host });
        }
    }
    if !is_visible || !is_admitted || hostnames.is_empty() {
        return;
    }

    let name = format!("{:.100}-{}-{}", spec.source.key.name, gateway.key.name, listener.name);
    let route = Route {
        input,
        resource,
        key: Key::new(spec.namespace(), &name),
        gateway: gateway.original.as_ref(),
        port: listener.port,
        is_understood: is_understood(spec),
        parent: gateway.parent_reference(listener),
        hostnames,
    };
    route.convert(&spec.get(list), output);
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
            given.get("port").port().is_none_or(|port| port == self.port) && (names.is_empty() || is_named)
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
        for hostnames in hostnames.chunks(ITEMS_MAX) {
            let hostnames = if hostnames.iter().any(String::is_empty) { &[] } else { hostnames };
            for (part, rules) in rules.chunks(ITEMS_MAX).enumerate() {
                let mut key = self.key.clone();
                if part > 0 {
                    key.name = format!("{}-part-{:03}", key.name, part + 1);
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
