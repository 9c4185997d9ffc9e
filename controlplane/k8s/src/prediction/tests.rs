//! Predictions for a small cluster.

use serde_json::Value;

use super::without_cluster;
use crate::testing::{compare, documents, repository};

#[test]
fn the_default_settings_are_those_of_the_chart() {
    let written: Value = serde_json::from_str(&crate::testing::default_settings_of_chart()).unwrap();
    let path = repository().join("controlplane/k8s/src/prediction/default-settings.json");
    compare(&path, &format!("{written:#}\n"));
}

#[test]
fn each_entrance_and_workload_gets_a_line() {
    let predictions =
        without_cluster(documents(include_str!("../../testdata/prediction.yaml")), "shop", "weft").unwrap();
    let lines: String = predictions.iter().map(|prediction| format!("{prediction}\n")).collect();
    compare(&repository().join("controlplane/k8s/testdata/prediction.golden"), &lines);
}
