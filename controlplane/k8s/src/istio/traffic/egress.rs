//! Converts an egress gateway, and the VirtualServices that send calls through it unchanged, into a terminating gateway.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::exported_to;
use super::virtual_service::{MESH, gateway_key};
use crate::gateway_api::hostnames::intersection;
use crate::istio::field::Field;
use crate::istio::input::{Input, only};
use crate::istio::output::{Output, label};
use crate::istio::workload::Workload;
use crate::kubernetes::Key;
use crate::kubernetes::resource::{DEPLOYMENT, SERVICE_ACCOUNT};
use crate::names::{GATEWAY_LABEL, digest};
use crate::pod::annotations::GATEWAY_PROXY;

/// The calls to one port of an outside host, which take an egress gateway.
pub(super) struct Detour<'a> {
    pub(super) spec: Field<'a>,
    pub(super) host: &'a str,
    pub(super) port: u16,
    /// The name of the terminating gateway.
    pub(super) gateway: String,
}

struct Gateway<'a> {
    key: &'a Key,
    pods: Vec<&'a Workload>,
    /// The ports and hosts of the servers.
    hosts: Vec<(u16, &'a str)>,
}

/// A rule with one match and one destination.
struct Hop<'a> {
    from: &'a str,
    port: u16,
    to: Field<'a>,
    to_port: u16,
}

pub(super) fn is_gateway(spec: &Field<'_>) -> bool {
    spec.get("selector").labels().values().any(|value| value.contains("egress"))
}

/// Whether a VirtualService names an egress gateway.
pub(super) fn is_route(input: &Input<'_>, spec: &Field<'_>) -> bool {
    let keys: Vec<_> = spec.get("gateways").texts().iter().map(|name| gateway_key(name, spec.namespace())).collect();
    input.specs("Gateway").iter().any(|gateway| keys.contains(&gateway.source.key) && is_gateway(gateway))
}

pub(super) fn read<'a>(input: &'a Input<'_>) -> Vec<Detour<'a>> {
    let specs = input.specs("Gateway");
    let gateways: Vec<_> =
        specs.iter().filter(|spec| is_gateway(spec)).filter_map(|spec| gateway(input, spec)).collect();

    let mut all = Vec::new();
    for spec in input.specs("VirtualService").iter().filter(|spec| is_route(input, spec)) {
        match detours(input, spec, &gateways) {
            Some(detours) if spec.source.root().is_converted() => all.extend(detours),
            _ => spec.refuse(
                "expected one host, and for each port one rule to a converted egress gateway and one from there to the \
                 same host and port",
            ),
        }
    }
    all
}

fn gateway<'a>(input: &'a Input<'_>, spec: &Field<'a>) -> Option<Gateway<'a>> {
    let mut hosts = Vec::new();
    for server in spec.get("servers").items() {
        let port = server.get("port");
        for name in [server.get("name"), port.get("name"), port.get("protocol")] {
            name.text();
        }
        if !matches!(server.get("tls").get("mode").text(), None | Some("PASSTHROUGH" | "ISTIO_MUTUAL")) {
            server.get("tls").refuse("expected PASSTHROUGH or ISTIO_MUTUAL");
        }
        if let Some(number) = port.get("number").port() {
            hosts.extend(server.get("hosts").texts().into_iter().map(|host| (number, host.trim_start_matches("*/"))));
        }
    }

    let selector = spec.get("selector").labels();
    let pods: Vec<_> = input.workloads.iter().filter(|workload| workload.has_labels(&selector)).collect();
    if pods.is_empty() {
        spec.report("the egress gateway's policies are unknown: add its Deployment and its Service to the input");
    }
    for policy in [input.specs("AuthorizationPolicy"), input.specs("RequestAuthentication")].concat() {
        if pods.iter().any(|pods| may_select(input, &policy, pods)) {
            let source = policy.source;
            spec.report(&format!(
                "the {} {} restricts the egress gateway: write intentions for its hosts",
                source.kind, source.key
            ));
        }
    }
    if input.options.weft_image.is_none() {
        spec.report("an egress gateway needs new pods: pass the chart's global.image with --weft-image");
    }

    if !spec.source.root().is_converted() {
        return None;
    }
    spec.note(&format!(
        "the egress gateway gets new pods in the namespace {}: adapt your NetworkPolicies and firewalls",
        input.options.weft_namespace
    ));
    Some(Gateway { key: &spec.source.key, pods, hosts })
}

fn may_select(input: &Input<'_>, policy: &Field<'_>, pods: &Workload) -> bool {
    let selector = policy.get("selector");
    let is_in_reach = policy.namespace() == input.root_namespace || policy.namespace() == pods.account.namespace;
    is_in_reach && (pods.has_labels(&selector.get("matchLabels").labels()) || !selector.is_understood())
}

fn detours<'a>(input: &Input<'_>, spec: &Field<'a>, gateways: &[Gateway<'_>]) -> Option<Vec<Detour<'a>>> {
    let host = only(spec.get("hosts").texts())?;
    let names = spec.get("gateways").texts();
    if exported_to(spec).is_some() {
        spec.get("exportTo").report("the routes apply to callers in all namespaces");
    }

    let mut hops = Vec::new();
    for rule in ["http", "tls", "tcp"].into_iter().flat_map(|list| spec.get(list).items()) {
        hops.push(hop(&rule, host).filter(|hop| names.contains(&hop.from))?);
    }

    let mut detours = Vec::new();
    for first in hops.iter().filter(|hop| hop.from == MESH) {
        let second = only(hops.iter().filter(|hop| hop.from != MESH && hop.port == first.to_port))?;
        let gateway = gateways.iter().find(|gateway| *gateway.key == gateway_key(second.from, spec.namespace()))?;
        let service = input.require_host(&first.to)?;
        let pods = gateway.pods.iter().find(|pods| pods.is_behind(service))?;

        let is_served =
            gateway.hosts.iter().any(|(port, name)| *port == second.port && intersection(name, host) == Some(host));
        if !is_served || second.to.text() != Some(host) || second.to_port != first.port {
            return None;
        }
        let gateway = label(&format!("{}-{}", pods.account.namespace, service.name()));
        detours.push(Detour { spec: spec.clone(), host, port: first.port, gateway });
    }
    (hops.len() == 2 * detours.len()).then_some(detours)
}

fn hop<'a>(rule: &Field<'a>, host: &str) -> Option<Hop<'a>> {
    let given = only(rule.get("match").items())?;
    if given.get("sniHosts").texts().iter().any(|name| *name != host) {
        return None;
    }

    let route = only(rule.get("route").items())?;
    let destination = route.get("destination");
    rule.get("name").text();
    route.get("weight").number();

    let from = only(given.get("gateways").texts())?;
    if from == MESH {
        destination.get("subset").text();
    }
    let port = given.get("port").port()?;
    let to_port = destination.get("port").get("number").port().unwrap_or(port);
    Some(Hop { from, port, to: destination.get("host"), to_port })
}

/// Adds a terminating gateway for these destinations, and its pods.
pub(super) fn print(input: &Input<'_>, name: &str, destinations: &BTreeSet<String>, output: &mut Output) {
    let key = Key::new(&input.options.weft_namespace, name);
    let services: Value = destinations.iter().map(|name| json!({"name": name})).collect();

    // A gateway gets its identities at startup, so another list has to replace the pods.
    let annotations = json!({"checksum/services": digest(&services.to_string(), 16), GATEWAY_PROXY: "weft"});
    let template = json!({
        "metadata": {"labels": {"app": name, GATEWAY_LABEL: "terminating"}, "annotations": annotations},
        "spec": {
            "serviceAccountName": name,
            "automountServiceAccountToken": false,
            "containers": [{"name": "weft", "image": input.options.weft_image}],
        },
    });
    output.shared(Kind::TerminatingGateway, &key)["services"] = services;
    output.add(&SERVICE_ACCOUNT, &key, Value::Null);
    output.add(&DEPLOYMENT, &key, json!({"selector": {"matchLabels": {"app": name}}, "template": template}));
}
