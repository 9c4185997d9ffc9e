//! Tests of intentions, and of the config entries that hold them.

mod effects;
mod networks;
mod permissions;
mod sources;

use serde_json::{Value, json};
use weft_model::config_entry::ConfigEntry;
use weft_model::{Command, feature};

fn entry(kind: &str, mut document: Value) -> ConfigEntry {
    document["Kind"] = kind.into();
    ConfigEntry::decode(document).unwrap()
}

fn jwt(provider: &str) -> Value {
    json!({"Providers": [{"Name": provider}]})
}

/// The lowest feature level at which a cluster stores the entry.
fn level(entry: ConfigEntry) -> u32 {
    feature::missing(&Command::ConfigUpsert { entry: Box::new(entry), cas: None }, 0).map_or(0, |feature| feature.level)
}

/// Expects exactly one fault that contains `reason`, or with `None` a valid entry.
#[track_caller]
fn assert_fault(entry: &ConfigEntry, reason: Option<&str>) {
    let faults = entry.validate().err().unwrap_or_default();
    assert_eq!(faults.0.len(), usize::from(reason.is_some()), "expected {reason:?}, found {faults} in {entry:?}");

    if let Some(reason) = reason {
        assert!(faults.to_string().contains(reason), "expected {reason}, found {faults}");
    }
}
