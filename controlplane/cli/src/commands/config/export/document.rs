//! A stored entry as a person would write it: without indexes, computed fields and defaults.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use weft_model::config_entry::{ConfigEntry, InlineCertificate, JwtProvider};
use weft_model::decode::DecodeError;
use weft_policy::policy_document::HIDDEN_KEY;

use crate::document::{field, text};
use crate::folder::stored;

/// The document whose write leaves an entry of the API as it is.
pub(crate) fn shortest(row: &Value) -> Result<Value, DecodeError> {
    ConfigEntry::decode(row.clone()).map(|entry| of_entry(&entry, row))
}

/// Like [`shortest`], for the `entry` that was decoded from `row`.
pub(super) fn of_entry(entry: &ConfigEntry, row: &Value) -> Value {
    let mut document = complete(entry);
    let mut tried = BTreeSet::new();

    // Only the decoder knows which empty values have a meaning. A field is tried in all items of a list at once.
    while let Some(path) = next_default(&document, &[], &tried) {
        let mut shorter = document.clone();
        remove(&mut shorter, &path);
        if ConfigEntry::decode(shorter.clone()).is_ok_and(|decoded| decoded == *entry) {
            document = shorter;
        } else {
            tried.insert(path);
        }
    }

    // With its ID, an intention keeps its times and its metadata.
    let ids = stored::intention_ids(row);
    let with_id = |source: &Value| {
        let [peer, name] = ["Peer", "Name"].map(|key| text(source, key).unwrap_or_default().to_owned());
        let mut fields = source.as_object().cloned().unwrap_or_default();
        fields.extend(ids.get(&(peer, name)).map(|id| ("LegacyID".to_owned(), json!(id))));
        Value::Object(fields)
    };

    let sources: Option<Value> =
        field(&document, "Sources").and_then(Value::as_array).map(|all| all.iter().map(with_id).collect());
    if let (Some(sources), Some(fields)) = (sources, document.as_object_mut()) {
        fields.insert("Sources".to_owned(), sources);
    }
    document
}

/// Whether an entry has a private key, or a key set with a shared or private key.
pub(super) fn has_secret(entry: &ConfigEntry) -> bool {
    let local = entry.document::<JwtProvider>().and_then(|provider| provider.key_set.as_ref()?.local.as_ref());
    let keys = local.and_then(|local| STANDARD.decode(&local.jwks).ok());
    let keys: Value = keys.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    entry.document::<InlineCertificate>().is_some_and(|certificate| certificate.private_key.reveal() != HIDDEN_KEY)
        || keys["keys"].as_array().into_iter().flatten().any(|key| key.get("k").or(key.get("d")).is_some())
}

/// The document of an entry, with `Kind` as its first key.
fn complete(entry: &ConfigEntry) -> Value {
    let mut document = Map::from_iter([("Kind".to_owned(), entry.kind().as_str().into())]);
    if let Value::Object(fields) = entry.to_json() {
        document.extend(fields);
    }
    document.into()
}

fn may_be_default(name: &str, value: &Value) -> bool {
    let empty = [json!(null), json!(false), json!(0), json!(""), json!("0s"), json!([]), json!({})];
    name == "Precedence" || (name == "Type" && value == "consul") || empty.contains(value)
}

/// The keys on the way to a field that may have its default, and has not been tried.
fn next_default(value: &Value, parent: &[String], tried: &BTreeSet<Vec<String>>) -> Option<Vec<String>> {
    if let Some(items) = value.as_array() {
        return items.iter().find_map(|item| next_default(item, parent, tried));
    }
    value.as_object()?.iter().find_map(|(name, field)| {
        let path = [parent, std::slice::from_ref(name)].concat();
        if may_be_default(name, field) && !tried.contains(&path) {
            Some(path)
        } else {
            next_default(field, &path, tried)
        }
    })
}

fn remove(value: &mut Value, path: &[String]) {
    match (value, path) {
        (Value::Array(items), _) => items.iter_mut().for_each(|item| remove(item, path)),
        (Value::Object(fields), [last]) => fields.retain(|name, field| name != last || !may_be_default(name, field)),
        (Value::Object(fields), [first, rest @ ..]) => {
            if let Some(field) = fields.get_mut(first) {
                remove(field, rest);
            }
        }
        _ => {}
    }
}
