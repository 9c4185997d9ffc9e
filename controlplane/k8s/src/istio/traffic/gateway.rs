//! Converts Istio's Gateways into those of the Gateway API: one for each Service of each gateway deployment.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::names::namespace::DEFAULT;

use super::egress;
use super::exposure::{Exposure, Reach};
use super::gateway_pods::{Deployment, deployments};
use super::listener::Listener;
use super::virtual_service::ITEMS_MAX;
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::{Output, label};
use crate::kubernetes::Key;
use crate::kubernetes::resource::{GATEWAY, HTTP_ROUTE, SECRET, TRAFFIC_POLICY};
use crate::names::GATEWAY_NAME_LABEL;

/// A gateway of weft, and what it was in Istio.
pub(in crate::istio) struct Gateway {
    pub(in crate::istio) key: Key,
    /// The name in intentions. It differs from the key in weft's own namespace.
    pub(in crate::istio) identity: Key,
    pub(in crate::istio) deployment: Deployment,
    /// Empty for a Gateway of the Gateway API, which is not printed.
    pub(super) listeners: Vec<Listener>,
}

/// The servers that share an address.
struct Entrance<'a> {
    exposure: Exposure,
    listeners: Vec<Listener>,
    /// The Gateways that have these servers.
    specs: Vec<Field<'a>>,
}

pub(in crate::istio) fn convert(input: &Input<'_>, output: &mut Output) -> Vec<Gateway> {
    let mut specs = input.specs("Gateway");
    specs.retain(|spec| !egress::is_gateway(spec) && is_usable(spec));

    let mut gateways = Vec::<Gateway>::new();
    for (deployment, specs) in deployments(input, &specs) {
        for entrance in entrances(input, &deployment, &specs) {
            let key = free_name(input, &gateways, &deployment, &entrance);
            remark(&key, &deployment, &entrance);

            let identity = identity(input, &key);
            let gateway = Gateway { key, identity, deployment: deployment.clone(), listeners: entrance.listeners };
            gateway.print(&entrance.exposure.reach, output);
            gateways.push(gateway);
        }
    }

    for object in &input.api_gateways {
        let deployment = Deployment::of_gateway_api(input, object);
        let key = object.key();
        gateways.push(Gateway { identity: identity(input, &key), key, deployment, listeners: Vec::new() });
    }
    gateways
}

fn is_usable(spec: &Field<'_>) -> bool {
    if spec.get("selector").labels().values().any(|value| value.contains("eastwest")) {
        spec.refuse("a gateway between clusters is not converted: use a mesh gateway");
        return false;
    }

    let servers = spec.get("servers");
    if !spec.source.root().is_understood_except(&[&servers]) {
        spec.refuse("the gateway is left out");
        return false;
    }
    if servers.items().is_empty() {
        spec.source.mark_needless("it has no servers");
        return false;
    }
    true
}

/// Groups the servers by the Service that exposes them, because one deployment can have public and private ports.
fn entrances<'a>(input: &Input<'_>, deployment: &Deployment, specs: &[Field<'a>]) -> Vec<Entrance<'a>> {
    let mut entrances = Vec::<Entrance<'a>>::new();
    for spec in specs {
        for server in spec.get("servers").items() {
            let Some(mut listener) = Listener::read(&server, deployment.namespace()) else { continue };
            let (exposure, port) = Exposure::of(input, deployment, listener.port);
            listener.port = port;

            let known = entrances.iter().position(|entrance| entrance.exposure == exposure);
            let position = known.unwrap_or(entrances.len());
            if known.is_none() {
                entrances.push(Entrance { exposure, listeners: Vec::new(), specs: Vec::new() });
            }

            let entrance = &mut entrances[position];
            listener.add_to(&mut entrance.listeners, &server);
            if entrance.specs.last().is_none_or(|last| last.source.key != spec.source.key) {
                entrance.specs.push(spec.clone());
            }
        }
    }
    entrances
}

/// The controller creates a Deployment, a Service and an account with the Gateway's name, so nothing else may have it.
fn free_name(input: &Input<'_>, earlier: &[Gateway], deployment: &Deployment, entrance: &Entrance<'_>) -> Key {
    let name = match &entrance.specs[..] {
        [only] => &only.source.key.name,
        _ => deployment.name(),
    };
    let is_taken = |key: &Key| {
        let own = identity(input, key);
        let mut owners = input.workloads.iter().filter_map(|workload| workload.owner.as_ref());
        input.service(&key.namespace, &key.name).is_some_and(|service| service.label(GATEWAY_NAME_LABEL).is_none())
            || owners.any(|owner| owner.namespace == key.namespace && owner.name == key.name)
            || input.workloads.iter().any(|workload| identity(input, &workload.account) == own)
            || input.api_gateways.iter().any(|gateway| identity(input, &gateway.key()) == own)
            || earlier.iter().any(|gateway| gateway.identity == own)
    };

    let mut key = Key::new(namespace(input, deployment, &entrance.specs), &label(name));
    while is_taken(&key) {
        key.name = label(&format!("{}-gateway", key.name));
    }
    key
}

/// The controller accepts Gateways only in meshed namespaces and in its own.
fn namespace<'a>(input: &'a Input<'_>, deployment: &'a Deployment, specs: &[Field<'a>]) -> &'a str {
    let meshed = input.meshed_namespaces();
    let first = specs[0].namespace();
    if meshed.contains(first) && specs.iter().all(|spec| spec.namespace() == first) {
        first
    } else if meshed.contains(deployment.namespace()) {
        deployment.namespace()
    } else {
        &input.options.weft_namespace
    }
}

fn identity(input: &Input<'_>, key: &Key) -> Key {
    if key.namespace == input.options.weft_namespace { Key::new(DEFAULT, &key.name) } else { key.clone() }
}

fn remark(key: &Key, deployment: &Deployment, entrance: &Entrance<'_>) {
    for spec in &entrance.specs {
        let start = format!("the Gateway {key} gets its own pods and address");
        match &entrance.exposure.reach {
            Reach::Public => spec.note(&format!("{start}, by default from a public load balancer")),
            Reach::Restricted { networks, .. } if networks.is_empty() => {
                spec.note(&format!("{start}, from a load balancer with the restricting annotations of Istio's"));
            }
            Reach::Restricted { .. } => {
                spec.narrow(&format!("{start}, and also applies loadBalancerSourceRanges to clients in the cluster"));
            }
            Reach::Nodes => spec.note(&format!("{start}, and new node ports")),
            Reach::Cluster => spec.note(&format!("{start}, from a ClusterIP Service of the same name")),
            Reach::Doubtful(why) => spec.narrow(&format!(
                "{start}, only inside the cluster, because {why}: to publish it, change spec.infrastructure.annotations"
            )),
        }

        let is_own = |listener: &&Listener| listener.hosts[0].gateway == spec.source.key;
        for listener in entrance.listeners.iter().filter(is_own) {
            if listener.secret.is_some() && deployment.guess.is_some() {
                let namespace = deployment.namespace();
                spec.note(&format!(
                    "the gateway's Deployment is not in the input, so its Secrets are expected in {namespace}"
                ));
            }
            if let Some(name) = &listener.client_ca {
                spec.note(&format!(
                    "clients are refused until the ConfigMap {}/{name} has their CA in ca.crt",
                    key.namespace
                ));
            }
        }
    }
}

impl Gateway {
    /// Whether the user has written the Gateway and its routes.
    pub(in crate::istio) const fn is_of_gateway_api(&self) -> bool {
        self.listeners.is_empty()
    }

    /// Whether the Gateway has TCP or TLS listeners.
    pub(in crate::istio) fn has_connections(&self) -> bool {
        self.listeners.iter().any(|listener| listener.protocol.routes().1 != HTTP_ROUTE)
    }

    pub(super) fn parent_reference(&self, listener: &Listener) -> Value {
        json!({"name": self.key.name, "namespace": self.key.namespace, "sectionName": listener.name()})
    }

    /// Adds a TrafficPolicy for the whole Gateway.
    pub(in crate::istio) fn restrict(&self, suffix: &str, mut spec: Value, output: &mut Output) {
        spec["targetRefs"] = json!([{"group": GATEWAY.group, "kind": GATEWAY.kind, "name": self.key.name}]);
        output.add(&TRAFFIC_POLICY, &Key::new(&self.key.namespace, &format!("{}-{suffix}", self.key.name)), spec);
    }

    fn print(&self, reach: &Reach, output: &mut Output) {
        let mut validations = Vec::new();
        for listener in &self.listeners {
            if let Some(secret) = &listener.secret {
                output.grant(&GATEWAY, &self.key.namespace, &SECRET, secret);
            }
            if let Some(name) = &listener.client_ca {
                let references = json!([{"group": "", "kind": "ConfigMap", "name": name}]);
                let validation =
                    json!({"port": listener.port, "tls": {"validation": {"caCertificateRefs": references}}});
                if !validations.contains(&validation) {
                    validations.push(validation);
                }
            }
            self.print_redirects(listener, output);
        }

        let listeners: Vec<_> = self.listeners.iter().map(|listener| listener.spec(&self.key.namespace)).collect();
        let mut spec = json!({"gatewayClassName": "weft", "listeners": listeners});
        spec["infrastructure"]["annotations"] = json!(reach.annotations());
        if !validations.is_empty() {
            spec["tls"]["frontend"] = json!({"default": {}, "perPort": validations});
        }
        output.add(&GATEWAY, &self.key, spec);

        // kube-proxy enforces only the Service's field, and not every load balancer reads the annotation.
        if let Reach::Restricted { networks, .. } = reach
            && !networks.is_empty()
        {
            self.restrict("networks", json!({"sourceRanges": {"allowDirect": networks}}), output);
        }
    }

    fn print_redirects(&self, listener: &Listener, output: &mut Output) {
        let redirecting = listener.hosts.iter().filter(|host| host.redirects);
        let mut names: BTreeSet<_> = redirecting.map(|host| host.name.as_str()).collect();
        let has_all = names.remove("");
        let names = Vec::from_iter(names);

        let filter = json!({"type": "RequestRedirect", "requestRedirect": {"scheme": "https", "statusCode": 301}});
        let key = Key::new(&self.key.namespace, &format!("{}-{}-redirect", self.key.name, listener.name()));
        for hostnames in names.chunks(ITEMS_MAX).chain(has_all.then_some(&[][..])) {
            let parents = [self.parent_reference(listener)];
            output.add(
                &HTTP_ROUTE,
                &key,
                json!({"parentRefs": parents, "hostnames": hostnames, "rules": [{"filters": [filter]}]}),
            );
        }
    }
}
