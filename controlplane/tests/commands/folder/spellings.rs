//! An export applies without a change, however its entries were spelled and written.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::config_entry::KINDS;

use super::{Site, certificate};

#[tokio::test]
async fn an_export_changes_nothing_with_any_spelling_of_any_kind() {
    let site = Site::start().await;
    let mut entries: Vec<Value> = serde_saphyr::from_str(include_str!("kinds.yaml")).unwrap();
    entries.push(certificate());
    let mut kinds = BTreeSet::from(["grant"]);

    let spellings = [
        json!({"Namespace": "default", "Partition": "default"}),
        json!({"Namespace": "team"}),
        json!({"Namespace": "", "Partition": "default"}),
    ];
    for spelling in &spellings {
        for path in ["/v1/txn", "/v1/config", "/v1/config?ns=team"] {
            for entry in &entries {
                let mut body = entry.clone();
                spell_references(&mut body, spelling);
                if path == "/v1/txn" {
                    body = json!([{"Config": {"Verb": "set", "Entry": body}}]);
                }
                // Some combinations are invalid, such as a subset in a namespace without its resolver.
                if site.agent.send("PUT", path, body.to_string()).await.status == 200 {
                    kinds.insert(entry["Kind"].as_str().unwrap());
                }
            }

            println!("{path} {spelling}");
            site.expect("config export out --force", 0, &[]);
            site.expect("apply -f out --detailed-exitcode", 0, &["No changes."]);
        }
    }
    assert!(KINDS.iter().all(|row| kinds.contains(row.name)), "{kinds:?}");
}

/// Adds the fields of `spelling` to each block that names a service or another entry, unless it has them.
fn spell_references(value: &mut Value, spelling: &Value) {
    const REFERENCES: [&str; 6] = ["Sources", "Splits", "Services", "Parents", "Certificates", "Targets"];
    if let Value::Array(items) = value {
        items.iter_mut().for_each(|item| spell_references(item, spelling));
    }
    for (key, inner) in value.as_object_mut().into_iter().flatten() {
        if !REFERENCES.contains(&key.as_str()) {
            spell_references(inner, spelling);
            continue;
        }
        for block in inner.as_array_mut().unwrap() {
            for (field, text) in spelling.as_object().unwrap() {
                block.as_object_mut().unwrap().entry(field).or_insert(text.clone());
            }
        }
    }
}
