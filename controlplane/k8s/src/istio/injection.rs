//! Which pods have a proxy of Istio. Its policies apply to no others.

use super::ObjectName;
use crate::kubernetes::api::PodSpec;
use crate::kubernetes::{Labels, Object};
use crate::names::INJECT_LABEL;
use crate::pod::{PROXY_CONTAINER, annotations, from_istio};

pub(super) const ISTIO_PROXY: &str = "istio-proxy";
const DATAPLANE_MODE: &str = "istio.io/dataplane-mode";
const REVISION: &str = "istio.io/rev";
/// Istio's webhook skips these namespaces, whatever their labels say.
const SYSTEM_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];

/// Whether a pod has a proxy, or why not.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Proxy {
    #[default]
    Present,
    /// The pod would get a proxy if its namespace had a label.
    NoLabel,
    OptedOut,
    /// weft skips the pod too, because of `hostNetwork` or its own label or annotation.
    SkippedByBoth,
}

/// What a namespace asks for.
#[derive(Clone, Copy)]
pub(super) struct Injection {
    /// `None` without a label.
    pub(super) sidecars: Option<bool>,
    is_ambient: bool,
    /// Whether the labels come from a cluster. Those in a file may be completed by `kubectl label`.
    pub(super) is_certain: bool,
}

impl Injection {
    pub(super) const OFF: Self = Self { sidecars: Some(false), is_ambient: false, is_certain: true };

    pub(super) fn of(namespace: &Object) -> Self {
        let is_moved = namespace.label(INJECT_LABEL).is_some_and(|value| value != "disabled");
        let sidecars = match namespace.label("istio-injection") {
            _ if is_moved => Some(true),
            Some(value) => Some(value != "disabled"),
            None => namespace.label(REVISION).map(|_| true),
        };
        let is_ambient = namespace.label(DATAPLANE_MODE) == Some("ambient");
        Self { sidecars, is_ambient, is_certain: !namespace.uid().is_empty() }
    }

    /// For a namespace that is not in the input. In doubt, policies apply.
    pub(super) fn presumed(name: &str, root_namespace: &str) -> Self {
        if SYSTEM_NAMESPACES.contains(&name) {
            return Self::OFF;
        }
        let sidecars = if name == root_namespace { None } else { Some(true) };
        Self { sidecars, is_ambient: false, is_certain: false }
    }

    pub(super) fn is_on(self) -> bool {
        self.sidecars == Some(true) || self.is_ambient
    }

    pub(super) fn proxy(self, spec: &PodSpec, labels: &Labels, annotations: &Labels) -> Proxy {
        let label = |key: &str| labels.get(key).map(String::as_str);
        if spec.running_containers().any(|container| [ISTIO_PROXY, PROXY_CONTAINER].contains(&container.name.as_str()))
        {
            return Proxy::Present;
        }
        if spec.host_network {
            return Proxy::SkippedByBoth;
        }

        let is_ambient = label(DATAPLANE_MODE).map_or(self.is_ambient, |mode| mode == "ambient");
        let wish = labels.get(from_istio::INJECT).or(annotations.get(from_istio::INJECT));
        let opts_out = wish.is_some_and(|wish| ["false", "no", "n", "off"].contains(&wish.to_lowercase().as_str()));
        // Istio's webhook selects pods by their labels, so the annotation works only in a labelled namespace.
        let opts_in = label(from_istio::INJECT).is_some() || label(REVISION).is_some();
        if is_ambient || (!opts_out && self.sidecars.unwrap_or(opts_in)) {
            return Proxy::Present;
        }

        let is_kept_out = annotations.get(annotations::INJECT).is_some_and(|value| value == "false");
        if is_kept_out || label(INJECT_LABEL) == Some("disabled") {
            return Proxy::SkippedByBoth;
        }
        if opts_out || self.sidecars.is_some() || self.is_ambient { Proxy::OptedOut } else { Proxy::NoLabel }
    }
}

/// The command that merges a JSON patch into the template of an object's pods; `None` if the kind has no mutable template.
pub(super) fn patch_command(object: &ObjectName, patch: &serde_json::Value) -> Option<String> {
    let template = serde_json::json!({"spec": {"template": patch}});
    let patch = match object.kind.as_str() {
        "Pod" | "Job" => return None,
        "CronJob" => serde_json::json!({"spec": {"jobTemplate": template}}),
        _ => template,
    };
    let ObjectName { kind, namespace, name } = object;
    // Only Knative's kind of Service has pods.
    let resource = if kind == "Service" { "ksvc".to_owned() } else { kind.to_lowercase() };
    Some(format!("kubectl -n {namespace} patch {resource} {name} --type merge -p '{patch}'"))
}
