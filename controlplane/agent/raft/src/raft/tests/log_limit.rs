//! The files of the log stay below the limit in bytes, although the number of entries is small.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};
use weft_model::{Command, KvOp};
use weft_state::Store;

use crate::Config;
use crate::testing::{Cluster, LinkState, PATIENCE, Server, kept};

const LIMIT: u64 = 48 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn large_writes_stay_below_the_limit_while_a_follower_is_down() {
    let config =
        Config { log_bytes_max: LIMIT, leader_timeout: PATIENCE, propose_timeout: PATIENCE, ..Config::default() };
    let mut cluster = Cluster::with(3, config).await;
    let leader = cluster.leader().await;
    let away = cluster.others(leader)[0];
    cluster.kill(away);

    write_twice_the_limit(&cluster.node(leader).store).await;
    for id in cluster.others(away) {
        until_below_the_limit(&cluster.path(id)).await;
    }

    cluster.run(away).await.unwrap();
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_follower_does_not_prevent_purges() {
    let config = Config {
        log_bytes_max: 2 << 20,
        election_timeout: Duration::from_secs(2),
        leader_timeout: PATIENCE,
        propose_timeout: PATIENCE,
        ..Config::default()
    };
    let cluster = Cluster::with(3, config).await;
    cluster.settle().await;
    let leader = cluster.leader().await;
    // The answers are late, but not so late that the stream times out.
    cluster.net.set(cluster.others(leader)[0], leader, LinkState::Open(Duration::from_secs(1)));

    let node = cluster.node(leader);
    let log = node.raft.core.storage().unwrap().log;
    let value = Bytes::from(vec![1; 128 << 10]);
    let mut flags = 0;
    while log.ends().1.is_none() {
        flags += 1;
        assert!(flags < 1000, "the leader has purged nothing");
        node.store.propose(Command::Kv(KvOp { flags, ..KvOp::set("large", value.clone()) })).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }

    cluster.net.heal();
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_too_large_at_the_start_shrinks_without_writes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(Config { log_bytes_max: u64::MAX, ..kept(dir.path()) }).await.unwrap();
    write_twice_the_limit(&server.store).await;
    let state = server.store.current();
    server.raft.shutdown().await;
    assert!(bytes_in(dir.path()) > 2 * LIMIT);

    // The second start reads the purged log.
    for _ in 0..2 {
        let server = Server::start(Config { log_bytes_max: LIMIT, ..kept(dir.path()) }).await.unwrap();
        until_below_the_limit(dir.path()).await;
        assert!(server.store.current() == state);
        server.raft.shutdown().await;
    }
}

/// Writes one key again and again, with a value that cannot be compressed.
async fn write_twice_the_limit(store: &Store) {
    let value: Bytes = (0..512 << 10).map(|_| rand::random::<u8>()).collect();
    for flags in 0..=2 * LIMIT / value.len() as u64 {
        store.propose(Command::Kv(KvOp { flags, ..KvOp::set("large", value.clone()) })).await.unwrap();
    }
}

async fn until_below_the_limit(dir: &Path) {
    let shrunk = async {
        while bytes_in(dir) > LIMIT {
            sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(PATIENCE, shrunk).await.is_ok(), "the data directory has {} bytes", bytes_in(dir));
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(files) => files.flatten().map(|file| bytes_in(&file.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
