//! The config entries that a cluster has.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use weft_model::config_entry::{ConfigEntry, KINDS};

use crate::client::{Client, ClientError};
use crate::failure::{Context, Failure};

/// The stored entries as the API returns them, by `kind/name`.
#[derive(Default, PartialEq)]
pub(crate) struct Stored {
    pub(crate) entries: BTreeMap<String, Value>,
    /// Whether ACLs hide other entries.
    pub(crate) is_partial: bool,
}

impl Stored {
    /// Lists the entries of the kinds for which `is_wanted` is true.
    pub(crate) async fn read(client: &Client, is_wanted: impl Fn(&str) -> bool) -> Result<Self, Failure> {
        let mut stored = Self::default();
        for kind in KINDS.iter().map(|row| row.name).filter(|kind| is_wanted(kind)) {
            let doing = format!("Error listing the entries of kind {kind}");
            let answer = match client.get(format!("/v1/config/{kind}")).send().await {
                // The server is older than the kind.
                Err(ClientError::Status { text, .. }) if text.contains("invalid config entry kind") => continue,
                answer => answer.context(&doing)?,
            };
            stored.is_partial |= answer.is_filtered();
            for entry in answer.read::<Vec<Value>>().context(&doing)? {
                // The `mesh` entry has no field `Name`.
                stored.entries.insert(format!("{kind}/{}", entry["Name"].as_str().unwrap_or(kind)), entry);
            }
        }
        Ok(stored)
    }

    /// Whether a write of this document would certainly change nothing.
    pub(super) fn has(&self, object: &str, document: &Value) -> bool {
        let content = |document: &Value| {
            let sources = document["Sources"].as_array().into_iter().flatten();
            let ids: Vec<_> = sources.filter_map(|source| source.get("LegacyID").cloned()).collect();
            Some((ConfigEntry::decode(document.clone()).ok()?, ids))
        };
        self.entries.get(object).and_then(content).is_some_and(|stored| Some(stored) == content(document))
    }
}

/// The document of an entry, with `Kind` as its first key.
pub(crate) fn document(entry: &ConfigEntry) -> Value {
    let mut document = Map::from_iter([("Kind".to_owned(), entry.kind().as_str().into())]);
    if let Ok(Value::Object(fields)) = entry.serialize_document(serde_json::value::Serializer) {
        document.extend(fields);
    }
    document.into()
}
