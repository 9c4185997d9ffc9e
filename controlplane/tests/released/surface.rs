//! The current build still has all API routes, parameters and schemas, commands and flags, and configuration keys of
//! released versions.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use weft_settings::Flags;
use weft_testkit::Cluster;

use crate::commands::{takes, tree};
use crate::recorded::{lines, releases};

/// All routes of an OpenAPI description, and all parameters with their routes.
pub(crate) fn routes(description: &Value) -> BTreeSet<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut routes = BTreeSet::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            let route = format!("{method} {path}");
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            routes.extend(
                parameters.map(|parameter| format!("{route} {} {}", text(&parameter["in"]), text(&parameter["name"]))),
            );
            routes.insert(route);
        }
    }
    routes
}

/// The names of the schemas of an OpenAPI description.
pub(crate) fn schemas(description: &Value) -> BTreeSet<String> {
    description["components"]["schemas"].as_object().unwrap().keys().cloned().collect()
}

#[test]
fn no_schema_is_missing() {
    let today = schemas(&weft_api::openapi_document(""));
    let kept = releases().into_iter().flat_map(|release| lines(&release.join("schemas.txt")));
    let missing: Vec<_> = kept.filter(|name| !today.contains(name)).collect();
    assert!(missing.is_empty(), "add these to api/src/openapi/previous_names.rs: {missing:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_and_no_parameter_is_missing() {
    let cluster = Cluster::formed(1).await;
    let today = routes(&cluster.servers[0].get("/v1/weft/openapi.json").await);
    let kept = releases().into_iter().flat_map(|release| lines(&release.join("routes.txt")));
    let missing: Vec<_> = kept.filter(|route| !today.contains(route)).collect();
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_and_no_flag_is_missing() {
    let binary = &weft_testkit::binary();
    let today = tree(binary).await;
    let mut missing = Vec::new();
    for release in releases() {
        let files = ["commands.txt", "hidden.txt"];
        for words in files.into_iter().flat_map(|file| lines(&release.join(file))) {
            if !today.contains(&words) && !takes(binary, &words).await {
                missing.push(words);
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

/// The errors of an agent configuration with only this key. Its value may have the wrong type.
fn faults_about(key: &str) -> Vec<String> {
    let nested =
        key.rsplit('.').fold(json!("?"), |value, name| Value::Object(Map::from_iter([(name.to_owned(), value)])));
    let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    std::fs::write(file.path(), nested.to_string()).unwrap();
    let flags = Flags { config: vec![file.path().to_owned()], ..Flags::ephemeral() };
    let faults = weft_settings::load(&flags).err().map(|faults| faults.0).unwrap_or_default();
    faults.iter().map(ToString::to_string).collect()
}

#[test]
fn no_configuration_key_is_missing() {
    let is_unknown = |key: &str| faults_about(key).iter().any(|fault| fault.contains("is not a known key"));
    assert!(is_unknown("no_such_key") && is_unknown("dns_config.no_such_key"));
    let keys = releases().into_iter().flat_map(|release| lines(&release.join("keys.txt")));
    let missing: Vec<_> = keys.filter(|key| is_unknown(key)).collect();
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
