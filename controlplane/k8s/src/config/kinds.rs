//! The kinds of config entries that can be written as resources of Kubernetes. The definitions in the chart and their
//! page of the manual are generated from this table and from the types of the entries.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use weft_model::Faults;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::names::WILDCARD;
use weft_model::names::namespace::{DEFAULT, split};

use super::fields::{IntentionSource, ItemName, SourceAction};
use super::{service_names, subsets};
use crate::kubernetes::{Object, Resource};
use crate::lenient;
use crate::owners::Owners;

pub(crate) const GROUP: &str = "weft.internal";

/// The namespace in which an entry is decoded to find its names without one. Kubernetes reserves the prefix.
const UNQUALIFIED: &str = "kube-weft-unqualified";

/// A kind of resource, and the kind of its config entries.
pub(crate) struct CustomKind {
    pub(crate) resource: Resource,
    pub(crate) entry: Kind,
}

const fn custom(entry: Kind, kind: &'static str, plural: &'static str) -> CustomKind {
    CustomKind { resource: Resource { group: GROUP, version: "v1alpha1", kind, plural }, entry }
}

/// The kinds, with Consul's names. API gateways and their routes are resources of the Gateway API.
pub(crate) const CUSTOM_KINDS: &[CustomKind] = &[
    custom(Kind::ServiceDefaults, "ServiceDefaults", "servicedefaults"),
    custom(Kind::ServiceIntentions, "ServiceIntentions", "serviceintentions"),
    custom(Kind::ServiceRouter, "ServiceRouter", "servicerouters"),
    custom(Kind::ServiceSplitter, "ServiceSplitter", "servicesplitters"),
    custom(Kind::ServiceResolver, "ServiceResolver", "serviceresolvers"),
    custom(Kind::ProxyDefaults, "ProxyDefaults", "proxydefaults"),
    custom(Kind::Mesh, "Mesh", "meshes"),
    custom(Kind::IngressGateway, "IngressGateway", "ingressgateways"),
    custom(Kind::TerminatingGateway, "TerminatingGateway", "terminatinggateways"),
    custom(Kind::ExportedServices, "ExportedServices", "exportedservices"),
    custom(Kind::JwtProvider, "JWTProvider", "jwtproviders"),
    custom(Kind::Invariant, "Invariant", "invariants"),
    custom(Kind::Canary, "Canary", "canaries"),
    custom(Kind::NetworkIntentions, "NetworkIntentions", "networkintentions"),
];

/// The fields of a ServiceIntentions that are read before it is decoded as a config entry.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IntentionsSpec {
    pub(crate) destination: IntentionsDestination,
    pub(crate) sources: Vec<Value>,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct IntentionsDestination {
    pub(crate) name: String,
    pub(crate) namespace: Option<String>,
}

impl CustomKind {
    /// The config entry of a resource. Its name is `spec.destination.name` for intentions, and `spec.name` or the name of
    /// the resource for the other kinds. `own` is the resource's namespace in the mesh. Names of Services and the labels
    /// of subsets are only checked: a plan replaces them first.
    ///
    /// # Errors
    /// All faults of the entry, each with its field.
    pub(crate) fn entry(&self, resource: &Object, own: &str, owners: &Owners) -> Result<ConfigEntry, String> {
        let IntentionsSpec { destination, .. } = lenient::decode(&resource.spec);
        let mut document = resource.spec.as_object().cloned().unwrap_or_default();
        if self.entry == Kind::ServiceIntentions {
            if destination.name.is_empty() {
                return Err("spec.destination.name: expected the name of a service, or *".to_owned());
            }
            document.shift_remove("destination");
            document.insert("name".to_owned(), json!(destination.name));
        }
        if self.entry == Kind::ServiceResolver && (document.contains_key("backends") || document.contains_key("ports"))
        {
            return Err("spec: backends and ports come from Services: write a Service instead".to_owned());
        }
        service_names::named_services(self.entry, resource)?;
        if let Some(subsets) = document.get_mut("subsets") {
            subsets::labels_to_filters(subsets, &[""].into(), &[own].into())?;
        }

        let name: String = lenient::decode(document.entry("name").or_insert_with(|| json!(resource.name())));
        if !self.entry.has_namespaces() {
            return self.decode(&document, DEFAULT, &name);
        }
        let entry = match destination.namespace.as_deref() {
            Some(WILDCARD) => return self.decode(&document, DEFAULT, &format!("{WILDCARD}/{name}")),
            None | Some("") => self.decode(&document, own, &name)?,
            Some(chosen) => self.decode(&document, chosen, &name)?,
        };

        let (namespace, name) = split(entry.name());
        if namespace != own || !owners.moving.contains(own) {
            return Ok(entry);
        }

        // While the namespace's services move out of the mesh namespace `default`, an unqualified name may still mean a
        // service there. Decoding the entry in a placeholder namespace reveals these names.
        let mut fields = self.decode(&document, UNQUALIFIED, name)?.to_json();
        resolve(&mut fields, own, owners);
        fields["Name"] = json!(entry.name());
        if self.entry == Kind::ServiceIntentions
            && let Some(Value::Array(sources)) = fields.get_mut("Sources")
        {
            keep_strictest(sources);
        }
        checked(self.entry, fields.as_object().cloned().unwrap_or_default())
    }

    /// Decodes and validates a spec as the entry with this name in this namespace of the mesh.
    fn decode(&self, spec: &Map<String, Value>, namespace: &str, name: &str) -> Result<ConfigEntry, String> {
        let mut document = spec.clone();
        document.insert("name".to_owned(), json!(name));
        if namespace != DEFAULT {
            document.insert("Namespace".to_owned(), json!(namespace));
        }
        checked(self.entry, document).map_err(|faults| format!("spec: {faults}"))
    }
}

/// Keeps one source for each caller. Intentions may have both `web` and `default/web`, to be right after the move. Until
/// then both mean the same caller, and a denial wins.
fn keep_strictest(sources: &mut Vec<Value>) {
    sources.sort_by_cached_key(|source| {
        let IntentionSource { name, peer, action, .. } = lenient::decode(source);
        let rank = match action {
            Some(SourceAction::Deny) => 0,
            Some(SourceAction::Other(_)) | None => 1,
            Some(SourceAction::Allow) => 2,
        };
        (name, peer, rank)
    });
    sources.dedup_by_key(|source| lenient::decode::<ItemName>(source));
}

/// Gives the names that were written without a namespace their meaning during a move.
fn resolve(value: &mut Value, own: &str, owners: &Owners) {
    // The services of peers do not move.
    let own = if value.get("Peer").is_some_and(|peer| peer != "") { DEFAULT } else { own };
    match value {
        Value::String(full) => {
            if let (UNQUALIFIED, name) = split(full) {
                *full = owners.resolve(own, name);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| resolve(item, own, owners)),
        Value::Object(fields) => fields.values_mut().for_each(|field| resolve(field, own, owners)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Decodes and validates the fields of a config entry, as the servers will.
pub(crate) fn checked(kind: Kind, mut fields: Map<String, Value>) -> Result<ConfigEntry, String> {
    fields.insert("Kind".to_owned(), json!(kind));
    let entry = ConfigEntry::decode(fields.into()).map_err(|error| listed(error.faults()))?;
    check(&entry).map(|()| entry)
}

/// Validates a config entry, as the servers will.
pub(crate) fn check(entry: &ConfigEntry) -> Result<(), String> {
    weft_mesh::restrictions::check_size(entry).map_err(listed)?;
    entry.validate().and_then(|()| weft_mesh::restrictions::check_entry(entry)).map_err(listed)
}

fn listed(faults: Faults) -> String {
    faults.0.iter().map(weft_model::Fault::in_file).collect::<Vec<_>>().join("; ")
}
