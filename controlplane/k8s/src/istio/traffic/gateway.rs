//! Converts Istio's `Gateway` into that of the Gateway API.

use serde_json::{Value, json};

use super::{egress, hostname};
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::{Output, label};
use crate::istio::workload::Workload;
use crate::kubernetes::resource::{GATEWAY, HTTP_ROUTE, SECRET, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::{Key, Labels, Object, Resource};
use crate::names::GATEWAY_NAME_LABEL;

/// The limit of the Gateway API.
const LISTENERS_MAX: usize = 64;

/// A gateway of weft, and what it was in Istio.
pub(in crate::istio) struct Gateway {
    /// The name in weft, which is also its identity.
    pub(in crate::istio) key: Key,
    /// The name of Istio's `Gateway`; `None` for one of the Gateway API.
    pub(in crate::istio) original: Option<Key>,
    /// Istio's pods of the gateway; at least one.
    pub(in crate::istio) pods: Vec<Workload>,
    /// Whether the input lacks the pods, so that those of a default installation stand in.
    pub(in crate::istio) is_guessed: bool,
    pub(super) listeners: Vec<Listener>,
}

pub(super) struct Listener {
    pub(super) name: String,
    pub(super) port: u16,
    pub(super) hostname: String,
    /// The namespace whose routes may attach; `None` for all.
    pub(super) namespace: Option<String>,
    /// The list of a VirtualService that applies, and the kind of route that it becomes. `None` for a redirect to HTTPS.
    pub(super) routes: Option<(&'static str, Resource)>,
    protocol: &'static str,
    secret: Option<Key>,
    /// The ConfigMap with the CA of the clients' certificates.
    client_ca: Option<String>,
}

impl Gateway {
    pub(super) fn parent_reference(&self, listener: &Listener) -> Value {
        json!({"name": self.key.name, "namespace": self.key.namespace, "sectionName": listener.name})
    }
}

pub(super) fn convert(input: &Input<'_>, output: &mut Output) -> Vec<Gateway> {
    let mut gateways = Vec::new();
    for spec in input.specs("Gateway").into_iter().filter(|spec| !egress::is_gateway(spec)) {
        if let Some(mut gateway) = read(input, &spec) {
            print(&mut gateway, output);
            spec.note(&format!(
                "{} gets its own pods and address, by default from a public load balancer",
                gateway.key
            ));
            gateways.push(gateway);
        }
    }

    for object in &input.api_gateways {
        if matches!(object.spec["gatewayClassName"].as_str(), Some("istio" | "weft")) {
            gateways.push(of_gateway_api(input, object));
        }
    }
    gateways
}

fn of_gateway_api(input: &Input<'_>, object: &Object) -> Gateway {
    let selector = Labels::from([(GATEWAY_NAME_LABEL.to_owned(), object.name().to_owned())]);
    let mut pods = input.workloads.clone();
    pods.retain(|workload| workload.account.namespace == object.namespace() && workload.has_labels(&selector));

    let is_guessed = pods.is_empty();
    if is_guessed {
        pods.push(generated_pods(object));
    }
    Gateway { key: object.key(), original: None, pods, is_guessed, listeners: Vec::new() }
}

/// The pods that Istio creates for a Gateway of the Gateway API.
fn generated_pods(object: &Object) -> Workload {
    let mut labels: Labels = crate::lenient::decode(&object.spec["infrastructure"]["labels"]);
    if labels.is_empty() {
        labels.clone_from(object.labels());
    }
    for key in [GATEWAY_NAME_LABEL, "istio.io/gateway-name"] {
        labels.insert(key.to_owned(), object.name().to_owned());
    }

    let account = Key::new(object.namespace(), &format!("{}-istio", object.name()));
    Workload { account, labels, ..Workload::default() }
}

fn read(input: &Input<'_>, spec: &Field<'_>) -> Option<Gateway> {
    let selector = spec.get("selector").labels();
    if selector.values().any(|value| value.contains("eastwest")) {
        spec.refuse("a gateway between clusters is not converted: use a mesh gateway");
        return None;
    }
    let servers = spec.get("servers");
    if !spec.source.root().is_understood_except(&[&servers]) {
        spec.refuse("the gateway is left out");
        return None;
    }

    let mut pods = input.workloads.clone();
    pods.retain(|workload| (workload.is_gateway || !selector.is_empty()) && workload.has_labels(&selector));
    let is_guessed = pods.is_empty();
    if is_guessed {
        if selector.get("istio").is_none_or(|name| name != "ingressgateway") {
            spec.refuse(
                "the selected gateway pods are not in the input, so their policies are unknown: add their Deployment",
            );
            return None;
        }
        pods.push(default_pods(input, selector));
    }

    let mut listeners = Vec::new();
    for server in servers.items() {
        add_server(&server, &pods[0].account.namespace, &mut listeners);
    }
    if !(1..=LISTENERS_MAX).contains(&listeners.len()) {
        servers.report(&format!("the gateway is left out: expected 1 to {LISTENERS_MAX} usable hosts"));
        return None;
    }

    if is_guessed && listeners.iter().any(|listener| listener.secret.is_some()) {
        let namespace = &input.root_namespace;
        servers
            .note(&format!("the gateway's Deployment is not in the input, so its Secrets are expected in {namespace}"));
    }

    let original = spec.source.key.clone();
    Some(Gateway { key: free_name(input, &original), original: Some(original), pods, is_guessed, listeners })
}

/// The ingress gateway that `istioctl install` creates.
fn default_pods(input: &Input<'_>, mut labels: Labels) -> Workload {
    labels.entry("app".to_owned()).or_insert_with(|| "istio-ingressgateway".to_owned());
    let account = Key::new(&input.root_namespace, "istio-ingressgateway-service-account");
    Workload { account, labels, ..Workload::default() }
}

/// The controller creates a Service and an account with the Gateway's name, so no application may have it.
fn free_name(input: &Input<'_>, original: &Key) -> Key {
    let mut key = Key::new(&original.namespace, &label(&original.name));
    while input.service(&key.namespace, &key.name).is_some_and(|service| service.label(GATEWAY_NAME_LABEL).is_none())
        || input.workloads.iter().any(|workload| workload.account == key)
        || input.api_gateways.iter().any(|gateway| gateway.key() == key)
    {
        key.name = label(&format!("{}-gateway", key.name));
    }
    key
}

/// Adds a listener for each host of a server, unless a part of the server is not converted.
fn add_server(server: &Field<'_>, secret_namespace: &str, listeners: &mut Vec<Listener>) {
    let port = server.get("port");
    let tls = server.get("tls");
    server.get("name").text();
    port.get("name").text();

    let mode = tls.get("mode").text().unwrap_or("PASSTHROUGH");
    let credential = tls.get("credentialName").text();
    let redirects = tls.get("httpsRedirect").flag() == Some(true);
    let declared = port.get("protocol").text().unwrap_or_default().to_uppercase();
    let (protocol, routes) = match (declared.as_str(), mode, credential) {
        ("HTTP" | "HTTP2" | "GRPC", "PASSTHROUGH", None) if redirects => ("HTTP", None),
        ("HTTP" | "HTTP2" | "GRPC", "PASSTHROUGH", None) => ("HTTP", Some(("http", HTTP_ROUTE))),
        ("HTTPS", "SIMPLE" | "MUTUAL", Some(_)) => ("HTTPS", Some(("http", HTTP_ROUTE))),
        ("TLS", "SIMPLE" | "MUTUAL", Some(_)) => ("TLS", Some(("tcp", TLS_ROUTE))),
        ("HTTPS" | "TLS", "PASSTHROUGH", None) => ("TLS", Some(("tls", TLS_ROUTE))),
        ("TCP" | "MONGO" | "MYSQL" | "REDIS", "PASSTHROUGH", None) => ("TCP", Some(("tcp", TCP_ROUTE))),
        _ => return server.refuse("expected HTTP, TCP, TLS passthrough, or SIMPLE or MUTUAL with a credentialName"),
    };
    if tls.get("minProtocolVersion").text().is_some_and(|version| !["TLSV1_2", "TLS_AUTO"].contains(&version)) {
        tls.get("minProtocolVersion").refuse("a Gateway accepts TLS 1.2 and 1.3");
    }

    let Some(number) = port.get("number").port() else { return server.refuse("expected port.number") };
    let hosts = server.get("hosts").texts();
    let secret = credential.map(|name| Key::new(secret_namespace, name));
    let client_ca = if mode == "MUTUAL" { credential.map(|name| format!("{name}-cacert")) } else { None };
    let mut terminating = listeners.iter().filter(|other| other.port == number && other.secret.is_some());
    if secret.is_some() && terminating.any(|other| other.client_ca != client_ca) {
        tls.report("all servers of a port must require the same client certificates");
    }
    if !server.is_converted() {
        return server.report("the server is left out");
    }
    if let Some(name) = &client_ca {
        tls.note(&format!(
            "clients are refused until the ConfigMap {}/{name} has their CA in ca.crt",
            server.namespace()
        ));
    }

    for host in hosts {
        let (namespace, host) = host.split_once('/').unwrap_or(("*", host));
        let hostname = hostname(host);
        if listeners.iter().any(|other| other.port == number && (other.hostname == hostname || protocol == "TCP")) {
            server.get("hosts").report(&format!("{host} is left out: port {number} already has a listener for it"));
            continue;
        }

        let namespace = match namespace {
            "*" => None,
            "." => Some(server.namespace().to_owned()),
            name => Some(name.to_owned()),
        };
        listeners.push(Listener {
            name: label(format!("{}-{number}-{hostname}", protocol.to_lowercase()).trim_end_matches('-')),
            port: number,
            hostname,
            namespace,
            routes,
            protocol,
            secret: secret.clone(),
            client_ca: client_ca.clone(),
        });
    }
}

fn print(gateway: &mut Gateway, output: &mut Output) {
    let mut listeners = Vec::new();
    let mut validations = Vec::new();
    for listener in &gateway.listeners {
        listeners.push(listener_spec(listener));
        if let Some(secret) = &listener.secret {
            output.grant(&GATEWAY, &gateway.key.namespace, &SECRET, secret);
        }
        if let Some(name) = &listener.client_ca {
            let references = json!([{"group": "", "kind": "ConfigMap", "name": name}]);
            let validation = json!({"port": listener.port, "tls": {"validation": {"caCertificateRefs": references}}});
            if !validations.contains(&validation) {
                validations.push(validation);
            }
        }
    }

    let mut spec = json!({"gatewayClassName": "weft", "listeners": listeners});
    if !validations.is_empty() {
        spec["tls"]["frontend"] = json!({"default": {}, "perPort": validations});
    }
    gateway.key.name = output.add(&GATEWAY, &gateway.key, spec);

    for listener in gateway.listeners.iter().filter(|listener| listener.routes.is_none()) {
        let filter = json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301}});
        let spec = json!({"parentRefs": [gateway.parent_reference(listener)], "rules": [{"filters": [filter]}]});
        let name = format!("{}-{}-redirect", gateway.key.name, listener.name);
        output.add(&HTTP_ROUTE, &Key::new(&gateway.key.namespace, &name), spec);
    }
}

fn listener_spec(listener: &Listener) -> Value {
    let mut spec = json!({"name": listener.name, "port": listener.port, "protocol": listener.protocol});
    if !listener.hostname.is_empty() && listener.protocol != "TCP" {
        spec["hostname"] = json!(listener.hostname);
    }

    if let Some(Key { namespace, name }) = &listener.secret {
        spec["tls"] = json!({"mode": "Terminate", "certificateRefs": [{"name": name, "namespace": namespace}]});
    } else if listener.protocol == "TLS" {
        spec["tls"]["mode"] = json!("Passthrough");
    }

    spec["allowedRoutes"]["namespaces"] = match &listener.namespace {
        _ if listener.routes.is_none() => json!({"from": "Same"}),
        Some(name) => json!({"from": "Selector", "selector": {"matchLabels": {"kubernetes.io/metadata.name": name}}}),
        None => json!({"from": "All"}),
    };
    spec
}
