//! Servers whose log lacks the first entry after its purged ones.

use std::path::Path;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::time::{sleep, timeout};
use weft_model::Command;

use crate::testing::{Cluster, PATIENCE, Server, kept, log_id, lose_first_entry};
use crate::transport::{Caller, Method};
use crate::types::{Types, Vote};
use crate::{StartError, inspect, recover, wire};

/// Writes three nodes, a raft snapshot, and then the nodes `after`.
async fn written(dir: &Path, after: &[&str]) -> Server {
    let server = Server::start(kept(dir)).await.unwrap();
    server.write_all(["a", "b", "c"].map(str::to_owned)).await;
    server.raft.trigger_snapshot().await.unwrap();
    for name in after {
        server.write(name).await;
    }
    server
}

async fn names_after_start(dir: &Path) -> Vec<String> {
    let server = Server::start(kept(dir)).await.unwrap();
    let names = server.names();
    server.raft.shutdown().await;
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raft_snapshot_replaces_the_missing_entry() {
    for (entries_kept, after) in [(3, &["d"][..]), (2, &["d"]), (1, &["d"]), (2, &[]), (1, &[])] {
        let dir = tempfile::tempdir().unwrap();
        written(dir.path(), after).await.raft.shutdown().await;
        lose_first_entry(dir.path(), entries_kept).unwrap();
        assert_eq!(inspect(dir.path()).unwrap().missing_entry, None);
        for _ in 0..2 {
            assert_eq!(names_after_start(dir.path()).await, [&["a", "b", "c"], after].concat(), "{entries_kept}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_server_names_the_missing_entry_and_loses_only_that() {
    for after in [&["lost", "d"][..], &["lost"]] {
        let dir = tempfile::tempdir().unwrap();
        let server = written(dir.path(), after).await;
        if after.len() > 1 {
            let (index, _) = server.store.propose(Command::Mark).await.unwrap();
            let hash = server.raft.core.hashes.at(index).await.unwrap();
            server.store.propose(Command::Verify { index, hash }).await.unwrap();
        }
        server.raft.shutdown().await;
        let lost = lose_first_entry(dir.path(), 0).unwrap();
        let error = Server::start(kept(dir.path())).await.map(drop).unwrap_err();
        assert!(matches!(error, StartError::MissingEntry { index, .. } if index == lost), "{error}");

        recover(dir.path()).unwrap();
        assert_eq!(names_after_start(dir.path()).await, [&["a", "b", "c"], &after[1..]].concat());
    }
}

async fn stop(cluster: &mut Cluster, id: u64) {
    let node = cluster.node(id);
    cluster.kill(id);
    node.raft.shutdown().await;
}

/// A cluster in which each server has a raft snapshot, and the nodes `first` and `second` after it.
async fn cluster_with_snapshots() -> Cluster {
    let cluster = Cluster::start(3).await;
    cluster.settle().await;
    for node in cluster.nodes.values() {
        node.raft.trigger_snapshot().await.unwrap();
    }
    for name in ["first", "second"] {
        cluster.applied(cluster.node(1).write(name).await.unwrap()).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_three_servers_get_their_logs_from_the_third() {
    let mut cluster = cluster_with_snapshots().await;
    let damaged = cluster.others(cluster.leader().await);
    for &id in &damaged {
        stop(&mut cluster, id).await;
        lose_first_entry(&cluster.path(id), 0).unwrap();
    }
    for &id in &damaged {
        cluster.run(id).await.unwrap();
    }
    cluster.settle().await;
    for &id in &damaged {
        assert!(cluster.node(id).has("first") && cluster.node(id).has("second"));
        stop(&mut cluster, id).await;
        assert_eq!(inspect(&cluster.path(id)).unwrap().missing_entry, None);
        cluster.run(id).await.unwrap();
    }
    // The repaired servers can lead again.
    let leader = cluster.leader().await;
    stop(&mut cluster, leader).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_repairs_its_log_elects_no_server_without_its_entries() {
    let mut cluster = cluster_with_snapshots().await;
    let complete = cluster.leader().await;
    let [behind, damaged] = cluster.others(complete)[..] else { panic!("expected three servers") };
    stop(&mut cluster, behind).await;
    let last = cluster.node(complete).write("acknowledged").await.unwrap();
    let term = cluster.node(complete).raft.status().term;
    stop(&mut cluster, damaged).await;
    stop(&mut cluster, complete).await;
    let lost = lose_first_entry(&cluster.path(damaged), 0).unwrap();
    cluster.run(damaged).await.unwrap();

    let inbound = cluster.node(damaged).raft.inbound();
    for (index, is_answered) in [(last - 1, false), (last, true)] {
        let request = VoteRequest::<Types>::new(Vote::new(term + 5, behind), Some(log_id(term, index)));
        let from = Caller { id: behind, cluster: String::new(), address: ([127, 0, 0, 1], 1).into() };
        let answer = inbound.call(from, Method::PreVote, wire::encode(&request).unwrap()).await;
        assert_eq!(answer.is_ok(), is_answered, "{answer:?}");
    }
    // Without a leader, the entries after the gap stay on the disk.
    stop(&mut cluster, damaged).await;
    let stopped = inspect(&cluster.path(damaged)).unwrap();
    assert_eq!((stopped.missing_entry, stopped.log_end.index), (Some(lost), last));

    for id in [damaged, behind, complete] {
        cluster.run(id).await.unwrap();
    }
    assert_eq!(cluster.leader().await, complete);
    let has_caught_up = async {
        while !cluster.nodes.values().all(|node| node.has("acknowledged")) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, has_caught_up).await.unwrap();
}
