//! The JSON of config entries: the stored document with its kind and indexes.

use serde::{Serialize, Serializer};
use weft_model::ServiceName;
use weft_model::catalog::{Indexed, Meta};
use weft_model::config_entry::{ConfigEntry, InlineCertificate, ServiceIntentions, Source};
use weft_model::intention::{Action, JwtRequirement, Permission};

use super::rfc3339;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct EntryRow<'a> {
    kind: &'static str,
    #[serde(flatten)]
    document: Document<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'a serde_json::Value>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Document<'a> {
    ServiceIntentions(Intentions<'a>),
    /// The private key goes to gateways only.
    InlineCertificate(InlineCertificate),
    AsWritten(#[serde(serialize_with = "document")] &'a ConfigEntry),
}

fn document<S: Serializer>(entry: &ConfigEntry, serializer: S) -> Result<S::Ok, S::Error> {
    entry.serialize_document(serializer)
}

impl<'a> From<&'a Indexed<ConfigEntry>> for EntryRow<'a> {
    fn from(entry: &'a Indexed<ConfigEntry>) -> Self {
        let document = if let Some(intentions) = entry.value.document::<ServiceIntentions>() {
            Document::ServiceIntentions(intentions.into())
        } else if let Some(certificate) = entry.value.document::<InlineCertificate>() {
            Document::InlineCertificate(InlineCertificate { private_key: "hidden".into(), ..certificate.clone() })
        } else {
            Document::AsWritten(&entry.value)
        };
        let kind = entry.value.kind().as_str();
        Self { kind, document, status: None, create_index: entry.create_index, modify_index: entry.modify_index }
    }
}

/// One config entry, with its `Status` if its kind has one.
pub(crate) struct Entry {
    pub(crate) stored: Indexed<ConfigEntry>,
    pub(crate) status: Option<serde_json::Value>,
    /// Whether an `inline-certificate` is shown with its private key.
    pub(crate) reveals_key: bool,
}

impl Serialize for Entry {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut row = EntryRow { status: self.status.as_ref(), ..EntryRow::from(&self.stored) };
        if self.reveals_key && matches!(row.document, Document::InlineCertificate(_)) {
            row.document = Document::AsWritten(&self.stored.value);
        }
        row.serialize(serializer)
    }
}

/// The JSON of a config entry, on which filter expressions are evaluated.
pub(crate) fn entry_value(entry: &Indexed<ConfigEntry>) -> serde_json::Result<serde_json::Value> {
    serde_json::to_value(EntryRow::from(entry))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Intentions<'a> {
    name: &'a ServiceName,
    sources: Vec<SourceRow<'a>>,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    jwt: Option<&'a JwtRequirement>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    meta: &'a Meta,
}

impl<'a> From<&'a ServiceIntentions> for Intentions<'a> {
    fn from(entry: &'a ServiceIntentions) -> Self {
        let sources = entry.sources.iter().map(SourceRow::from).collect();
        Self { name: &entry.name, sources, jwt: entry.jwt.as_ref(), meta: &entry.meta }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SourceRow<'a> {
    name: &'a ServiceName,
    #[serde(skip_serializing_if = "str::is_empty")]
    peer: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Action>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    permissions: &'a [Permission],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    audit: bool,
    precedence: u8,
    #[serde(rename = "LegacyID", skip_serializing_if = "Option::is_none")]
    legacy_id: Option<&'a str>,
    #[serde(rename = "Type")]
    source_type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    legacy_meta: Option<&'a Meta>,
    #[serde(skip_serializing_if = "Option::is_none")]
    legacy_create_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    legacy_update_time: Option<String>,
}

impl<'a> From<&'a Source> for SourceRow<'a> {
    fn from(source: &'a Source) -> Self {
        let legacy = source.legacy.as_ref();
        Self {
            name: &source.name,
            peer: &source.peer,
            action: source.action,
            permissions: &source.permissions,
            audit: source.audit,
            precedence: source.precedence,
            legacy_id: legacy.map(|legacy| legacy.id.as_str()),
            source_type: &source.source_type,
            description: &source.description,
            legacy_meta: legacy.map(|legacy| &legacy.meta).filter(|meta| !meta.is_empty()),
            legacy_create_time: legacy.map(|legacy| rfc3339(legacy.created_at)),
            legacy_update_time: legacy.map(|legacy| rfc3339(legacy.updated_at)),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Clients read an entry, change it, and write it back.
    #[test]
    fn intentions_are_returned_with_all_fields() {
        let jwt = json!({ "Providers": [{ "Name": "users" }] });
        let written = json!({ "Kind": "service-intentions", "Name": "api", "JWT": jwt, "Sources": [
            { "Name": "web", "Action": "deny", "Audit": true, "Description": "a trial" },
            { "Name": "cron", "Permissions": [{ "Action": "allow", "Audit": true, "JWT": jwt }] },
        ] });
        let entry = ConfigEntry::decode(written).unwrap();
        let indexed = Indexed { value: entry.clone().into(), create_index: 1, modify_index: 2 };
        let mut read = entry_value(&indexed).unwrap();
        read.as_object_mut().unwrap().retain(|field, _| !field.ends_with("Index"));
        let again = ConfigEntry::decode(read).unwrap();
        assert_eq!(again, entry);
    }
}
