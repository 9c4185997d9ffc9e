//! Warnings for the annotations and labels by which a pod configures Istio.

use super::annotations as own;
use crate::kubernetes::Labels;

/// Istio accepts this as a label and as an annotation.
pub(crate) const INJECT: &str = "sidecar.istio.io/inject";

/// Istio's keys, each with the annotation that replaces it.
pub(crate) const REPLACED: &[(&str, &str)] = &[
    (INJECT, own::INJECT),
    ("istio.io/dataplane-mode", own::INJECT),
    ("traffic.sidecar.istio.io/excludeInboundPorts", own::EXCLUDE_INBOUND_PORTS),
    ("traffic.sidecar.istio.io/excludeOutboundPorts", own::EXCLUDE_OUTBOUND_PORTS),
    ("traffic.sidecar.istio.io/excludeOutboundIPRanges", own::EXCLUDE_OUTBOUND_CIDRS),
    ("sidecar.istio.io/proxyCPU", own::CPU_REQUEST),
    ("sidecar.istio.io/proxyCPULimit", own::CPU_LIMIT),
    ("sidecar.istio.io/proxyMemory", own::MEMORY_REQUEST),
    ("sidecar.istio.io/proxyMemoryLimit", own::MEMORY_LIMIT),
    ("sidecar.istio.io/rewriteAppHTTPProbers", own::OVERWRITE_PROBES),
    ("prometheus.istio.io/merge-metrics", own::MERGE_METRICS),
];

/// The beginnings of the keys that Istio writes itself.
const WRITTEN_BY_ISTIO: [&str; 4] =
    ["sidecar.istio.io/status", "security.istio.io/tlsMode", "service.istio.io/", "ambient.istio.io/redirection"];

/// A warning for each of Istio's keys, unless the pod also has its replacement.
pub(crate) fn warnings(labels: &Labels, annotations: &Labels) -> Vec<String> {
    let mut warnings = Vec::new();
    for (what, pairs) in [("label", labels), ("annotation", annotations)] {
        for key in pairs.keys() {
            let is_istios = key.starts_with("istio.io/") || key.contains(".istio.io/");
            if !is_istios || WRITTEN_BY_ISTIO.iter().any(|start| key.starts_with(start)) {
                continue;
            }

            match REPLACED.iter().find(|(istio, _)| istio == key) {
                Some((_, own)) if annotations.contains_key(*own) => {}
                Some((_, own)) => warnings.push(format!("weft ignores the {what} {key}: write the annotation {own}")),
                None => warnings.push(format!("weft ignores the {what} {key}")),
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn istios_keys_get_a_warning_until_they_are_replaced() {
        let with = |keys: &[&str]| keys.iter().map(|key| ((*key).to_owned(), "false".to_owned())).collect::<Labels>();
        let labels = with(&[INJECT, "app", "service.istio.io/canonical-name", "notistio.io/x"]);
        let annotations = with(&["proxy.istio.io/config", "sidecar.istio.io/proxyCPU", own::CPU_REQUEST]);

        let expected = [
            "weft ignores the label sidecar.istio.io/inject: write the annotation consul.hashicorp.com/connect-inject",
            "weft ignores the annotation proxy.istio.io/config",
        ];
        assert_eq!(warnings(&labels, &annotations), expected);
    }
}
