//! Istio's mesh configuration, from its ConfigMap or an IstioOperator.

use serde_json::{Value, json};

use super::injection::ISTIO_PROXY;
use super::input::text;

const DEFAULT_GATEWAY: &str = "istio-ingressgateway";

/// The settings that change the meaning of Istio's other objects. With several revisions, the stricter one counts.
#[derive(Default)]
pub(super) struct MeshConfig {
    /// Whether the input has a configuration at all.
    pub(super) is_known: bool,
    pub(super) is_registry_only: bool,
    /// Whether namespaces without a label get sidecars.
    pub(super) injects_by_default: bool,
    pub(super) root_namespace: Option<String>,
    /// The trust domain, followed by its aliases.
    pub(super) trust_domains: Vec<String>,
    pub(super) extension_providers: Vec<Value>,
}

impl MeshConfig {
    /// Adds what a document says about the mesh. The error is for a configuration that is not valid YAML.
    pub(super) fn add(&mut self, document: &Value) -> Result<(), String> {
        let is_istios = text(&document["metadata"]["name"]).starts_with("istio");
        match text(&document["kind"]) {
            "IstioOperator" => {
                let spec = &document["spec"];
                self.add_values(&spec["values"]);
                self.add_mesh(&spec["values"]["meshConfig"]);
                self.add_mesh(&spec["meshConfig"]);
            }
            "ConfigMap" if is_istios => {
                if let Some(mesh) = document["data"]["mesh"].as_str() {
                    self.add_mesh(&serde_saphyr::from_str(mesh).map_err(|error| format!("data.mesh: {error}"))?);
                }
                if let Ok(values) = weft_codec::json::from_str(text(&document["data"]["values"])) {
                    self.add_values(&values);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_values(&mut self, values: &Value) {
        self.injects_by_default |= values["sidecarInjectorWebhook"]["enableNamespacesByDefault"] == true;
    }

    fn add_mesh(&mut self, mesh: &Value) {
        self.is_known = true;
        self.is_registry_only |= mesh["outboundTrafficPolicy"]["mode"] == "REGISTRY_ONLY";
        if let Some(name) = mesh["rootNamespace"].as_str().filter(|name| !name.is_empty()) {
            self.root_namespace = Some(name.to_owned());
        }
        if let Some(domain) = mesh["trustDomain"].as_str().filter(|domain| !domain.is_empty()) {
            self.trust_domains.insert(0, domain.to_owned());
            self.trust_domains.extend(items(&mesh["trustDomainAliases"]).iter().map(|alias| text(alias).to_owned()));
        }
        self.extension_providers.extend_from_slice(items(&mesh["extensionProviders"]));
    }
}

/// The Deployments and Services of the ingress gateways that an IstioOperator lists, as `istioctl` would create them.
pub(super) fn installed_gateways(operator: &Value, root_namespace: &str) -> Vec<Value> {
    let spec = &operator["spec"];
    let values = &spec["values"]["gateways"][DEFAULT_GATEWAY];

    let mut objects = Vec::new();
    for gateway in items(&spec["components"]["ingressGateways"]).iter().filter(|gateway| gateway["enabled"] != false) {
        let name = gateway["name"].as_str().unwrap_or(DEFAULT_GATEWAY);
        let namespace = gateway["namespace"].as_str().or(spec["namespace"].as_str()).unwrap_or(root_namespace);
        let default_labels = json!({"app": DEFAULT_GATEWAY, "istio": "ingressgateway"});
        let labels = merged([&default_labels, &values["labels"], &gateway["label"]]);

        let pod =
            json!({"serviceAccountName": format!("{name}-service-account"), "containers": [{"name": ISTIO_PROXY}]});
        objects.push(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": namespace, "name": name},
            "spec": {"template": {"metadata": {"labels": labels}, "spec": pod}},
        }));

        let annotations = merged([&values["serviceAnnotations"], &gateway["k8s"]["serviceAnnotations"]]);
        objects.push(json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"namespace": namespace, "name": name, "annotations": annotations},
            "spec": service_spec(&gateway["k8s"], values, &labels),
        }));
    }
    objects
}

fn service_spec(k8s: &Value, values: &Value, labels: &Value) -> Value {
    let ports = json!([{"port": 80, "targetPort": 8080}, {"port": 443, "targetPort": 8443}]);
    let defaults = json!({"type": "LoadBalancer", "ports": ports, "selector": labels});
    let mut spec = merged([&defaults, values, &k8s["service"]]);

    // An overlay can change anything, so the Service may be private.
    if items(&k8s["overlays"]).iter().any(|overlay| overlay["kind"] == "Service") {
        spec["type"] = json!("ClusterIP");
    }
    spec
}

/// The fields of all mappings, where later ones override.
fn merged<const N: usize>(mappings: [&Value; N]) -> Value {
    Value::Object(mappings.into_iter().filter_map(Value::as_object).flat_map(Clone::clone).collect())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
