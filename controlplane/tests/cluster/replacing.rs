//! Servers that restart with lost or outdated data, and new servers that replace stopped ones.

use std::path::Path;
use std::time::Duration;

use weft_testkit::{Cluster, Setup, until_ok};

fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(copied.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_its_data_rejoins_under_its_name() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[0].put("/v1/kv/a", "1").await;
    let lost = (cluster.leader(0).await + 1) % 3;
    let asked = (lost + 1) % 3;
    cluster.servers[lost].kill();
    std::fs::remove_dir_all(&cluster.servers[lost].setup.data_dir).unwrap();
    cluster.servers[lost].restart();
    cluster.wait_formed().await;
    cluster.servers[asked].voters("three voters", |voters| voters == ["n1", "n2", "n3"]).await;
    assert_eq!(cluster.servers[lost].get("/v1/kv/a?raw").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_outdated_data_can_only_rejoin_as_a_new_server() {
    let mut cluster = Cluster::formed(3).await;
    let old = (cluster.leader(0).await + 1) % 3;
    let asked = (old + 1) % 3;
    let dir = cluster.servers[old].setup.data_dir.clone();
    let image = dir.with_extension("image");
    cluster.servers[old].terminate().await;
    copy(&dir, &image);
    cluster.servers[old].restart();
    cluster.wait_formed().await;
    cluster.servers[old].put("/v1/kv/a", "1").await;
    cluster.servers[old].terminate().await;
    std::fs::remove_dir_all(&dir).unwrap();
    copy(&image, &dir);

    cluster.servers[old].restart();
    let (code, log) = cluster.servers[old].ended().await;
    let error = log.lines().last().unwrap_or_default();
    assert_eq!(code, Some(1), "{log}");
    assert!(error.contains("is an older copy") && error.contains("--rejoin-as-new"), "{error}");

    cluster.servers[old].setup.more.push("--rejoin-as-new".to_owned());
    cluster.servers[old].restart();
    cluster.servers[asked].voters("three voters", |voters| voters == ["n1", "n2", "n3"]).await;
    cluster.wait_formed().await;
    assert_eq!(cluster.servers[old].get("/v1/kv/a?raw").await, 1);
    // `--rejoin-as-new` has no effect on a server that has rejoined already.
    cluster.servers[old].terminate().await;
    cluster.servers[old].restart();
    cluster.wait_formed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_at_the_address_of_another_replaces_it_only_by_command() {
    let mut cluster = Cluster::formed(3).await;
    cluster.servers[2].terminate().await;
    let address = cluster.servers[2].setup.address.clone();
    let mut fresh = Setup { address: address.clone(), retry_join: Vec::new(), ..cluster.setup(4) };
    fresh.more.extend(["--bootstrap-expect", "0"].map(str::to_owned));
    let fresh = cluster.add(fresh);
    let contacted = async || {
        let log = cluster.servers[fresh].log();
        if log.contains("run `weft join` to join that cluster") { Ok(()) } else { Err(log) }
    };
    until_ok("the cluster has contacted the new server", Duration::from_secs(30), contacted).await;
    // If the new server replaced the stopped one automatically, it would do so within 6 seconds.
    tokio::time::sleep(Duration::from_secs(6)).await;
    cluster.servers[0].voters("the voters are unchanged", |voters| voters == ["n1", "n2", "n3"]).await;

    cluster.servers[0].put(&format!("/v1/agent/join/{address}"), "").await;
    cluster.servers[0].voters("the new server has replaced n3", |voters| voters == ["n1", "n2", "n4"]).await;

    // n3 had announced a restart, so it was not marked as failed before its replacement.
    let failed = async || {
        let checks = cluster.servers[0].ask("/v1/health/node/n3").await?;
        if checks[0]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    };
    until_ok("the replaced server is marked as failed", Duration::from_secs(30), failed).await;
}
