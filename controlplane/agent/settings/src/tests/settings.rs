//! `settings.table` lists every setting of Consul's agents, with whether weft reads, notes or refuses it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::super::{keys, unsupported_keys};
use super::*;

const TABLE: &str = include_str!("settings.table");

struct Row {
    outcome: &'static str,
    setting: &'static str,
    words: &'static str,
}

fn rows() -> impl Iterator<Item = Row> {
    let lines = TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (outcome, rest) = line.split_once(" = ").unwrap();
        let (setting, words) = rest.split_once(" # ").unwrap_or((rest, ""));
        Row { outcome, setting, words }
    })
}

#[test]
fn each_setting_of_consul_has_the_listed_outcome() {
    let mut wrong = Vec::new();
    for Row { outcome, setting, words } in rows() {
        let flags = Flags { hcl: vec![setting.to_owned()], ..dev() };
        let (found, said) = match load(&flags) {
            Ok(config) if config.notes.is_empty() => ("read", Vec::new()),
            Ok(config) => ("noted", config.notes),
            Err(faults) => ("refused", faults.0.iter().map(ToString::to_string).collect()),
        };
        let is_told = found == "read" || said.iter().any(|said| said.contains(words));
        if found != outcome || !is_told {
            wrong.push(format!("{setting}\n    expected {outcome} {words:?}, found {found} {said:#?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_key_is_in_the_table() {
    let mut written = BTreeSet::new();
    for row in rows() {
        let document = weft_model::hcl::parse(row.setting).unwrap();
        note("", &document.value, &mut written);
    }
    let known: Vec<&str> = keys::all().chain(unsupported_keys::keys()).collect();
    let missing: Vec<_> = known.iter().filter(|key| !written.contains(&key.to_ascii_lowercase())).collect();
    assert!(missing.is_empty(), "not in settings.table: {missing:?}");
}

/// Collects the paths of all keys that a document sets.
fn note(above: &str, value: &Value, paths: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = if above.is_empty() { name.clone() } else { format!("{above}.{name}") }.to_ascii_lowercase();
                note(&path, value, paths);
                paths.insert(path);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| note(above, item, paths)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Typical complete Consul configurations must be valid, although the files that they refer to do not exist here.
#[test]
fn typical_consul_configurations_are_valid() {
    for (name, text) in [
        ("server.hcl", include_str!("server.hcl")),
        ("client.hcl", include_str!("client.hcl")),
        ("server.json", include_str!("server.json")),
        ("client.json", include_str!("client.json")),
    ] {
        let config = load_files(&[(name, text)], Flags::default());
        let config = config.unwrap_or_else(|faults| panic!("{name}: {faults}"));
        assert_eq!(config.server, name.starts_with("server"), "{name}");
        assert!(!config.cluster.retry_join.is_empty() && config.notes.len() >= 2, "{name}: {:#?}", config.notes);
        assert!(config.http.ui.is_some() || name != "server.hcl", "ui_config has an effect instead of a note");
    }
}
