//! An object of the API server, of any kind.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference, Time};
use kube::core::{DynamicResourceScope, Selector, SelectorExt as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::Resource;
use crate::kubernetes::api::{SliceEndpoint, SlicePort, StoredStatus, Webhook};
use crate::lenient;

pub(crate) type Labels = BTreeMap<String, String>;

static NO_LABELS: Labels = Labels::new();

/// The namespace and the name of an object. The namespace of an object that belongs to none is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Key {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() { f.write_str(&self.name) } else { write!(f, "{}/{}", self.namespace, self.name) }
    }
}

/// An object of the API server. It arrives with its spec and its status as JSON, and [`Object::into_typed`] turns it into
/// one of the kinds in [`super::api`]. A field that its kind does not have is empty.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Object<Spec = Value, Status = Value> {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
    /// The content of a Secret or a ConfigMap.
    pub(crate) data: BTreeMap<String, String>,
    /// The endpoints of an EndpointSlice.
    pub(crate) endpoints: Vec<SliceEndpoint>,
    /// The ports of an EndpointSlice.
    pub(crate) ports: Vec<SlicePort>,
    /// The webhooks of a webhook configuration.
    pub(crate) webhooks: Vec<Webhook>,
}

/// An object as the API server sends it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RawObject {
    #[serde(deserialize_with = "metadata")]
    metadata: ObjectMeta,
    spec: Value,
    status: Value,
    data: Value,
    endpoints: Value,
    ports: Value,
    webhooks: Value,
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = RawObject::deserialize(deserializer)?;
        Ok(Self {
            metadata: raw.metadata,
            spec: raw.spec,
            status: raw.status,
            data: lenient::decode(&raw.data),
            endpoints: lenient::decode(&raw.endpoints),
            ports: lenient::decode(&raw.ports),
            webhooks: lenient::decode(&raw.webhooks),
        })
    }
}

impl Object {
    /// Decodes the spec and the status, and drops the fields that weft does not read.
    pub(crate) fn into_typed<Spec, Status>(self) -> Object<Spec, Status>
    where
        Spec: DeserializeOwned + Default,
        Status: DeserializeOwned + Default,
    {
        Object {
            metadata: self.metadata,
            spec: lenient::decode(&self.spec),
            status: lenient::decode(&self.status),
            ..Object::default()
        }
    }

    /// Like [`Self::into_typed`], for a caller that still needs the JSON.
    pub(crate) fn to_typed<Spec, Status>(&self) -> Object<Spec, Status>
    where
        Spec: DeserializeOwned + Default,
        Status: DeserializeOwned + Default,
    {
        Object {
            metadata: self.metadata.clone(),
            spec: lenient::decode(&self.spec),
            status: lenient::decode(&self.status),
            ..Object::default()
        }
    }
}

impl<Spec> Object<Spec> {
    pub(crate) fn stored_status(&self) -> StoredStatus {
        lenient::decode(&self.status)
    }

    /// A copy with the metadata and the status, which is all that an update of the status needs.
    pub(crate) fn without_spec(&self) -> Object {
        Object { metadata: self.metadata.clone(), status: self.status.clone(), ..Object::default() }
    }
}

impl<Spec, Status> Object<Spec, Status> {
    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn key(&self) -> Key {
        Key::new(self.namespace(), self.name())
    }

    pub(crate) fn labels(&self) -> &Labels {
        self.metadata.labels.as_ref().unwrap_or(&NO_LABELS)
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels().get(key).map(String::as_str)
    }

    pub(crate) fn annotations(&self) -> &Labels {
        self.metadata.annotations.as_ref().unwrap_or(&NO_LABELS)
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations().get(key).map(|value| value.trim())
    }

    pub(crate) const fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Sorts objects from the oldest to the newest. Of two objects that claim the same thing, the first one wins.
    pub(crate) fn age(&self) -> (Option<k8s_openapi::jiff::Timestamp>, Key) {
        (self.metadata.creation_timestamp.as_ref().map(|time| time.0), self.key())
    }

    /// The text of a key of a ConfigMap; empty if the key is missing.
    pub(crate) fn config_value(&self, key: &str) -> &str {
        self.data.get(key).map_or("", String::as_str)
    }

    /// The text of a key of a Secret.
    pub(crate) fn secret(&self, key: &str) -> Option<String> {
        let bytes = STANDARD.decode(self.data.get(key)?).ok()?;
        Some(weft_model::decode::text(&bytes).ok()?.into_owned())
    }
}

/// Shows only the name, because the object may be a Secret.
impl<Spec, Status> fmt::Debug for Object<Spec, Status> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Object({})", self.key())
    }
}

/// Decodes metadata without `managedFields` and kubectl's copy of the object, which are larger than all the rest.
fn metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        resource_version: Option<String>,
        generation: Option<i64>,
        creation_timestamp: Option<Time>,
        deletion_timestamp: Option<Time>,
        labels: Option<Labels>,
        annotations: Option<Labels>,
        finalizers: Option<Vec<String>>,
        owner_references: Option<Vec<OwnerReference>>,
    }

    let mut read = Metadata::deserialize(deserializer)?;
    if let Some(annotations) = &mut read.annotations {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }

    Ok(ObjectMeta {
        name: read.name,
        namespace: read.namespace,
        uid: read.uid,
        resource_version: read.resource_version,
        generation: read.generation,
        creation_timestamp: read.creation_timestamp,
        deletion_timestamp: read.deletion_timestamp,
        labels: read.labels,
        annotations: read.annotations,
        finalizers: read.finalizers,
        owner_references: read.owner_references,
        ..ObjectMeta::default()
    })
}

impl kube::Resource for Object {
    type DynamicType = Resource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &Resource) -> Cow<'_, str> {
        resource.kind.into()
    }

    fn group(resource: &Resource) -> Cow<'_, str> {
        resource.group.into()
    }

    fn version(resource: &Resource) -> Cow<'_, str> {
        resource.version.into()
    }

    fn plural(resource: &Resource) -> Cow<'_, str> {
        resource.plural.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Whether a label selector selects these labels. An invalid selector selects nothing.
pub(crate) fn selects(selector: &LabelSelector, labels: &Labels) -> bool {
    Selector::try_from(selector.clone()).is_ok_and(|selector| selector.matches(labels))
}
