//! Settings and clusters for the tests of values.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::kubernetes::Object;
use crate::settings::Settings;

pub(crate) fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// Compares a file with this content, or with `UPDATE_GOLDEN=1` writes the file.
pub(crate) fn compare(path: &Path, content: &str) {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, content).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    let difference = stored.lines().zip(content.lines()).find(|(stored, new)| stored != new);
    assert!(stored == content, "{} differs at {difference:?}; UPDATE_GOLDEN=1 writes it", path.display());
}

pub(crate) fn documents(yaml: &str) -> Vec<Value> {
    let documents = yaml.split("\n---\n").map(|document| serde_saphyr::from_str::<Value>(document).unwrap());
    documents.filter(|document| !document.is_null()).collect()
}

/// The settings that the chart writes with its default values.
pub(crate) fn default_settings_of_chart() -> String {
    let rendered =
        std::fs::read_to_string(repository().join("controlplane/tests/deploy/helm/values/default.golden.yaml"))
            .unwrap();
    let documents = documents(&rendered);
    documents.iter().find_map(|document| document["data"]["settings.json"].as_str()).unwrap().to_owned()
}

/// These settings with the sync turned on.
pub(crate) fn settings() -> Settings {
    let mut settings = Settings::parse(&default_settings_of_chart()).unwrap();
    settings.sync.to_catalog = true;
    settings
}

pub(crate) fn object(yaml: &str) -> Object {
    serde_json::from_value(documents(yaml).remove(0)).unwrap()
}

/// A cluster of the objects in YAML, which were created in their order.
pub(crate) fn cluster(yaml: &str) -> Cluster {
    cluster_of(documents(yaml))
}

pub(crate) fn cluster_of(documents: Vec<Value>) -> Cluster {
    let mut cluster = Cluster::default();
    for (second, mut document) in (0..).zip(documents) {
        document["metadata"]["creationTimestamp"] = json!(jiff::Timestamp::from_second(second).unwrap());
        let kind = text(&document["kind"]).to_owned();
        assert!(cluster.add(&kind, serde_json::from_value(document).unwrap()), "{kind}");
    }
    cluster
}

/// The items of a list; none if the value is missing.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a string; empty if the value is missing.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A running pod with a transparent sidecar, whose application listens on port 8080.
pub(crate) fn pod(namespace: &str, name: &str, account: &str, labels: &Value) -> Value {
    json!({
        "kind": "Pod",
        "metadata": {
            "namespace": namespace, "name": name, "uid": format!("uid-{name}"), "labels": labels,
            "annotations": {crate::pod::annotations::TRANSPARENT: "true"},
        },
        "spec": {"nodeName": "n1", "serviceAccountName": account, "containers": [{"ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"hostIP": "10.0.0.1", "podIP": "10.1.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}
