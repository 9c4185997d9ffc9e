//! Configuration keys that hold whole documents with their own validation: services, checks and config entries.

use serde::de::DeserializeOwned;
use serde_json::Value;
use weft_model::catalog::Node;
use weft_model::config_entry::ConfigEntry;
use weft_model::decode::{Flavor, from_value};
use weft_model::registration::{CheckBody, ServiceDefinition};
use weft_model::{Fault, Faults};

use super::draft::Draft;

type Read = fn(&mut Draft, &Value) -> Result<(), Faults>;

/// Each configuration key whose value is a document or a list of documents, with the function that reads them.
pub(super) const DOCUMENTS: &[(&str, Read)] = &[
    ("check", |draft, value| add(&mut draft.definitions.checks, value, check)),
    ("checks", |draft, value| add(&mut draft.definitions.checks, value, check)),
    ("config_entries.bootstrap", |draft, value| add(&mut draft.entries, value, entry)),
    ("service", |draft, value| add(&mut draft.definitions.services, value, service)),
    ("services", |draft, value| add(&mut draft.definitions.services, value, service)),
];

/// The errors in the documents of the key at `path`, each with the full path of the faulty value.
pub(super) fn faults(outcome: Result<(), Faults>, path: &str) -> Vec<Fault> {
    let mut all = Faults::default();
    if let Err(found) = outcome {
        all.extend_from(path, found);
    }
    all.0
}

/// Reads a service, check or config entry, or a list of them, and collects all errors.
fn add<T>(list: &mut Vec<T>, value: &Value, read: fn(Value) -> Result<T, Faults>) -> Result<(), Faults> {
    let mut faults = Faults::default();
    let mut one = |path: &str, item: &Value| match read(item.clone()) {
        Ok(document) => list.push(document),
        Err(found) => faults.extend_from(path, found),
    };
    match value {
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(position, item)| one(&format!("[{position}]"), item));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => one("", value),
    }
    faults.into_result()
}

fn decoded<T: DeserializeOwned>(document: Value) -> Result<T, Faults> {
    from_value(document, Flavor::File).map_err(|error| error.faults())
}

fn service(document: Value) -> Result<ServiceDefinition, Faults> {
    let service: ServiceDefinition = decoded(document)?;
    service.clone().into_registration(&Node::default(), (1, 1), true)?;
    Ok(service)
}

fn check(document: Value) -> Result<CheckBody, Faults> {
    let check: CheckBody = decoded(document)?;
    let mut faults = Faults::default();
    if check.name.is_empty() {
        faults.say_at("name", "Missing check name");
    }
    if let Err(fault) = check.validate() {
        faults.say(fault);
    }
    faults.into_result().map(|()| check)
}

/// A config entry in the format of `weft config write`.
fn entry(document: Value) -> Result<ConfigEntry, Faults> {
    let entry = ConfigEntry::decode(document).map_err(|error| error.faults())?;
    entry.validate().map(|()| entry)
}
