//! The kinds of config entries that can be written as resources of Kubernetes. The definitions in the chart and their
//! page of the manual are generated from this table and from the types of the entries.

use serde_json::{Map, Value, json};
use weft_model::Faults;
use weft_model::config_entry::{ConfigEntry, Kind};

use crate::kubernetes::{Object, Resource};

pub(crate) const GROUP: &str = "weft.internal";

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
];

impl CustomKind {
    /// The config entry of a resource. Its name is `spec.destination.name` for intentions, and `spec.name` or the name of
    /// the resource for the other kinds.
    ///
    /// # Errors
    /// All faults of the entry, each with its field.
    pub(crate) fn entry(&self, resource: &Object) -> Result<ConfigEntry, String> {
        let mut document = resource.spec.as_object().cloned().unwrap_or_default();
        if self.entry == Kind::ServiceIntentions {
            let name = document.shift_remove("destination").map(|destination| destination["name"].clone());
            let name = name.filter(|name| name.as_str().is_some_and(|name| !name.is_empty()));
            document
                .insert("name".to_owned(), name.ok_or("spec.destination.name: expected the name of a service, or *")?);
        }
        if self.entry == Kind::ServiceResolver
            && ["backends", "ports"].iter().any(|field| document.contains_key(*field))
        {
            return Err("spec: backends and ports come from Services: write a Service instead".to_owned());
        }
        document.entry("name").or_insert_with(|| json!(resource.name()));
        checked(self.entry, document).map_err(|faults| format!("spec: {faults}"))
    }
}

/// Decodes and validates the fields of a config entry, as the servers will.
pub(crate) fn checked(kind: Kind, mut fields: Map<String, Value>) -> Result<ConfigEntry, String> {
    let listed = |faults: Faults| faults.0.iter().map(weft_model::Fault::in_file).collect::<Vec<_>>().join("; ");
    fields.insert("Kind".to_owned(), json!(kind));
    let entry = ConfigEntry::decode(fields.into()).map_err(|error| listed(error.faults()))?;
    weft_mesh::restrictions::check_size(&entry).map_err(listed)?;
    entry.validate().and_then(|()| weft_mesh::restrictions::check_entry(&entry)).map_err(listed).map(|()| entry)
}
