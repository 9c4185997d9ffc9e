//! The checks of the CNI plugin, and of the settings that it and the proxies need from Cilium.

use std::collections::BTreeMap;

use super::{Installation, Lines};
use crate::kubernetes::api::WorkloadStatus;
use crate::kubernetes::resource::{CONFIG_MAP, DAEMON_SET};
use crate::kubernetes::{Key, Object};
use crate::lenient;

/// Checks Cilium's settings if the cluster has Cilium, and the plugin's agents if the installation has the plugin.
pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let Installation { kubernetes, settings } = installation;
    // A user who may not read these settings cannot change them either.
    if let Ok(Some(cilium)) = kubernetes.get(&CONFIG_MAP, &Key::new("kube-system", "cilium-config")).await {
        lines.section = "Cilium";
        let details = of_cilium(&cilium.data, settings.inject.cni_namespace.is_some());
        lines.advise(
            "its settings fit a mesh",
            Ok(details),
            "set these values in Cilium's chart, and restart its agents",
        );
    }

    let Some(namespace) = &settings.inject.cni_namespace else { return };
    let key = Key { namespace: namespace.clone(), ..settings.own("cni") };
    let details = kubernetes.read::<Object>(&DAEMON_SET.path_of(&key)).await.map(|agents| {
        let WorkloadStatus { number_ready: ready, desired_number_scheduled: wanted, .. } =
            lenient::decode(&agents.status);
        Vec::from_iter((ready < wanted.max(1)).then(|| format!("{ready} of {wanted} pods are ready")))
    });
    let remedy = format!(
        "kubectl -n {namespace} describe daemonset,pods -l app.kubernetes.io/component=cni; its namespace needs the Pod Security level privileged"
    );
    lines.section = "CNI plugin";
    lines.require("its agent runs on each node", details, &remedy);
}

fn of_cilium(config: &BTreeMap<String, String>, has_plugin: bool) -> Vec<String> {
    let is_on = |key: &str| config.get(key).is_some_and(|value| value == "true" || value == "strict");
    let balances_sockets =
        (is_on("kube-proxy-replacement") || is_on("bpf-lb-sock")) && !is_on("bpf-lb-sock-hostns-only");
    let findings = [
        (
            balances_sockets,
            "socketLB.hostNamespaceOnly=true: proxies see no cluster IP, so routes and splits do not apply",
        ),
        (has_plugin && is_on("cni-exclusive"), "cni.exclusive=false: Cilium removes weft's plugin again and again"),
    ];
    findings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn cilium_needs_two_settings() {
        let mut config = json!({"kube-proxy-replacement": "true", "cni-exclusive": "true"});
        assert_eq!(
            [true, false].map(|has_plugin| super::of_cilium(&crate::lenient::decode(&config), has_plugin).len()),
            [2, 1]
        );
        config["bpf-lb-sock-hostns-only"] = json!("true");
        assert!(super::of_cilium(&crate::lenient::decode(&config), false).is_empty());
    }
}
