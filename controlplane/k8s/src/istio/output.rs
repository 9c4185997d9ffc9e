//! Collects the resources of a conversion.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::input::text;
use super::{Remark, Severity};
use crate::config::kinds::{CUSTOM_KINDS, CustomKind, GROUP};
use crate::kubernetes::resource::{ENDPOINT_SLICE, GATEWAY_API, REFERENCE_GRANT, SERVICE, SERVICE_ACCOUNT};
use crate::kubernetes::{Key, Object, Resource};
use crate::names::{MATCHING_ANNOTATION, MATCHING_OF_ISTIO, digest};
use crate::owners::Owners;

/// The label of all printed resources, by which `kubectl` can prune or delete them.
pub(super) const CONVERTED_LABEL: &str = "weft.internal/converted-from";

#[derive(Default)]
pub(super) struct Output {
    /// By a text that sorts them in the order in which to apply them.
    resources: BTreeMap<String, Value>,
    /// The remarks that concern several of Istio's objects.
    pub(super) remarks: Vec<Remark>,
    /// The ServiceEntries that the routes of Gateways have turned into Services.
    pub(super) static_entries: BTreeSet<Key>,
}

impl Output {
    /// Adds a resource, and returns its name. That gets a suffix if a different resource has taken it.
    pub(super) fn add(&mut self, resource: &Resource, key: &Key, mut spec: Value) -> String {
        remove_empty(&mut spec);
        let mut key = key.clone();
        if self.resources.get(&place(resource, &key)).is_some_and(|known| known["spec"] != spec) {
            key.name = format!("{}-{}", key.name, digest(&spec.to_string(), 6));
        }

        *self.spec(resource, &key) = spec;
        key.name
    }

    /// Adds the resource of a config entry, unless weft would refuse it.
    pub(super) fn add_entry(&mut self, kind: Kind, key: &Key, spec: Value) -> Result<String, String> {
        check(kind, key, &spec)?;
        Ok(self.add(&custom(kind).resource, key, spec))
    }

    /// The spec of an account's config entry, to which several steps add fields.
    pub(super) fn shared(&mut self, kind: Kind, account: &Key) -> &mut Value {
        self.spec(&custom(kind).resource, account)
    }

    /// Lets the resources of a kind in one namespace refer to a Service or a Secret in another.
    pub(super) fn grant(&mut self, from: &Resource, namespace: &str, to: &Resource, target: &Key) {
        if namespace == target.namespace {
            return;
        }
        let name = format!("{namespace}-{}-to-{}", from.plural, target.name);
        let spec = json!({
            "from": [{"group": from.group, "kind": from.kind, "namespace": namespace}],
            "to": [{"group": to.group, "kind": to.kind, "name": target.name}],
        });
        self.add(&REFERENCE_GRANT, &Key::new(&target.namespace, &name), spec);
    }

    /// Removes the routes of a kind that attach to a Gateway, and returns their names and specs.
    pub(super) fn take_routes(&mut self, kind: &Resource, gateway: &Key) -> Vec<(Key, Value)> {
        let key_of = |metadata: &Value| Key::new(text(&metadata["namespace"]), text(&metadata["name"]));
        let is_attached =
            |route: &Value| route["kind"] == kind.kind && key_of(&route["spec"]["parentRefs"][0]) == *gateway;
        let routes = self.resources.extract_if(.., |_, resource| is_attached(resource));
        routes.map(|(_, mut route)| (key_of(&route["metadata"]), route["spec"].take())).collect()
    }

    /// Adds a Service with one port, which leads to the port `target` of these addresses.
    pub(super) fn add_static_service(&mut self, key: &Key, port: Value, target: u16, addresses: &[Ipv4Addr]) {
        let name = self.add(&SERVICE, key, json!({"ports": [port]}));

        let slice = self.object(&ENDPOINT_SLICE, &Key::new(&key.namespace, &name));
        slice["metadata"]["labels"]["kubernetes.io/service-name"] = name.into();
        slice["addressType"] = "IPv4".into();
        slice["ports"] = json!([{"name": "", "port": target}]);
        slice["endpoints"] = addresses.iter().map(|address| json!({"addresses": [address]})).collect();
    }

    /// Adds an account that replaces another one for some workloads.
    pub(super) fn add_account(&mut self, key: &Key, original: Option<&Value>) {
        let account = self.object(&SERVICE_ACCOUNT, key);
        for field in ["automountServiceAccountToken", "imagePullSecrets"] {
            account[field] = original.map_or(Value::Null, |original| original[field].clone());
        }
    }

    pub(super) fn remark_on_account(&mut self, severity: Severity, account: &Key, message: String) {
        let object = format!("{} {account}", SERVICE_ACCOUNT.kind);
        self.remarks.push(Remark { severity, object, field: "policies".to_owned(), message });
    }

    fn spec(&mut self, resource: &Resource, key: &Key) -> &mut Value {
        &mut self.object(resource, key)["spec"]
    }

    fn object(&mut self, resource: &Resource, key: &Key) -> &mut Value {
        self.resources.entry(place(resource, key)).or_insert_with(|| {
            let mut object = resource.typed(Value::Null);
            object["metadata"] =
                json!({"name": key.name, "namespace": key.namespace, "labels": {CONVERTED_LABEL: "istio"}});
            if resource.kind == "HTTPRoute" {
                object["metadata"]["annotations"][MATCHING_ANNOTATION] = MATCHING_OF_ISTIO.into();
            }
            object
        })
    }

    pub(super) fn finish(self) -> Vec<Value> {
        let mut resources: Vec<_> = self.resources.into_values().collect();
        // A ServiceAccount and an EndpointSlice have no spec.
        for fields in resources.iter_mut().filter_map(Value::as_object_mut) {
            fields.retain(|_, value| !value.is_null());
        }
        resources
    }
}

/// Checks the spec of a config entry as the webhook will.
pub(super) fn check(kind: Kind, key: &Key, spec: &Value) -> Result<(), String> {
    let mut object: Object = Object { spec: spec.clone(), ..Object::default() };
    object.metadata.name = Some(key.name.clone());
    remove_empty(&mut object.spec);
    custom(kind).entry(&object, &key.namespace, &Owners::default()).map(drop)
}

fn custom(kind: Kind) -> &'static CustomKind {
    CUSTOM_KINDS.iter().find(|custom| custom.entry == kind).expect("the converter prints only kinds with a resource")
}

/// Policies come before Services and accounts, and these before the Gateways, routes and pods that use them.
fn place(resource: &Resource, key: &Key) -> String {
    let stage = match resource.group {
        GROUP => 0,
        GATEWAY_API | "apps" => 2,
        _ => 1,
    };
    format!("{stage} {} {key}", resource.kind)
}

/// Removes the fields that are null or have no items. If none is left, the value becomes null.
pub(super) fn remove_empty(value: &mut Value) {
    let is_empty = match value {
        Value::Object(fields) => {
            // The Gateway API requires `tls.frontend.default`, even if it is empty.
            fields.retain(|name, field| {
                if name != "default" {
                    remove_empty(field);
                }
                !field.is_null()
            });
            fields.is_empty()
        }
        Value::Array(items) => {
            items.iter_mut().for_each(remove_empty);
            items.retain(|item| !item.is_null());
            items.is_empty()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    };
    if is_empty {
        *value = Value::Null;
    }
}

/// A DNS label that resembles a text. Different texts get different labels.
pub(super) fn label(text: &str) -> String {
    if crate::names::is_label(text) {
        return text.to_owned();
    }
    let plain = text.to_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let start = plain.trim_start_matches(|letter: char| !letter.is_ascii_alphabetic());
    format!("{:.48}-{}", if start.is_empty() { "x" } else { start }, digest(text, 6))
}
