//! Servers whose log has lost an entry to a purge of an earlier version.

use weft_raft::testing::lose_first_entry;
use weft_testkit::{Cluster, Server, run};

const THRESHOLD: u64 = 20;

/// Writes keys until the log has some entries after a raft snapshot, and too few for the next one. Returns their number.
async fn write_past_a_snapshot(server: &Server) -> usize {
    for count in 1..500 {
        server.put(&format!("/v1/kv/{count}"), "1").await;
        let raft = server.get("/v1/weft/debug/raft").await;
        let [snapshot, applied] = ["SnapshotIndex", "AppliedIndex"].map(|key| raft[key].as_u64().unwrap());
        if snapshot > 0 && (3..THRESHOLD / 2).contains(&(applied - snapshot)) {
            return count;
        }
    }
    panic!("the server writes no raft snapshot")
}

async fn keys(server: &Server) -> usize {
    server.get("/v1/kv/?keys&stale").await.as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_gets_its_missing_entry_from_the_others() {
    let mut cluster = Cluster::configured(3, &format!("raft_snapshot_threshold = {THRESHOLD}"));
    cluster.wait_formed().await;
    let follower = (cluster.leader(0).await + 1) % 3;
    let server = &mut cluster.servers[follower];
    let count = write_past_a_snapshot(server).await;
    let id = server.get("/v1/weft/debug/raft").await["ID"].clone();
    server.kill();
    lose_first_entry(&server.setup.data_dir, 0).unwrap();

    server.restart();
    server.put("/v1/kv/after", "1").await;
    server.until("/v1/kv/?keys&stale", |keys| keys.as_array().is_some_and(|keys| keys.len() == count + 1)).await;
    assert_eq!(server.get("/v1/weft/debug/raft").await["ID"], id);
    assert!(server.log().contains("gets the log from the leader again"), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_says_how_to_go_on_without_its_missing_entry() {
    let mut cluster = Cluster::configured(1, &format!("raft_snapshot_threshold = {THRESHOLD}"));
    cluster.wait_formed().await;
    let server = &mut cluster.servers[0];
    let count = write_past_a_snapshot(server).await;
    server.kill();
    let lost = lose_first_entry(&server.setup.data_dir, 0).unwrap();

    server.restart();
    let (code, log) = server.ended().await;
    assert!(code == Some(1) && log.contains(&format!("lacks the entry {lost},")), "{log}");
    let mut recover = vec!["operator", "raft", "recover", "--data-dir", server.setup.data_dir.to_str().unwrap()];
    let refused = run(&recover).await;
    assert!(refused.code == 1 && refused.stderr.contains("--skip-missing-entry"), "{}", refused.stderr);
    recover.push("--skip-missing-entry");
    assert_eq!(run(&recover).await.code, 0);

    server.restart();
    server.put("/v1/kv/after", "1").await;
    // The missing entry may also be a write of the server itself.
    assert!((count..=count + 1).contains(&keys(server).await));
}
