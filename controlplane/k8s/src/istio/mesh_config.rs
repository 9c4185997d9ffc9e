//! Istio's mesh configuration, from its ConfigMap or an IstioOperator.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::injection::ISTIO_PROXY;
use super::input::{items, text};

const DEFAULT_GATEWAY: &str = "istio-ingressgateway";
const DEFAULT_ROOT: &str = "istio-system";
/// For each kind, the setting with the default of its `exportTo`.
const EXPORT_SETTINGS: [(&str, &str); 3] = [
    ("ServiceEntry", "defaultServiceExportTo"),
    ("VirtualService", "defaultVirtualServiceExportTo"),
    ("DestinationRule", "defaultDestinationRuleExportTo"),
];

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
    /// The `exportTo` of the objects of a kind that have none.
    default_exports: BTreeMap<&'static str, Vec<Value>>,
}

impl MeshConfig {
    /// Adds what a document says about the mesh. The error is for invalid YAML, or for the configuration of a second mesh.
    pub(super) fn add(&mut self, document: &Value) -> Result<(), String> {
        let is_istios = text(&document["metadata"]["name"]).starts_with("istio");
        match text(&document["kind"]) {
            "IstioOperator" if has_control_plane(&document["spec"]) || document["spec"]["meshConfig"].is_object() => {
                let spec = &document["spec"];
                self.add_values(&spec["values"]);
                self.add_mesh(&spec["values"]["meshConfig"]);
                self.add_mesh(&spec["meshConfig"]);

                let roots = [
                    &spec["meshConfig"]["rootNamespace"],
                    &spec["values"]["meshConfig"]["rootNamespace"],
                    &spec["values"]["global"]["istioNamespace"],
                    if has_control_plane(spec) { &spec["namespace"] } else { &Value::Null },
                ];
                self.add_root(roots.into_iter().map(text).find(|name| !name.is_empty()))?;
            }
            "ConfigMap" if is_istios => {
                if let Some(mesh) = document["data"]["mesh"].as_str() {
                    let mesh: Value = serde_saphyr::from_str(mesh).map_err(|error| format!("data.mesh: {error}"))?;
                    self.add_mesh(&mesh);

                    let usual = (document["metadata"]["namespace"] == DEFAULT_ROOT).then_some(DEFAULT_ROOT);
                    self.add_root(mesh["rootNamespace"].as_str().filter(|name| !name.is_empty()).or(usual))?;
                }
                if let Ok(values) = weft_codec::json::from_str(text(&document["data"]["values"])) {
                    self.add_values(&values);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Gives an object the mesh's default for `exportTo`.
    pub(super) fn add_default_export(&self, document: &mut Value) {
        if let Some(default) = self.default_exports.get(text(&document["kind"]))
            && document["spec"].is_object()
            && items(&document["spec"]["exportTo"]).is_empty()
        {
            document["spec"]["exportTo"] = if default.is_empty() { json!(["~"]) } else { json!(default) };
        }
    }

    /// Whether Services are visible only in some namespaces, unless an annotation exports them.
    pub(super) fn hides_services(&self) -> bool {
        self.default_exports.contains_key("ServiceEntry")
    }

    /// With the wrong root, a policy for the whole mesh would apply to one namespace.
    fn add_root(&mut self, name: Option<&str>) -> Result<(), String> {
        let Some(name) = name else { return Ok(()) };
        let known = self.root_namespace.get_or_insert_with(|| name.to_owned());
        if known != name {
            return Err(format!(
                "the root namespace is {name} here and {known} elsewhere: convert each mesh separately"
            ));
        }
        Ok(())
    }

    fn add_values(&mut self, values: &Value) {
        self.injects_by_default |= values["sidecarInjectorWebhook"]["enableNamespacesByDefault"] == true;
    }

    fn add_mesh(&mut self, mesh: &Value) {
        self.is_known = true;
        self.is_registry_only |= mesh["outboundTrafficPolicy"]["mode"] == "REGISTRY_ONLY";
        for (kind, setting) in EXPORT_SETTINGS {
            let listed = items(&mesh[setting]);
            if !listed.is_empty() && !listed.contains(&json!("*")) {
                let common = self.default_exports.entry(kind).or_insert_with(|| listed.to_vec());
                common.retain(|name| listed.contains(name));
            }
        }
        if let Some(domain) = mesh["trustDomain"].as_str().filter(|domain| !domain.is_empty()) {
            self.trust_domains.insert(0, domain.to_owned());
            self.trust_domains.extend(items(&mesh["trustDomainAliases"]).iter().map(|alias| text(alias).to_owned()));
        }
        self.extension_providers.extend_from_slice(items(&mesh["extensionProviders"]));
    }
}

/// An IstioOperator with the profile `empty` usually installs only gateways, for a mesh that another one configures.
fn has_control_plane(spec: &Value) -> bool {
    spec["profile"] != "empty" || spec["components"]["pilot"]["enabled"] == true
}

/// The Deployments and Services of the ingress gateways that an IstioOperator lists, as `istioctl` would create them.
pub(super) fn installed_gateways(operator: &Value, root_namespace: &str) -> Vec<Value> {
    let spec = &operator["spec"];
    let values = &spec["values"]["gateways"][DEFAULT_GATEWAY];

    // The default profile has a gateway of its own, which the values can make private.
    let mut gateways = items(&spec["components"]["ingressGateways"]).to_vec();
    let is_default = |gateway: &Value| gateway["name"].as_str().is_none_or(|name| name == DEFAULT_GATEWAY);
    let has_default =
        ["", "default", "demo", "preview"].contains(&text(&spec["profile"])) && values["enabled"] != false;
    if has_default && values.is_object() && !gateways.iter().any(is_default) {
        gateways.push(json!({}));
    }

    let mut objects = Vec::new();
    for gateway in gateways.iter().filter(|gateway| gateway["enabled"] != false) {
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
