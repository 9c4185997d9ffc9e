//! The objects of a cluster after the steps of a conversion have been taken, for a prediction.

use serde_json::{Value, json};

use super::injection::ISTIO_PROXY;
use super::input::{ISTIO_CLASS, has_class, text};
use super::{Conversion, ObjectName};
use crate::gateway_api::ingress::CHART_CLASS;
use crate::kubernetes::resource::{GATEWAY_API, INGRESS};
use crate::names::INJECT_LABEL;
use crate::pod::annotations;

const ISTIO_CONTAINERS: [&str; 3] = [ISTIO_PROXY, "istio-init", "istio-validation"];

impl Conversion {
    /// The input after the resources and patches are applied, the namespaces are labelled, and Istio's proxies are gone.
    /// Objects without a namespace are in `namespace`.
    #[must_use]
    pub fn objects_after_move(&self, input: Vec<Value>, namespace: &str) -> Vec<Value> {
        let named = |name: &String| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let mut objects = Vec::from_iter(self.meshed_namespaces.iter().map(named));
        objects.extend(input.into_iter().filter(|object| object["metadata"].is_object() && !stays_behind(object)));

        for object in &mut objects {
            let name = name_of(object, namespace);
            if name.kind == "Namespace" && self.meshed_namespaces.contains(&name.name) {
                json_patch::merge(object, &json!({"metadata": {"labels": {INJECT_LABEL: "enabled"}}}));
            }
            if text(&object["apiVersion"]).starts_with(GATEWAY_API) && object["spec"]["gatewayClassName"] == ISTIO_CLASS
            {
                object["spec"]["gatewayClassName"] = json!("weft");
            }
            if let Some(pod) = object.pointer_mut(pod_pointer(&name.kind)).filter(|pod| pod["spec"].is_object()) {
                self.move_pod(&name, pod);
            }
        }

        objects.extend(self.resources.iter().cloned());
        objects
    }

    fn move_pod(&self, owner: &ObjectName, pod: &mut Value) {
        for list in ["/spec/containers", "/spec/initContainers"] {
            if let Some(containers) = pod.pointer_mut(list).and_then(Value::as_array_mut) {
                containers.retain(|container| !ISTIO_CONTAINERS.contains(&text(&container["name"])));
            }
        }

        if let Some(patch) = self.patches.iter().find(|patch| patch.workload == *owner) {
            json_patch::merge(pod, &json!({"spec": {"serviceAccountName": patch.account}}));
        }
        if self.opt_outs.contains(owner) {
            json_patch::merge(pod, &json!({"metadata": {"annotations": {annotations::INJECT: "false"}}}));
        }
    }
}

/// Istio's own gateway pods are replaced, and the Ingresses of other controllers are not part of the move.
fn stays_behind(object: &Value) -> bool {
    let kind = text(&object["kind"]);
    if kind == INGRESS.kind {
        return !has_class(object, CHART_CLASS);
    }

    let containers = object.pointer(pod_pointer(kind)).and_then(|pod| pod["spec"]["containers"].as_array());
    containers.is_some_and(|containers| containers.iter().all(|container| container["name"] == ISTIO_PROXY))
}

fn name_of(object: &Value, namespace: &str) -> ObjectName {
    let own = text(&object["metadata"]["namespace"]);
    ObjectName {
        kind: text(&object["kind"]).to_owned(),
        namespace: if own.is_empty() { namespace } else { own }.to_owned(),
        name: text(&object["metadata"]["name"]).to_owned(),
    }
}

/// Where an object of this kind has its pod, or the template of its pods.
fn pod_pointer(kind: &str) -> &'static str {
    match kind {
        "Pod" => "",
        "CronJob" => "/spec/jobTemplate/spec/template",
        _ => "/spec/template",
    }
}
