//! A stored entry as a person would write it: without indexes, computed fields and defaults.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_api::wire::config_entry::HIDDEN_KEY;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::decode::DecodeError;

use crate::folder::stored;

/// The document whose write leaves a stored entry as it is.
pub(crate) fn shortest(row: &Value) -> Result<Value, DecodeError> {
    let entry = ConfigEntry::decode(row.clone())?;
    let (mut document, mut tried) = (stored::document(&entry), BTreeSet::new());
    // Only the decoder knows which empty values have a meaning. A field is tried in all items of a list at once.
    while let Some(path) = next_default(&document, &[], &tried) {
        let mut shorter = document.clone();
        remove(&mut shorter, &path);
        if ConfigEntry::decode(shorter.clone()).is_ok_and(|decoded| decoded == entry) {
            document = shorter;
        } else {
            tried.insert(path);
        }
    }
    // With its ID, an intention keeps its times and its metadata.
    for source in document.get_mut("Sources").and_then(Value::as_array_mut).into_iter().flatten() {
        let is_same = |old: &&Value| old["Name"] == source["Name"] && old["Peer"] == source["Peer"];
        if let Some(id) = row["Sources"].as_array().and_then(|all| all.iter().find(is_same)?.get("LegacyID")) {
            source["LegacyID"] = id.clone();
        }
    }
    Ok(document)
}

/// Whether a document has a private key, or a key set with a shared or private key.
pub(super) fn has_secret(document: &Value) -> bool {
    let keys = document["JSONWebKeySet"]["Local"]["JWKS"].as_str().and_then(|text| STANDARD.decode(text).ok());
    let keys: Value = keys.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    (document["Kind"] == Kind::InlineCertificate.as_str() && document["PrivateKey"] != HIDDEN_KEY)
        || keys["keys"].as_array().into_iter().flatten().any(|key| key.get("k").or(key.get("d")).is_some())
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
            fields.get_mut(first).into_iter().for_each(|field| remove(field, rest))
        }
        _ => {}
    }
}
