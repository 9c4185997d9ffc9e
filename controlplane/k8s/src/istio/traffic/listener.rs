//! Converts the servers of Istio's Gateways into listeners. As in Istio, servers for plain HTTP share their port.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{hostname, tls_options};
use crate::istio::field::Field;
use crate::istio::output::label;
use crate::kubernetes::resource::{HTTP_ROUTE, TCP_ROUTE, TLS_ROUTE};
use crate::kubernetes::{Key, Labels, Resource};

/// The limit of the Gateway API.
const LISTENERS_MAX: usize = 64;
const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";
/// The pods of Istio's default gateway mount this Secret in this folder.
const MOUNTED_SECRET: &str = "istio-ingressgateway-certs";
const MOUNTED_FOLDER: &str = "/etc/istio/ingressgateway-certs/";

#[derive(Clone)]
pub(super) struct Listener {
    /// The port that clients dial.
    pub(super) port: u16,
    pub(super) protocol: Protocol,
    pub(super) secret: Option<Key>,
    /// The ConfigMap with the CA of the clients' certificates.
    pub(super) client_ca: Option<String>,
    options: Labels,
    /// At least one.
    pub(super) hosts: Vec<Host>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Protocol {
    Http,
    Https,
    Tls,
    Passthrough,
    Tcp,
}

/// One host of a server.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) name: String,
    /// Istio's Gateway.
    pub(super) gateway: Key,
    /// The number of the server's port, to which rules refer.
    pub(super) port: u16,
    /// The namespace whose routes may attach; `None` for all.
    pub(super) namespace: Option<String>,
    pub(super) redirects: bool,
}

impl Protocol {
    const fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTP",
            Self::Https => "HTTPS",
            Self::Tls | Self::Passthrough => "TLS",
            Self::Tcp => "TCP",
        }
    }

    /// The list of a VirtualService that applies, and the kind of route that it becomes.
    pub(super) const fn routes(self) -> (&'static str, Resource) {
        match self {
            Self::Http | Self::Https => ("http", HTTP_ROUTE),
            Self::Tls => ("tcp", TLS_ROUTE),
            Self::Passthrough => ("tls", TLS_ROUTE),
            Self::Tcp => ("tcp", TCP_ROUTE),
        }
    }

    const fn has_tls(self) -> bool {
        matches!(self, Self::Https | Self::Tls | Self::Passthrough)
    }
}

impl Listener {
    /// Reads a server with all its hosts; `None` if a part of it is not converted.
    pub(super) fn read(server: &Field<'_>, secret_namespace: &str) -> Option<Self> {
        let port = server.get("port");
        let tls = server.get("tls");
        server.get("name").text();
        port.get("name").text();

        let mode = tls.get("mode").text().unwrap_or("PASSTHROUGH");
        let credential = credential(&tls);
        let declared = port.get("protocol").text().unwrap_or_default().to_uppercase();
        let protocol = match (declared.as_str(), mode, credential) {
            ("HTTP" | "HTTP2" | "GRPC", "PASSTHROUGH", None) => Protocol::Http,
            ("HTTPS", "SIMPLE" | "MUTUAL", Some(_)) => Protocol::Https,
            ("TLS", "SIMPLE" | "MUTUAL", Some(_)) => Protocol::Tls,
            ("HTTPS" | "TLS", "PASSTHROUGH", None) => Protocol::Passthrough,
            ("TCP" | "MONGO" | "MYSQL" | "REDIS", "PASSTHROUGH", None) => Protocol::Tcp,
            _ => {
                server.refuse("expected HTTP, TCP, TLS passthrough, or SIMPLE or MUTUAL with a credentialName");
                return None;
            }
        };
        let Some(number) = port.get("number").port() else {
            server.refuse("expected port.number");
            return None;
        };

        let redirects = tls.get("httpsRedirect").flag() == Some(true) && protocol == Protocol::Http;
        let hosts: Vec<_> =
            server.get("hosts").texts().into_iter().map(|host| Host::read(server, host, number, redirects)).collect();
        let options = if credential.is_some() { tls_options::read(&tls) } else { Labels::new() };
        if hosts.is_empty() || !server.is_converted() {
            server.report("the server is left out");
            return None;
        }

        let secret = credential.map(|name| Key::new(secret_namespace, name));
        let client_ca = if mode == "MUTUAL" { credential.map(|name| format!("{name}-cacert")) } else { None };
        Some(Self { port: number, protocol, secret, client_ca, options, hosts })
    }

    /// Adds the hosts of a server to a Gateway's listeners, except those that conflict with an earlier server.
    pub(super) fn add_to(self, listeners: &mut Vec<Self>, server: &Field<'_>) {
        let port = self.port;
        for other in listeners.iter().filter(|other| other.port == port) {
            if other.protocol != self.protocol && !(other.protocol.has_tls() && self.protocol.has_tls()) {
                return server.report(&format!("the server is left out: port {port} already has another protocol"));
            }
            if other.secret.is_some() && self.secret.is_some() && other.client_ca != self.client_ca {
                return server
                    .report("the server is left out: all servers of a port must require the same client certificates");
            }
        }

        for host in &self.hosts {
            let is_full = listeners.len() == LISTENERS_MAX;
            let same = listeners
                .iter_mut()
                .find(|other| other.port == port && (!self.protocol.has_tls() || other.hostname() == host.name));
            match same {
                Some(other) if other.can_share(&self, host) => other.hosts.push(host.clone()),
                None if !is_full => listeners.push(Self { hosts: vec![host.clone()], ..self.clone() }),
                Some(_) => {
                    let message = format!("{:?} is left out: port {port} already has a listener for it", host.name);
                    server.get("hosts").report(&message);
                }
                None => server.get("hosts").report(&format!("a Gateway can have only {LISTENERS_MAX} listeners")),
            }
        }
    }

    /// Except for plain HTTP, Istio ignores a second Gateway's server for the same host.
    fn can_share(&self, other: &Self, host: &Host) -> bool {
        let has_same_tls =
            self.protocol == other.protocol && self.secret == other.secret && self.options == other.options;
        self.protocol == Protocol::Http || (has_same_tls && self.hosts[0].gateway == host.gateway)
    }

    /// The host that all servers have; empty if they differ, which leaves the choice to the routes.
    fn hostname(&self) -> &str {
        let first = &self.hosts[0].name;
        if self.protocol != Protocol::Tcp && self.hosts.iter().all(|host| host.name == *first) { first } else { "" }
    }

    pub(super) fn name(&self) -> String {
        let name = format!("{}-{}-{}", self.protocol.name().to_lowercase(), self.port, self.hostname());
        label(name.trim_end_matches('-'))
    }

    /// The item of `spec.listeners` in a Gateway of this namespace.
    pub(super) fn spec(&self, own_namespace: &str) -> Value {
        let mut spec = json!({"name": self.name(), "port": self.port, "protocol": self.protocol.name()});
        if !self.hostname().is_empty() {
            spec["hostname"] = json!(self.hostname());
        }

        if let Some(Key { namespace, name }) = &self.secret {
            let references = json!([{"name": name, "namespace": namespace}]);
            spec["tls"] = json!({"mode": "Terminate", "certificateRefs": references, "options": self.options});
        } else if self.protocol == Protocol::Passthrough {
            spec["tls"]["mode"] = json!("Passthrough");
        }
        spec["allowedRoutes"]["namespaces"] = self.allowed_namespaces(own_namespace);
        spec
    }

    fn allowed_namespaces(&self, own: &str) -> Value {
        if self.hosts.iter().all(|host| host.redirects) {
            return json!({"from": "Same"});
        }

        let mut names = BTreeSet::new();
        for host in &self.hosts {
            let name = if host.redirects { Some(own) } else { host.namespace.as_deref() };
            let Some(name) = name else { return json!({"from": "All"}) };
            names.insert(name);
        }
        let selector = match Vec::from_iter(names)[..] {
            [name] => json!({"matchLabels": {NAMESPACE_LABEL: name}}),
            ref names => json!({"matchExpressions": [{"key": NAMESPACE_LABEL, "operator": "In", "values": names}]}),
        };
        json!({"from": "Selector", "selector": selector})
    }
}

impl Host {
    fn read(server: &Field<'_>, text: &str, port: u16, redirects: bool) -> Self {
        let (namespace, name) = text.split_once('/').unwrap_or(("*", text));
        let namespace = match namespace {
            "*" => None,
            "." => Some(server.namespace().to_owned()),
            name => Some(name.to_owned()),
        };
        Self { name: hostname(name), gateway: server.source.key.clone(), port, namespace, redirects }
    }
}

/// The name of the Secret with a server's certificate. `credentialName` overrides the paths of files.
fn credential<'a>(tls: &Field<'a>) -> Option<&'a str> {
    let files = [tls.get("serverCertificate").text(), tls.get("privateKey").text()];
    let is_mounted = files.iter().all(|file| file.is_some_and(|path| path.starts_with(MOUNTED_FOLDER)));
    tls.get("credentialName").text().or(is_mounted.then_some(MOUNTED_SECRET))
}
