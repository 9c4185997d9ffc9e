//! The current build opens data directories and snapshots of released versions.

use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;
use serde_json::Value;

use crate::harness::{Cluster, Server, Setup, run};
use crate::recorded::{differences, json, releases, server};

/// The fields of API responses that differ after a snapshot was restored.
const INDEXES: &[&str] = &["CreateIndex", "ModifyIndex"];

/// Compares the server's responses with those recorded from a released version, for the API paths that satisfy `asked`.
async fn compare(server: &Server, release: &Path, passed_over: &[&str], asked: impl Fn(&str) -> bool) {
    let answers = json(&release.join("answers.json"));
    let mut wrong = Vec::new();
    for (path, kept) in answers.as_object().unwrap().iter().filter(|(path, _)| asked(path)) {
        wrong.extend(differences(path, kept, &server.get(path).await, passed_over));
    }
    assert!(wrong.is_empty(), "{}:\n{}", release.display(), wrong.join("\n"));
}

/// A server with the settings that keep the answers of released versions.
fn compatible_server(cluster: &Cluster, number: u8) -> Setup {
    let mut setup = server(cluster, number);
    setup.more.push("--hcl=http_config { reveal_certificate_keys = true }".to_owned());
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directories_of_released_versions_keep_all_data() {
    for release in releases() {
        let mut cluster = Cluster::start(95, 0);
        let setup = compatible_server(&cluster, 1);
        let archive = GzDecoder::new(File::open(release.join("data.tar.gz")).unwrap());
        tar::Archive::new(archive).unpack(&setup.data_dir).unwrap();
        cluster.add(setup);
        cluster.wait_formed().await;
        compare(&cluster.servers[0], &release, &[], |_| true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_of_released_versions_restore_all_data() {
    for release in releases() {
        let mut cluster = Cluster::start(96, 0);
        let setup = compatible_server(&cluster, 2);
        cluster.add(setup);
        cluster.wait_formed().await;
        let address = format!("--http-addr={}:8500", cluster.servers[0].setup.address);
        let restored = run(&["snapshot", "restore", &address, release.join("backup.snap").to_str().unwrap()]).await;
        assert_eq!(restored.code, 0, "{}", restored.stderr);
        // Restoring a snapshot changes neither the local state of agents nor the cluster's user events.
        let is_restored = |path: &str| !path.starts_with("/v1/agent/") && !path.starts_with("/v1/event/");
        compare(&cluster.servers[0], &release, INDEXES, is_restored).await;
    }
}

#[test]
fn differences_are_found() {
    let kept: Value = serde_json::json!({ "a": [{ "b": 1, "Index": 1 }], "c": null });
    let more = serde_json::json!({ "a": [{ "b": 1, "Index": 2, "new": true }] });
    assert_eq!(differences("", &kept, &more, &["Index"]), Vec::<String>::new());
    assert_eq!(differences("", &kept, &more, &[]), [".a[0].Index: expected 1, found 2"]);
    let less = serde_json::json!({ "a": [] });
    assert_eq!(differences("", &kept, &less, &["Index"]).len(), 1);
}
