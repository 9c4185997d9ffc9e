//! Rolling upgrades of servers from the released version to the current build, while clients write. Needs
//! `WEFT_RELEASED`, the path of the released binary, which `make nightly` sets.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use weft_model::feature::LEVEL;
use weft_testkit::{Cluster, Setup, run, until_ok};

use super::rolling::{client, count_up, sum};

const WRITERS: usize = 4;
const TIMEOUT: Duration = Duration::from_secs(60);
const DEBUG: &str = "/v1/weft/debug/raft";

pub(crate) fn released() -> PathBuf {
    weft_testkit::program_from("WEFT_RELEASED", "scripts/released.sh")
}

/// The setup for a server that runs the released version.
pub(crate) fn old(setup: Setup) -> Setup {
    Setup { binary: Some(released()), ..setup }
}

/// Changes the cluster with `change` while clients write to all servers.
async fn under_writes(cluster: &mut Cluster, round: &str, change: impl AsyncFnOnce(&mut Cluster)) {
    let stop = Arc::new(AtomicBool::new(false));
    let write =
        |writer| tokio::spawn(count_up(client(cluster, writer), format!("{round}/{writer}"), Arc::clone(&stop)));
    let writers: Vec<_> = (0..WRITERS).map(write).collect();
    change(cluster).await;
    // If `change` was quick, wait until the clients have written often enough for the test to be meaningful.
    until_ok("there are enough writes", TIMEOUT, async || {
        let mut writes = 0;
        for writer in 0..WRITERS {
            let count = cluster.servers[0].ask(&format!("/v1/kv/{round}/{writer}?raw")).await?;
            writes += count.as_u64().unwrap_or_default();
        }
        if writes > 20 { Ok(()) } else { Err(format!("{round}: {writes} writes")) }
    })
    .await;
    stop.store(true, Ordering::SeqCst);
    sum(writers).await;
}

/// Waits until all servers have applied the same log entry, and compares the hashes of their states.
async fn same_states(cluster: &Cluster) {
    until_ok("all servers have applied the same entry", TIMEOUT, async || {
        let mut seen = Vec::new();
        for server in &cluster.servers {
            let debug = server.ask(DEBUG).await?;
            seen.push((debug["StateIndex"].clone(), debug["StateHash"].clone()));
        }
        if seen.iter().any(|(index, _)| *index != seen[0].0) {
            return Err(format!("{seen:?}"));
        }
        assert!(seen.iter().all(|(_, hash)| *hash == seen[0].1), "the states of the two versions differ: {seen:?}");
        Ok(())
    })
    .await;
}

/// Restarts a server with another `weft` binary; `None` is the current build.
pub(crate) async fn replace(cluster: &mut Cluster, server: usize, binary: Option<PathBuf>) {
    cluster.servers[server].terminate().await;
    cluster.servers[server].setup.binary = binary;
    cluster.servers[server].restart();
    cluster.servers[server].wait_healthy(cluster.servers.len()).await;
}

/// Waits until the cluster has reached the newest feature level, after which no server can be downgraded.
pub(crate) async fn wait_level(cluster: &Cluster) {
    for server in &cluster.servers {
        until_ok("the feature level rises", TIMEOUT, async || {
            let debug = server.ask(DEBUG).await?;
            if debug["FeatureLevel"] == LEVEL { Ok(()) } else { Err(debug.to_string()) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binary: make nightly"]
async fn servers_can_be_downgraded_until_the_last_one_is_upgraded() {
    let mut cluster = Cluster::configured(0, "raft_snapshot_threshold = 100");
    for number in 1..=3 {
        let setup = Setup { expect: 3, ..cluster.setup(number) };
        cluster.add(old(setup));
    }
    cluster.wait_formed().await;
    under_writes(&mut cluster, "first", async |cluster| replace(cluster, 0, None).await).await;
    same_states(&cluster).await;

    // The released version can read raft snapshots of the current build after a downgrade.
    let begun = cluster.servers[0].get(DEBUG).await["StateIndex"].as_u64().unwrap();
    under_writes(&mut cluster, "back", async |cluster| {
        let newer = async || {
            let debug = cluster.servers[0].ask(DEBUG).await?;
            if debug["SnapshotIndex"].as_u64() > Some(begun) { Ok(()) } else { Err(debug.to_string()) }
        };
        until_ok("the current build has written a raft snapshot", TIMEOUT, newer).await;
        replace(cluster, 0, Some(released())).await;
    })
    .await;
    same_states(&cluster).await;

    for server in [0, 1] {
        under_writes(&mut cluster, &format!("{server}"), async |cluster| replace(cluster, server, None).await).await;
        same_states(&cluster).await;
        assert_eq!(
            cluster.servers[0].get(DEBUG).await["FeatureLevel"],
            0,
            "expected level 0 while one server has the released version"
        );
    }
    newer_snapshots_are_refused(&cluster).await;

    under_writes(&mut cluster, "last", async |cluster| replace(cluster, 2, None).await).await;
    wait_level(&cluster).await;
    same_states(&cluster).await;
    let refusal = cluster.refusal(old(cluster.setup(4))).await;
    assert!(refusal.contains("which supports feature level 0, but the cluster uses level"), "{refusal}");
}

/// A cluster with a server of the released version refuses a snapshot that this server cannot read.
async fn newer_snapshots_are_refused(cluster: &Cluster) {
    let mut newer = Cluster::start(1);
    newer.wait_formed().await;
    let file = newer.path().join("newer.snap");
    let file = file.to_str().unwrap();
    let at = |cluster: &Cluster| format!("--http-addr={}:8500", cluster.servers[0].setup.address);
    assert_eq!(run(&["snapshot", "save", &at(&newer), file]).await.code, 0);
    let refused = run(&["snapshot", "restore", &at(cluster), file]).await;
    let named = format!("Upgrade n3 at {}:8300 (weft ", cluster.servers[2].setup.address);
    assert!(refused.code == 1 && refused.stderr.contains(&named), "{}", refused.stderr);
    newer.servers[0].terminate().await;
}
