//! The current build opens data directories and snapshots of released versions.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use flate2::read::GzDecoder;
use serde_json::Value;
use weft_testkit::{Cluster, Server, Setup, reserve, run};

use crate::recorded::{ADDRESS, differences, home, json, releases, server};

/// The fields of API responses that differ after a snapshot was restored.
const INDEXES: &[&str] = &["CreateIndex", "ModifyIndex"];

/// Compares the server's responses with those recorded from a released version, for the API paths that satisfy `asked`.
async fn compare(server: &Server, release: &Path, passed_over: &[&str], asked: impl Fn(&str) -> bool) {
    let answers = json(&release.join("answers.json"));
    let mut wrong = Vec::new();
    for (path, kept) in answers.as_object().unwrap().iter().filter(|(path, _)| asked(path)) {
        let mut kept = kept.clone();
        let mut found = server.get(path).await;
        if path == "/v1/coordinate/nodes" && server.setup.name != "n1" {
            // A server writes its own coordinate at any time, and the leader removes the recorded server.
            for rows in [&mut kept, &mut found].into_iter().filter_map(Value::as_array_mut) {
                rows.retain(|row| row["Node"] != "n1" && row["Node"] != *server.setup.name);
            }
        }
        wrong.extend(differences(path, &kept, &found, passed_over));
    }
    assert!(wrong.is_empty(), "{}:\n{}", release.display(), wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directories_of_released_versions_keep_all_data() {
    let _address = reserve(ADDRESS).await;
    for release in releases() {
        let mut cluster = Cluster::start(0);
        let setup = Setup { address: ADDRESS.to_owned(), ..server(&cluster, 1) };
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
        let mut cluster = Cluster::start(0);
        let setup = server(&cluster, 2);
        cluster.add(setup);
        cluster.wait_formed().await;
        let address = format!("--http-addr={}:8500", cluster.servers[0].setup.address);
        let restored = run(&["snapshot", "restore", &address, release.join("backup.snap").to_str().unwrap()]).await;
        assert_eq!(restored.code, 0, "{}", restored.stderr);
        // Restoring a snapshot changes neither the local state of agents, nor the cluster's user events, nor its history.
        let is_restored =
            |path: &str| !["/v1/agent/", "/v1/event/", "/v1/weft/revisions"].iter().any(|own| path.starts_with(own));
        compare(&cluster.servers[0], &release, INDEXES, is_restored).await;

        let folder = cluster.path().join("export").display().to_string();
        assert_eq!(run(&["config", "export", &address, &folder]).await.code, 0);
        let planned = run(&["apply", &address, "-f", &folder, "--dry-run", "--detailed-exitcode"]).await;
        assert_eq!(planned.code, 0, "{}: {}{}", release.display(), planned.stdout, planned.stderr);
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

#[tokio::test]
async fn lint_finds_what_the_upgrade_changes_in_a_snapshot() {
    let snapshot = home().join("f6b08cca/backup.snap");
    let linted = run(&["lint", "--format", "json", "--snapshot", snapshot.to_str().unwrap()]).await;
    let findings: Vec<Value> = serde_json::from_str(&linted.stdout).expect(&linted.stderr);
    let changed = findings.iter().filter(|finding| finding["Code"] == "changed-by-upgrade");
    let objects = changed.map(|finding| match finding["Kind"].as_str().unwrap() {
        kind @ ("binding-rule" | "query") => kind.to_owned(),
        kind => format!("{kind} {}", finding["Name"].as_str().unwrap()),
    });
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(objects)),
        [
            "api-gateway edge",
            "binding-rule",
            "invariant cards",
            "jwt-provider j",
            "proxy-defaults global",
            "service v1.web",
            "service-defaults guarded",
            "service-defaults kept",
            "service-defaults outside",
            "service-defaults pay",
            "token 6a1253d2-1785-24fd-91c2-f8e78c745512",
        ]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lint_opens_an_encrypted_snapshot_with_the_join_secret() {
    let secret = run(&["keygen"]).await.stdout;
    let cluster = Cluster::configured(1, &format!("encrypt = {:?}", secret.trim()));
    cluster.wait_formed().await;
    let entry = r#"{"Kind": "service-defaults", "Name": "gone"}"#;
    assert_eq!(cluster.servers[0].try_send("PUT", "/v1/config", entry).await.unwrap().status, 200);
    let [snapshot, file] = ["backup.snap", "join.secret"].map(|name| cluster.path().join(name).display().to_string());
    assert_eq!(
        run(&["snapshot", "save", "--http-addr", &cluster.servers[0].setup.http_address(), &snapshot]).await.code,
        0
    );

    let refused = run(&["lint", "--snapshot", &snapshot]).await;
    assert!(refused.code == 1 && refused.stderr.contains("--encrypt-file"), "{}", refused.stderr);
    std::fs::write(&file, format!("# ours\r\n{secret}")).unwrap();
    let linted = run(&["lint", "--snapshot", &snapshot, "--encrypt-file", &file]).await;
    assert!(linted.code == 2 && linted.stdout.contains("the service gone is not registered"), "{}", linted.stderr);
}
