//! The rules that NetworkPolicies need for proxies, which call each other at their own ports, and the servers. No IO.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::cni::proxies::rules::PROBE_SOURCES;
use crate::kubernetes::{Labels, Object, items, selects, text};
use crate::names::{INJECT_LABEL, ON_NODE};
use crate::pod::ports::{Port, Ports};
use crate::pod::selection;
use crate::pod::{Workload, probes};
use crate::settings::Settings;

/// The port of the controller's pods.
const CONTROLLER_PORT: u16 = 8443;

/// A pod that has a proxy, or will get one.
pub(super) struct Member {
    namespace: Object,
    labels: Labels,
    ports: Vec<Port>,
    /// The ports that the kubelet calls from the [`PROBE_SOURCES`], if the node runs the proxy.
    probed: BTreeSet<u16>,
}

impl Member {
    pub(super) fn of(namespace: &Object, pod: &Object, services: &[Object]) -> Option<Self> {
        let workload = Workload::read(pod).ok()?;
        let services: Vec<_> = services.iter().filter(|service| selection::selects(service, pod.labels())).collect();
        let mut ports = Ports::of(&workload, &workload.account, &services).all;
        ports.retain(|port| !workload.is_excluded(port.number) && workload.gateway.is_none());
        let merged =
            workload.merged_metrics.map(|it| Port { name: String::new(), number: it.port, public: it.listener_port });
        ports.extend(merged);
        let is_on_node = namespace.label(INJECT_LABEL) == Some(ON_NODE);
        let probed = if is_on_node { probes::ports(&pod.spec) } else { BTreeSet::new() };
        Some(Self { namespace: namespace.clone(), labels: pod.labels().clone(), ports, probed })
    }

    fn is_peer(&self, policy: &Object, peers: &Value) -> bool {
        let fits =
            |selector: &Value, labels| weft_codec::json::from_value(selector).is_ok_and(|it| selects(&it, labels));
        let is_it = |peer: &Value| {
            let is_there = if peer["namespaceSelector"].is_null() {
                self.namespace.name() == policy.namespace()
            } else {
                fits(&peer["namespaceSelector"], self.namespace.labels())
            };
            peer["ipBlock"].is_null()
                && is_there
                && (peer["podSelector"].is_null() || fits(&peer["podSelector"], &self.labels))
        };
        items(peers).is_empty() || items(peers).iter().any(is_it)
    }

    fn is_subject(&self, policy: &Object, kind: &str) -> bool {
        items(&policy.spec["policyTypes"]).contains(&json!(kind))
            && self.is_peer(policy, &json!([{"podSelector": policy.spec["podSelector"]}]))
    }

    fn rules<'a>(&'a self, policies: &'a [Object], kind: &'a str) -> impl Iterator<Item = (&'a Object, &'a Value)> {
        let own = policies.iter().filter(move |policy| self.is_subject(policy, kind));
        own.flat_map(move |policy| items(&policy.spec[kind.to_lowercase()]).iter().map(move |rule| (policy, rule)))
    }
}

fn allows(rule: &Value, number: u16, name: &str) -> bool {
    let has = |it: &Value| {
        let first = it["port"].as_u64();
        matches!(text(&it["protocol"]), "" | "TCP")
            && (it["port"].is_null()
                || it["port"] == name
                || first
                    .is_some_and(|first| (first..=it["endPort"].as_u64().unwrap_or(first)).contains(&number.into())))
    };
    items(&rule["ports"]).is_empty() || items(&rule["ports"]).iter().any(has)
}

/// A command for each policy that would refuse connections of proxies. `own` is the namespace of weft.
pub(super) fn patches(settings: &Settings, own: &Object, members: &[Member], policies: &[Object]) -> Vec<String> {
    let add = |path: String, value: Value| json!({"op": "add", "path": path, "value": value});
    let block = |source: std::net::IpAddr| json!({"ipBlock": {"cidr": format!("{source}/{}", if source.is_ipv4() { 32 } else { 128 })}});
    let probes = json!(PROBE_SOURCES.map(block));
    let of_policy = |policy: &Object| {
        let mut operations = Vec::new();
        for (kind, peers) in [("Ingress", "from"), ("Egress", "to")] {
            let field = kind.to_lowercase();
            let subjects = Vec::from_iter(members.iter().filter(|it| it.is_subject(policy, kind)));
            for (position, rule) in
                items(&policy.spec[&field]).iter().enumerate().filter(|(_, rule)| rule[peers] != probes)
            {
                let called = members.iter().filter(|it| match kind {
                    "Ingress" => it.is_subject(policy, kind),
                    _ => it.is_peer(policy, &rule[peers]),
                });
                let wanted = called.flat_map(|it| &it.ports).filter(|port| allows(rule, port.number, &port.name));
                let wanted: BTreeSet<_> = wanted.map(|port| port.public).collect();
                let is_missing = |public: &u16| {
                    subjects.iter().any(|it| {
                        !it.rules(policies, kind)
                            .any(|(_, other)| other[peers] == rule[peers] && allows(other, *public, ""))
                    })
                };
                let path = format!("/spec/{field}/{position}/ports/-");
                operations
                    .extend(wanted.into_iter().filter(is_missing).map(|port| add(path.clone(), json!({"port": port}))));
            }
        }
        // A new rule goes into the first policy of a pod.
        let subjects = |kind| {
            members.iter().filter(move |it| policies.iter().find(|other| it.is_subject(other, kind)) == Some(policy))
        };
        let add_rule = |field: &str, rule: Value| {
            if policy.spec[field].is_null() {
                add(format!("/spec/{field}"), json!([rule]))
            } else {
                add(format!("/spec/{field}/-"), rule)
            }
        };
        let admits = |it: &Member, port| {
            it.rules(policies, "Ingress")
                .any(|(_, rule)| (items(&rule["from"]).is_empty() || rule["from"] == probes) && allows(rule, port, ""))
        };
        let probed: BTreeSet<_> =
            subjects("Ingress").flat_map(|it| it.probed.iter().filter(move |port| !admits(it, **port))).collect();
        let ports: Vec<_> = probed.into_iter().map(|port| json!({"port": port})).collect();
        operations.extend((!ports.is_empty()).then(|| add_rule("ingress", json!({"from": probes, "ports": ports}))));
        if subjects("Egress").any(|it| !reaches_control_plane(settings, own, it, policies)) {
            let ports = [settings.servers.http_port, settings.servers.grpc_port, CONTROLLER_PORT]
                .map(|port| json!({"port": port}));
            let mut rule = json!({"ports": ports});
            if settings.servers.replicas > 0 {
                rule["to"] =
                    json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": own.name()}}}]);
            }
            operations.push(add_rule("egress", rule));
        }
        let namespace = policy.namespace();
        let name = policy.name();
        (!operations.is_empty()).then(|| {
            format!("kubectl -n {namespace} patch networkpolicy {name} --type json -p '{}'", json!(operations))
        })
    };
    policies.iter().filter_map(of_policy).collect()
}

fn reaches_control_plane(settings: &Settings, own: &Object, member: &Member, policies: &[Object]) -> bool {
    let needed = [
        ("server", settings.servers.http_port),
        ("server", settings.servers.grpc_port),
        ("controller", CONTROLLER_PORT),
    ];
    needed.into_iter().all(|(component, port)| {
        let labels = [("app.kubernetes.io/name", "weft"), ("app.kubernetes.io/component", component)];
        let labels = BTreeMap::from_iter(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let called = Member { namespace: own.clone(), labels, ports: Vec::new(), probed: BTreeSet::new() };
        let is_external = component == "server" && settings.servers.replicas == 0;
        member
            .rules(policies, "Egress")
            .any(|(policy, rule)| allows(rule, port, "") && (is_external || called.is_peer(policy, &rule["to"])))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{object, pod, settings};

    #[test]
    fn a_policy_gets_the_ports_of_the_proxies_and_of_the_servers() {
        let namespace =
            |name| object(&format!("metadata: {{name: {name}, labels: {{kubernetes.io/metadata.name: {name}}}}}"));
        let member = |name| {
            let pod = serde_json::from_value(pod("shop", name, name, &json!({"app": name}))).unwrap();
            Member::of(&namespace("shop"), &pod, &[]).unwrap()
        };
        let patches = |spec: &str| {
            let policy = object(&format!(
                "{{metadata: {{namespace: shop, name: p}}, spec: {{podSelector: {{matchLabels: {{app: api}}}}, {spec}}}}}"
            ));
            patches(&settings(), &namespace("weft"), &[member("api"), member("db")], &[policy]).concat()
        };
        let to_weft = "{to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: weft}}}]}";
        for (spec, wanted) in [
            (
                "policyTypes: [Ingress], ingress: [{ports: [{port: http}]}]",
                r#""/spec/ingress/0/ports/-","value":{"port":20000}"#,
            ),
            ("policyTypes: [Ingress], ingress: [{ports: [{port: 8080}, {port: 20000}]}]", ""),
            ("policyTypes: [Ingress], ingress: [{ports: [{port: 9}]}, {from: [{podSelector: {}}]}]", ""),
            (
                "policyTypes: [Egress]",
                r#""/spec/egress","value":[{"ports":[{"port":8501},{"port":8503},{"port":8443}]"#,
            ),
            (&format!("policyTypes: [Egress], egress: [{to_weft}]"), ""),
            (
                &format!(
                    "policyTypes: [Egress], egress: [{to_weft}, {{to: [{{podSelector: {{}}}}], ports: [{{port: 8080}}]}}]"
                ),
                "/spec/egress/1/ports/-",
            ),
        ] {
            let found = patches(spec);
            assert!(found.contains(wanted) && found.is_empty() == wanted.is_empty(), "{spec}: {found}");
        }
        let probed = [Member { probed: [8080].into(), ..member("api") }];
        let mut policy =
            object("{metadata: {namespace: shop, name: p}, spec: {podSelector: {}, policyTypes: [Ingress]}}");
        let found = super::patches(&settings(), &namespace("weft"), &probed, &[policy.clone()]).concat();
        let operations: Value = serde_json::from_str(found.split('\'').nth(1).unwrap()).unwrap();
        policy.spec["ingress"] = operations[0]["value"].clone();
        assert_eq!(policy.spec["ingress"][0]["from"][0]["ipBlock"]["cidr"], "169.254.119.102/32");
        assert_eq!(super::patches(&settings(), &namespace("weft"), &probed, &[policy]), [""; 0]);
    }
}
