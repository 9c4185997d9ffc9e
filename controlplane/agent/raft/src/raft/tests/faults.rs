//! Servers that are killed, hang, or return with less data than they had.

use std::time::{Duration, Instant};

use crate::testing::{Cluster, LinkState, PATIENCE, patient};

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_after_the_leader_is_killed() {
    let mut cluster = Cluster::start(3).await;
    cluster.node(1).write("before").await.unwrap();
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let since = Instant::now();
    let left = cluster.others(leader)[0];
    cluster.node(left).write("after").await.unwrap();
    let failover = since.elapsed();
    assert!(failover < Duration::from_secs(2), "{failover:?}");
    cluster.run(leader).await.unwrap();
    cluster.settle().await;
    assert!(cluster.node(leader).has("before") && cluster.node(leader).has("after"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_is_replaced_before_its_lease_expires() {
    let mut cluster = Cluster::with(3, patient()).await;

    // A follower learns the leader's address from the first log entry.
    cluster.settle().await;
    let leader = cluster.leader().await;
    cluster.node(leader).write("before").await.unwrap();
    cluster.kill(leader);
    let since = Instant::now();
    let left = cluster.others(leader);
    cluster.node(left[0]).write("after").await.unwrap();
    let failover = since.elapsed();
    assert!(failover < Duration::from_secs(5), "{failover:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_has_not_yet_read_the_first_entries_of_a_killed_leader_releases_its_lease() {
    let mut cluster = Cluster::with(3, patient()).await;
    cluster.settle().await;
    let first = cluster.leader().await;
    let [second, busy] = cluster.others(first)[..] else { unreachable!() };

    // As behind a slow disk, all messages queue up in front of this follower's Raft core.
    let (resume, paused) = std::sync::mpsc::channel::<()>();
    let pause = move |_: &_| assert!(tokio::task::block_in_place(|| paused.recv()).is_err());
    cluster.node(busy).raft.core.raft.external_request(pause).await.unwrap();

    cluster.node(first).raft.transfer_leader(Some(second)).await.unwrap();
    cluster.node(second).write("before").await.unwrap();
    cluster.kill(second);

    // The follower sees the end of the leader's streams first.
    tokio::time::timeout(PATIENCE, cluster.net.streams_ended(second, busy)).await.unwrap();

    // Its disk stays slow for a while. If it resumed at once, it would catch up before it judges the leader.
    tokio::time::sleep(Duration::from_millis(100)).await;
    drop(resume);

    let since = Instant::now();
    cluster.node(first).write("after").await.unwrap();
    assert!(since.elapsed() < Duration::from_secs(5), "{:?}", since.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_connections_break_continues_to_lead() {
    let cluster = Cluster::with(3, patient()).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).raft.status().term;
    for round in 0..5 {
        cluster.net.set_between(&[leader], &cluster.others(leader), LinkState::Closed);
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.net.heal();
        cluster.node(leader).write(&format!("round-{round}")).await.unwrap();
    }
    assert_eq!((cluster.leader().await, cluster.node(leader).raft.status().term), (leader, term));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_when_all_servers_are_killed() {
    let mut cluster = Cluster::start(3).await;
    for i in 0..30 {
        cluster.node(i % 3 + 1).write(&format!("node-{i:02}")).await.unwrap();
    }
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in 1..=3 {
        cluster.run(id).await.unwrap();
    }
    cluster.settle().await;
    assert_eq!(cluster.node(1).names().len(), 31);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_hangs_does_not_block_writes() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let hung = cluster.others(leader)[0];
    // The follower receives all messages, but its answers are lost.
    cluster.net.set(hung, leader, LinkState::Silent);
    for i in 0..50 {
        let since = Instant::now();
        cluster.node(leader).write(&format!("node-{i:02}")).await.unwrap();
        assert!(since.elapsed() < Duration::from_secs(10), "write {i} took {:?}", since.elapsed());
    }
    assert_eq!(cluster.leader().await, leader);
    cluster.net.heal();
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).raft.status().term;
    let away = cluster.others(leader)[0];
    cluster.net.cut(&[away], &cluster.others(away));
    tokio::time::sleep(Duration::from_secs(3)).await;
    cluster.net.heal();
    cluster.settle().await;
    assert_eq!((cluster.leader().await, cluster.node(leader).raft.status().term), (leader, term));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_lost_its_log_does_not_stop_the_leader() {
    let mut cluster = Cluster::start(3).await;
    for i in 0..20 {
        cluster.node(1).write(&format!("node-{i:02}")).await.unwrap();
    }
    let leader = cluster.leader().await;
    let wiped = cluster.others(leader)[0];
    cluster.kill(wiped);
    cluster.wipe(wiped).await;
    cluster.run(wiped).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for i in 20..40 {
        cluster.node(leader).write(&format!("node-{i:02}")).await.unwrap();
    }
    assert_eq!(cluster.node(leader).names().len(), 40);
}
