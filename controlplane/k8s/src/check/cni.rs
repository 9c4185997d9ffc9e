//! The checks of the CNI plugin, and of the settings that it and the proxies need from the cluster's network.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::data_plane::why_unready;
use super::{Installation, Lines};
use crate::http::Error;
use crate::kubernetes::api::WorkloadStatus;
use crate::kubernetes::resource::{CONFIG_MAP, DAEMON_SET};
use crate::kubernetes::{Key, Kubernetes, Object};
use crate::lenient;

const AGENT_LABELS: &str = "app.kubernetes.io/name=weft,app.kubernetes.io/component=cni";

/// The most agents whose faults are listed. Usually all have the same one.
const LISTED_MAX: usize = 5;

/// What weft runs on the nodes.
#[derive(Clone, Copy, PartialEq)]
enum OnNodes {
    Nothing,
    Plugin,
    Proxies,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    env: Vec<Variable>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

/// Checks the settings of the networks that weft knows, and the plugin's agents if the installation has the plugin.
pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let Installation { kubernetes, settings } = installation;
    let Some(namespace) = &settings.inject.cni_namespace else {
        return check_network(kubernetes, OnNodes::Nothing, lines).await;
    };
    let on_nodes = if settings.inject.node_proxies { OnNodes::Proxies } else { OnNodes::Plugin };
    check_network(kubernetes, on_nodes, lines).await;

    let key = Key { namespace: namespace.clone(), ..settings.own("cni") };
    let remedy = format!("kubectl -n {namespace} describe daemonset,pods -l app.kubernetes.io/component=cni");
    lines.section = "CNI plugin";
    lines.require("its agent runs on each node", unready_agents(kubernetes, &key).await, &remedy);
}

async fn unready_agents(kubernetes: &Kubernetes, key: &Key) -> Result<Vec<String>, Error> {
    let agents: Object = kubernetes.read(&DAEMON_SET.path_of(key)).await?;
    let WorkloadStatus { number_ready: ready, desired_number_scheduled: wanted, .. } = lenient::decode(&agents.status);
    if ready >= wanted.max(1) {
        return Ok(Vec::new());
    }

    let mut details = vec![format!("{ready} of {wanted} pods are ready")];
    let pods = kubernetes.pods(&key.namespace, AGENT_LABELS).await?;
    if pods.is_empty() {
        details.push(
            "no pod exists: its namespace needs the Pod Security level privileged, and its selector a node".to_owned(),
        );
    }
    let reasons = pods.iter().filter_map(|pod| Some(format!("{}: {}", pod.name(), why_unready(pod)?)));
    details.extend(reasons.take(LISTED_MAX));
    Ok(details)
}

/// Errors are ignored, because a user who may not read these settings cannot change them either.
async fn check_network(kubernetes: &Kubernetes, on_nodes: OnNodes, lines: &mut Lines) {
    if let Ok(Some(cilium)) = kubernetes.get(&CONFIG_MAP, &Key::new("kube-system", "cilium-config")).await {
        let remedy = "set these values in Cilium's chart, and restart its agents";
        lines.section = "Cilium";
        lines.advise("its settings fit a mesh", Ok(of_cilium(&cilium.data, on_nodes)), remedy);
    }

    if on_nodes == OnNodes::Proxies
        && let Ok(Some(amazon)) = kubernetes.get(&DAEMON_SET, &Key::new("kube-system", "aws-node")).await
    {
        let remedy = "use sidecars for these pods, or restart them after: \
                      kubectl -n kube-system set env daemonset aws-node POD_SECURITY_GROUP_ENFORCING_MODE=standard";
        lines.section = "Amazon VPC CNI";
        lines.advise("its settings fit node proxies", Ok(of_amazon(&amazon.spec)), remedy);
    }
}

/// In strict mode, which is the default, security groups for pods drop the replies to a link-local address.
fn of_amazon(spec: &Value) -> Vec<String> {
    let containers: Vec<Container> = lenient::decode(&spec["template"]["spec"]["containers"]);
    let is_set = |name: &str, value: &str| {
        let mut variables = containers.iter().flat_map(|container| &container.env);
        variables.any(|variable| variable.name == name && variable.value == value)
    };

    if is_set("ENABLE_POD_ENI", "true") && !is_set("POD_SECURITY_GROUP_ENFORCING_MODE", "standard") {
        return vec!["security groups for pods are strict: such pods fail their probes with a node proxy".to_owned()];
    }
    Vec::new()
}

fn of_cilium(config: &BTreeMap<String, String>, on_nodes: OnNodes) -> Vec<String> {
    let is_on = |key: &str| config.get(key).is_some_and(|value| value == "true" || value == "strict");
    let balances_sockets =
        (is_on("kube-proxy-replacement") || is_on("bpf-lb-sock")) && !is_on("bpf-lb-sock-hostns-only");
    let findings = [
        (
            balances_sockets,
            "socketLB.hostNamespaceOnly=true: proxies see no cluster IP, so routes and splits do not apply",
        ),
        (
            on_nodes != OnNodes::Nothing && is_on("cni-exclusive"),
            "cni.exclusive=false: Cilium removes weft's plugin again and again",
        ),
        (
            on_nodes == OnNodes::Proxies && is_on("enable-bpf-masquerade"),
            "bpf.masquerade=false: pods with a node proxy fail their probes",
        ),
    ];
    findings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_cilium_needs_depends_on_what_the_nodes_run() {
        let mut config =
            json!({"kube-proxy-replacement": "true", "cni-exclusive": "true", "enable-bpf-masquerade": "true"});
        let all = [OnNodes::Nothing, OnNodes::Plugin, OnNodes::Proxies];
        assert_eq!(all.map(|on_nodes| of_cilium(&lenient::decode(&config), on_nodes).len()), [1, 2, 3]);

        config["bpf-lb-sock-hostns-only"] = json!("true");
        assert!(of_cilium(&lenient::decode(&config), OnNodes::Nothing).is_empty());
    }

    #[test]
    fn security_groups_for_pods_are_strict_by_default() {
        let findings = |env: Value| of_amazon(&json!({"template": {"spec": {"containers": [{"env": env}]}}})).len();
        let groups = json!({"name": "ENABLE_POD_ENI", "value": "true"});
        let standard = json!({"name": "POD_SECURITY_GROUP_ENFORCING_MODE", "value": "standard"});
        assert_eq!([json!([]), json!([groups]), json!([groups, standard])].map(findings), [0, 1, 0]);
    }
}
