//! The rules that NetworkPolicies need for proxies, which call each other at their own ports, and the servers. No IO.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::cni::proxies::rules::PROBE_SOURCES;
use crate::kubernetes::api::{NetworkPeer, NetworkPolicy, NetworkRule, PodObject, PolicyType, Selector, Service};
use crate::kubernetes::{Labels, Object};
use crate::lenient::{self, WithJson};
use crate::names::{INJECT_LABEL, ON_NODE};
use crate::pod::ports::{Port, Ports};
use crate::pod::{Workload, probes};
use crate::settings::Settings;

/// A pod that has a proxy, or will get one.
pub(super) struct Member {
    namespace: Object,
    labels: Labels,
    ports: Vec<Port>,
    /// The ports that the kubelet calls from the [`PROBE_SOURCES`], if the node runs the proxy.
    probed: BTreeSet<u16>,
}

impl Member {
    pub(super) fn of(namespace: &Object, pod: &PodObject, services: &[Service]) -> Option<Self> {
        let workload = Workload::read(pod).ok()?;
        let services: Vec<_> = services.iter().filter(|service| service.selects(pod.labels())).collect();

        let mut ports = Ports::of(&workload, &workload.account, &services).all;
        ports.retain(|port| !workload.is_excluded(port.number) && workload.gateway.is_none());
        if let Some(metrics) = workload.merged_metrics {
            ports.push(Port { name: String::new(), number: metrics.port, public: metrics.listener_port });
        }

        let is_on_node = namespace.label(INJECT_LABEL) == Some(ON_NODE);
        let probed = if is_on_node { probes::ports(&pod.spec) } else { BTreeSet::new() };
        Some(Self { namespace: namespace.clone(), labels: pod.labels().clone(), ports, probed })
    }

    /// Whether the `from` or the `to` of a policy's rule includes the pod.
    fn is_peer(&self, policy: &NetworkPolicy, peers: &[NetworkPeer]) -> bool {
        let includes_pod = |peer: &NetworkPeer| {
            let is_in_namespace = match &peer.namespace_selector {
                Some(selector) => selector.selects(self.namespace.labels()),
                None => self.namespace.name() == policy.namespace(),
            };
            peer.ip_block.is_none() && is_in_namespace && self.has_labels(peer.pod_selector.as_ref())
        };
        peers.is_empty() || peers.iter().any(includes_pod)
    }

    fn has_labels(&self, selector: Option<&Selector>) -> bool {
        selector.is_none_or(|selector| selector.selects(&self.labels))
    }

    /// Whether a policy restricts the pod's connections in a direction.
    fn is_subject(&self, policy: &NetworkPolicy, direction: Direction) -> bool {
        policy.spec.policy_types.contains(&direction.policy_type())
            && self.namespace.name() == policy.namespace()
            && self.has_labels(policy.spec.pod_selector.as_ref())
    }

    /// The rules that apply to the pod in a direction, each with its policy.
    fn rules<'a>(
        &'a self,
        policies: &'a [NetworkPolicy],
        direction: Direction,
    ) -> impl Iterator<Item = (&'a NetworkPolicy, &'a NetworkRule)> {
        let applying = policies.iter().filter(move |policy| self.is_subject(policy, direction));
        applying.flat_map(move |policy| direction.rules(policy).into_iter().flatten().map(move |rule| (policy, rule)))
    }
}

/// The direction of a connection, seen from the pods that a policy selects.
#[derive(Clone, Copy)]
enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    const fn policy_type(self) -> PolicyType {
        match self {
            Self::Ingress => PolicyType::Ingress,
            Self::Egress => PolicyType::Egress,
        }
    }

    /// The JSON pointer to a policy's rules.
    const fn path(self) -> &'static str {
        match self {
            Self::Ingress => "/spec/ingress",
            Self::Egress => "/spec/egress",
        }
    }

    fn rules(self, policy: &NetworkPolicy) -> Option<&[NetworkRule]> {
        match self {
            Self::Ingress => policy.spec.ingress.as_deref(),
            Self::Egress => policy.spec.egress.as_deref(),
        }
    }

    fn peers(self, rule: &NetworkRule) -> &[NetworkPeer] {
        match self {
            Self::Ingress => &rule.from,
            Self::Egress => &rule.to,
        }
    }
}

/// A command for each policy that would refuse connections of proxies. `own` is the namespace of weft.
pub(super) fn patches(
    settings: &Settings,
    own: &Object,
    members: &[Member],
    policies: &[NetworkPolicy],
) -> Vec<String> {
    let probe_peers = probe_peers();
    let mut commands = Vec::new();
    for policy in policies {
        let review = PolicyReview { policy, policies, members, probe_peers: &probe_peers };
        let mut operations = review.proxy_ports(Direction::Ingress);
        operations.extend(review.proxy_ports(Direction::Egress));
        operations.extend(review.probe_rule());
        operations.extend(review.control_plane_rule(settings, own));
        if operations.is_empty() {
            continue;
        }

        let namespace = policy.namespace();
        let name = policy.name();
        let patch = Value::from(operations);
        commands.push(format!("kubectl -n {namespace} patch networkpolicy {name} --type json -p '{patch}'"));
    }
    commands
}

/// The peers from which the kubelet probes a pod with a node proxy.
fn probe_peers() -> WithJson<Vec<NetworkPeer>> {
    let blocks = PROBE_SOURCES.map(|source| json!({"ipBlock": {"cidr": IpNet::from(source).to_string()}}));
    lenient::decode(&json!(blocks))
}

/// Finds what one policy lacks, as operations of a JSON patch.
struct PolicyReview<'a> {
    policy: &'a NetworkPolicy,
    /// All policies, because a connection needs only one of them to allow it.
    policies: &'a [NetworkPolicy],
    members: &'a [Member],
    probe_peers: &'a WithJson<Vec<NetworkPeer>>,
}

impl PolicyReview<'_> {
    /// The JSON Patch operations that add the proxy's public port to each rule that allows the application's port
    /// behind it. A port is skipped if all pods under the policy already have a rule that allows it for the same peers.
    fn proxy_ports(&self, direction: Direction) -> Vec<Value> {
        let subjects: Vec<_> = self.members.iter().filter(|member| member.is_subject(self.policy, direction)).collect();
        let mut operations = Vec::new();
        for (position, rule) in direction.rules(self.policy).into_iter().flatten().enumerate() {
            // Probes bypass the proxy.
            let peers = direction.peers(rule);
            if peers == self.probe_peers.as_slice() {
                continue;
            }

            let called = match direction {
                Direction::Ingress => subjects.clone(),
                Direction::Egress => self.members.iter().filter(|member| member.is_peer(self.policy, peers)).collect(),
            };
            let allowed =
                called.iter().flat_map(|member| &member.ports).filter(|port| rule.allows(port.number, &port.name));
            let proxy_ports: BTreeSet<_> = allowed.map(|port| port.public).collect();

            for port in proxy_ports {
                let is_open = subjects.iter().all(|subject| {
                    subject
                        .rules(self.policies, direction)
                        .any(|(_, other)| direction.peers(other) == peers && other.allows(port, ""))
                });
                if !is_open {
                    operations.push(add(&format!("{}/{position}/ports/-", direction.path()), &json!({"port": port})));
                }
            }
        }
        operations
    }

    /// Adds a rule for the probed ports that no policy opens to the kubelet.
    fn probe_rule(&self) -> Option<Value> {
        let admits_probes = |rule: &NetworkRule| rule.from.is_empty() || rule.from == self.probe_peers.as_slice();
        let mut closed = BTreeSet::new();
        for member in self.first_subjects(Direction::Ingress) {
            for &port in &member.probed {
                let mut rules = member.rules(self.policies, Direction::Ingress);
                if !rules.any(|(_, rule)| admits_probes(rule) && rule.allows(port, "")) {
                    closed.insert(port);
                }
            }
        }
        if closed.is_empty() {
            return None;
        }

        let ports: Vec<_> = closed.into_iter().map(|port| json!({"port": port})).collect();
        Some(self.add_rule(Direction::Ingress, &json!({"from": self.probe_peers.json, "ports": ports})))
    }

    /// Adds a rule for the servers and the controller, if a pod cannot reach them.
    fn control_plane_rule(&self, settings: &Settings, own: &Object) -> Option<Value> {
        if self
            .first_subjects(Direction::Egress)
            .all(|member| reaches_control_plane(settings, own, member, self.policies))
        {
            return None;
        }

        let ports = [settings.servers.http_port, settings.servers.grpc_port, settings.inject.webhook_port]
            .map(|port| json!({"port": port}));
        let mut rule = json!({"ports": ports});
        if settings.servers.replicas > 0 && !settings.inject.host_network {
            rule["to"] = json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": own.name()}}}]);
        }
        Some(self.add_rule(Direction::Egress, &rule))
    }

    /// The pods whose first policy is this one. A new rule for a pod goes only into that policy.
    fn first_subjects(&self, direction: Direction) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(move |member| {
            self.policies.iter().find(|policy| member.is_subject(policy, direction)) == Some(self.policy)
        })
    }

    fn add_rule(&self, direction: Direction, rule: &Value) -> Value {
        match direction.rules(self.policy) {
            Some(_) => add(&format!("{}/-", direction.path()), rule),
            None => add(direction.path(), &json!([rule])),
        }
    }
}

fn add(path: &str, value: &Value) -> Value {
    json!({"op": "add", "path": path, "value": value})
}

/// Whether a pod's egress rules let it reach the servers and the controller, which run in `namespace`.
fn reaches_control_plane(settings: &Settings, namespace: &Object, member: &Member, policies: &[NetworkPolicy]) -> bool {
    let needed = [
        ("server", settings.servers.http_port),
        ("server", settings.servers.grpc_port),
        ("controller", settings.inject.webhook_port),
    ];

    needed.into_iter().all(|(component, port)| {
        let labels = [("app.kubernetes.io/name", "weft"), ("app.kubernetes.io/component", component)];
        let labels = BTreeMap::from_iter(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let called = Member { namespace: namespace.clone(), labels, ports: Vec::new(), probed: BTreeSet::new() };

        // No rule can select external servers or pods in a node's network, so only the port is checked.
        let is_external =
            if component == "server" { settings.servers.replicas == 0 } else { settings.inject.host_network };
        member
            .rules(policies, Direction::Egress)
            .any(|(policy, rule)| rule.allows(port, "") && (is_external || called.is_peer(policy, &rule.to)))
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
            let pod: Object = serde_json::from_value(pod("shop", name, name, &json!({"app": name}))).unwrap();
            Member::of(&namespace("shop"), &pod.into_typed(), &[]).unwrap()
        };
        let patches = |spec: &str| {
            let policy = object(&format!(
                "{{metadata: {{namespace: shop, name: p}}, spec: {{podSelector: {{matchLabels: {{app: api}}}}, {spec}}}}}"
            ));
            patches(&settings(), &namespace("weft"), &[member("api"), member("db")], &[policy.to_typed()]).concat()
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
        let found = super::patches(&settings(), &namespace("weft"), &probed, &[policy.to_typed()]).concat();
        let operations: Value = serde_json::from_str(found.split('\'').nth(1).unwrap()).unwrap();
        policy.spec["ingress"] = operations[0]["value"].clone();
        assert_eq!(policy.spec["ingress"][0]["from"][0]["ipBlock"]["cidr"], "169.254.119.102/32");
        assert_eq!(super::patches(&settings(), &namespace("weft"), &probed, &[policy.to_typed()]), [""; 0]);
    }
}
