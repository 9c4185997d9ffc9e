//! Validates all recorded Envoy bootstrap configurations with Envoy.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weft_testkit::{envoy_binary, envoy_version, validate_with_envoy};

#[test]
fn envoy_accepts_every_recorded_bootstrap() {
    for (name, bootstrap) in recorded() {
        validate_with_envoy(&bootstrap).unwrap_or_else(|errors| panic!("{name}: {errors}"));
    }
}

/// Envoy reports only unknown guards. It accepts any other key, because users may define their own.
#[test]
fn envoy_knows_each_runtime_key_of_the_bootstrap() {
    let layers = recorded().into_iter().map(|(_, mut bootstrap)| bootstrap["layered_runtime"]["layers"][0].take());
    let mut keys = Vec::new();
    for layer in layers {
        keys.extend(layer["static_layer"].as_object().unwrap().keys().cloned());
    }
    keys.sort();
    keys.dedup();

    for key in keys {
        let search = Command::new("grep").args(["-qF", &key]).arg(envoy_binary()).status().unwrap();
        assert!(search.success(), "the binary of Envoy {} does not contain {key}", envoy_version());
    }
}

#[test]
fn the_validation_finds_unknown_and_deprecated_settings() {
    let layer = json!({ "name": "base", "static_layer": { "envoy.reloadable_features.missing": false } });
    validate_with_envoy(&json!({})).unwrap();

    for (bootstrap, reason) in [
        (json!({ "admin": { "missing": 1 } }), "has unknown fields"),
        (json!({ "admin": { "access_log_path": "/dev/null" } }), "Deprecated field"),
        (json!({ "layered_runtime": { "layers": [layer] } }), "removed guard"),
    ] {
        let errors = validate_with_envoy(&bootstrap).unwrap_err();
        assert!(errors.contains(reason), "{errors}");
    }
}

/// The recorded bootstraps with their names, except for those that are written for a newer Envoy.
fn recorded() -> Vec<(String, Value)> {
    let read = |file: &Path| serde_json::from_slice::<Value>(&fs::read(file).unwrap()).unwrap();
    let version = envoy_version();

    let mut bootstraps = Vec::new();
    for case in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../launcher/testdata/bootstrap")).unwrap() {
        let case = case.unwrap().path();
        let file = case.join("bootstrap.json");
        let is_for_newer = read(&case.join("input.json"))["envoy_version"].as_str() > Some(&version);
        if file.exists() && !is_for_newer {
            bootstraps.push((case.display().to_string(), read(&file)));
        }
    }
    bootstraps
}
