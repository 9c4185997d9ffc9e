//! Changes of the cluster's members and of its leader.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::ChangeMembers;
use tokio::time::{Instant, sleep};

use crate::testing::{Cluster, PATIENCE, member, patient};
use crate::{LeaderError, Role, TransportError};

/// Promotes a learner to a voter, and repeats this while the leader refuses it, for example because the server lags.
async fn promoted(cluster: &Cluster, by: u64, id: u64) {
    let until = Instant::now() + PATIENCE;
    loop {
        match cluster.node(by).raft.promote(id).await {
            Ok(()) => return,
            Err(error) if Instant::now() < until => {
                tracing::debug!(%error, "not promoted yet");
                sleep(Duration::from_millis(20)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_joins_votes_and_leaves() {
    let mut cluster = Cluster::start(3).await;
    for i in 0..10 {
        cluster.node(1).write(&format!("node-{i}")).await.unwrap();
    }
    let leader = cluster.leader().await;
    let asked = cluster.others(leader)[0];
    cluster.run(4).await.unwrap();
    assert!(!cluster.node(4).raft.cluster_state().initialized);

    // The follower forwards the request to add a learner to the leader.
    cluster.node(asked).raft.add_learner(4, member(4)).await.unwrap();
    cluster.settle().await;
    assert_eq!(cluster.node(4).raft.status().role, Role::Learner);
    promoted(&cluster, asked, 4).await;
    cluster.settle().await;
    let state = cluster.node(leader).raft.cluster_state();
    assert_eq!(state.members.iter().filter(|member| member.voter).count(), 4);
    assert!(state.members.iter().all(|member| member.last_contact.is_some() && member.matched.is_some()), "{state:?}");
    assert_eq!(cluster.node(4).write("by-4").await.unwrap(), cluster.node(4).raft.status().applied_index);

    cluster.run(5).await.unwrap();
    cluster.node(4).raft.add_learner(5, member(5)).await.unwrap();
    cluster.node(4).raft.remove(asked).await.unwrap();
    cluster.node(4).raft.remove(5).await.unwrap();
    let left = cluster.node(leader).raft.cluster_state();
    assert!(left.members.iter().all(|member| member.id != asked && member.id != 5), "{left:?}");
    let back = cluster.node(leader).raft.add_learner(asked, member(asked)).await.unwrap_err();
    assert!(matches!(&back, LeaderError::Refused(why) if why.contains("under a new id")), "{back}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_id_stays_refused_after_all_servers_have_restarted() {
    let mut cluster = Cluster::start(4).await;
    let leader = cluster.leader().await;
    let gone = cluster.others(leader)[0];
    cluster.node(leader).raft.remove(gone).await.unwrap();
    cluster.kill(gone);
    cluster.settle().await;
    // In the first round only the log holds the removed server's id, in the second round the raft snapshot does.
    for snapshots in [false, true] {
        let left: Vec<u64> = cluster.nodes.keys().copied().collect();
        for id in left {
            if snapshots {
                cluster.node(id).raft.trigger_snapshot().await.unwrap();
            }
            cluster.kill(id);
            cluster.run(id).await.unwrap();
        }
        let leader = cluster.leader().await;
        let asked = cluster.others(leader)[0];
        let back = cluster.node(asked).raft.add_learner(gone, member(gone)).await.unwrap_err();
        assert!(matches!(&back, LeaderError::Refused(why) if why.contains("under a new id")), "{back}");
        assert_eq!(cluster.node(leader).raft.cluster_state().members.len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_wait_for_each_other() {
    let mut cluster = Cluster::start(3).await;
    for id in [4, 5, 6] {
        cluster.run(id).await.unwrap();
    }
    let node = cluster.node(1);
    let added = [4, 5, 6].map(|id| node.raft.add_learner(id, member(id)));
    for outcome in futures::future::join_all(added).await {
        outcome.unwrap();
    }
    assert_eq!(cluster.node(cluster.leader().await).raft.cluster_state().members.len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_can_be_removed_and_does_not_come_back() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let others = cluster.others(leader);
    cluster.node(others[0]).raft.remove(leader).await.unwrap();
    let new = cluster.leader_of(&others).await;
    let term = cluster.node(new).raft.status().term;
    // The removed server is still running, and must not disturb the others.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.leader_of(&others).await, new);
    assert_eq!(cluster.node(new).raft.status().term, term);
    cluster.kill(leader);
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leadership_transfer_is_faster_than_an_election() {
    let cluster = Cluster::with(3, patient()).await;
    for _ in 0..5 {
        let leader = cluster.leader().await;
        let to = cluster.others(leader)[1];
        let since = Instant::now();
        cluster.node(cluster.others(leader)[0]).raft.transfer_leader(Some(to)).await.unwrap();
        assert_eq!(cluster.leader().await, to);
        cluster.node(leader).write("handed over").await.unwrap();
        assert!(since.elapsed() < patient().election_timeout, "{:?}", since.elapsed());
    }
    let leader = cluster.leader().await;
    cluster.node(leader).raft.transfer_leader(None).await.unwrap();
    assert_ne!(cluster.leader().await, leader);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_changes_are_refused() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let raft = &cluster.node(leader).raft;
    let refused = |outcome: Result<(), LeaderError>| match outcome {
        Err(LeaderError::Refused(why)) => why,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(raft.promote(9).await), "server 9 is not in the cluster");
    assert!(refused(raft.add_learner(9, member(1)).await).contains("at 10.0.0.1:8300 has the same address"));
    assert_eq!(refused(raft.transfer_leader(Some(9)).await), "server 9 is not a voter");
    raft.add_learner(9, member(9)).await.unwrap();
    assert_eq!(refused(raft.promote(9).await), "server server-9 has not received any log entries yet");
    raft.remove(9).await.unwrap();
}

/// A handler that answers the call `who` and refuses all others.
fn who(id: u64) -> impl Fn(String, Bytes) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync + 'static {
    move |name, body| {
        Box::pin(async move {
            if name == "who" { Ok(format!("{id} for {}", body.len()).into()) } else { Err(format!("no {name} here")) }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_server_can_call_the_leader() {
    let cluster = Cluster::start(3).await;
    for (id, node) in &cluster.nodes {
        node.raft.on_leader_call(who(*id));
    }
    let leader = cluster.leader().await;
    for node in cluster.nodes.values() {
        let answer = node.raft.ask_leader("who", vec![0; 3].into()).await.unwrap();
        assert_eq!(answer, format!("{leader} for 3"));
        let refused = node.raft.ask_leader("what", Bytes::new()).await.unwrap_err();
        assert_eq!(refused, LeaderError::Refused("no what here".to_owned()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_server_can_call_every_member() {
    let mut cluster = Cluster::start(3).await;
    cluster.run(4).await.unwrap();
    cluster.node(1).raft.add_learner(4, member(4)).await.unwrap();
    cluster.settle().await;
    let early = cluster.node(1).raft.ask(4, "who", Bytes::new(), PATIENCE).await.unwrap_err();
    assert!(matches!(&early, TransportError::Refused(why) if why.contains("still starting")), "{early}");
    for (id, node) in &cluster.nodes {
        node.raft.on_call(who(*id));
    }
    for node in cluster.nodes.values() {
        for id in cluster.nodes.keys() {
            let answer = node.raft.ask(*id, "who", vec![0; 3].into(), PATIENCE).await.unwrap();
            assert_eq!(answer, format!("{id} for 3"));
            let refused = node.raft.ask(*id, "what", Bytes::new(), PATIENCE).await.unwrap_err();
            assert_eq!(refused, TransportError::Refused("no what here".to_owned()));
        }
    }
    cluster.net.cut(&[1], &[2]);
    let late = cluster.node(1).raft.ask(2, "who", Bytes::new(), Duration::from_millis(100)).await.unwrap_err();
    assert!(matches!(late, TransportError::Unknown(_)), "{late}");
    let unknown = cluster.node(1).raft.ask(9, "who", Bytes::new(), PATIENCE).await.unwrap_err();
    assert_eq!(unknown, TransportError::Unreachable("server 9 is not in the cluster".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn contact_tells_whether_a_working_leader_is_known() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.settle().await;
    let contact = cluster.node(leader).raft.contact();
    assert_eq!((contact.leader, contact.known_leader, contact.last_contact), (Some(leader), true, Duration::ZERO));
    let follower = cluster.others(leader)[0];
    let contact = cluster.node(follower).raft.contact();
    assert!(contact.known_leader && contact.last_contact < Duration::from_millis(250), "{contact:?}");
    cluster.net.cut(&[follower], &cluster.others(follower));
    cluster.net.cut(&[leader], &cluster.others(leader));
    sleep(Duration::from_secs(1)).await;
    for id in [leader, follower] {
        let contact = cluster.node(id).raft.contact();
        assert!(!contact.known_leader && contact.last_contact >= Duration::from_millis(900), "{id}: {contact:?}");
    }
}

#[tokio::test]
async fn the_leader_finishes_a_change_that_was_left_in_joint_consensus() {
    let cluster = Cluster::with(3, patient()).await;
    let leader = cluster.leader().await;
    // A change of a single voter needs no joint consensus.
    let demoted = cluster.others(leader);
    let node = cluster.node(leader);
    let before = node.write("before").await.unwrap();

    // Dropping the call after its first step leaves two sets of voters, as the crash of a leader does. The
    // runtime has one thread, so a single poll cannot reach the second step.
    let change = ChangeMembers::RemoveVoters(demoted.iter().copied().collect());
    assert!(node.raft.core.raft.change_membership(change, true).now_or_never().is_none());

    let until = Instant::now() + PATIENCE;
    loop {
        let state = node.raft.cluster_state();
        let learners = state.members.iter().filter(|member| !member.voter).map(|member| member.id);
        if !state.changing && Vec::from_iter(learners) == demoted {
            break;
        }
        assert!(Instant::now() < until, "{state:?}");
        sleep(Duration::from_millis(20)).await;
    }

    assert!(node.raft.cluster_state().config_index >= before + 2, "expected a joint and a final configuration");
    node.write("after").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_stays_and_a_read_replica_gets_no_vote() {
    let mut cluster = Cluster::start(1).await;
    cluster.run(2).await.unwrap();
    let leader = cluster.node(1);
    let mut replica = member(2);
    replica.read_replica = true;
    leader.raft.add_learner(2, replica).await.unwrap();
    cluster.settle().await;

    for (outcome, reason) in [
        (leader.raft.promote(2).await, "is a read replica"),
        (leader.raft.promote(3).await, "is not in the cluster"),
        (leader.raft.remove(1).await, "is the only voter"),
    ] {
        assert!(matches!(&outcome, Err(LeaderError::Refused(why)) if why.contains(reason)), "{outcome:?}");
    }

    // A change that is already in effect succeeds, so callers can retry.
    leader.raft.promote(1).await.unwrap();
    leader.raft.remove(3).await.unwrap();
    let members = leader.raft.cluster_state().members;
    assert_eq!(Vec::from_iter(members.iter().map(|member| (member.id, member.voter))), [(1, true), (2, false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_refused_while_another_one_does_not_finish() {
    let cluster = Cluster::start(1).await;
    let leader = cluster.node(1);

    let other_change = leader.raft.core.membership_lock.lock().await;
    let refusal = leader.raft.add_learner(2, member(2)).await.unwrap_err();
    assert!(matches!(&refusal, LeaderError::Refused(why) if why.contains("change is in progress")), "{refusal}");

    drop(other_change);
    leader.raft.add_learner(2, member(2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_sends_heartbeats_only_while_the_cluster_has_another_member() {
    let mut cluster = Cluster::start(1).await;
    cluster.run(2).await.unwrap();
    let leader = cluster.node(1);
    let heartbeats_become = async |expected| {
        let until = Instant::now() + PATIENCE;
        while leader.raft.core.raft.runtime_config().is_heartbeat_enabled() != expected {
            assert!(Instant::now() < until, "expected heartbeats: {expected}");
            sleep(Duration::from_millis(10)).await;
        }
    };
    heartbeats_become(false).await;

    leader.raft.add_learner(2, member(2)).await.unwrap();
    heartbeats_become(true).await;

    leader.raft.remove(2).await.unwrap();
    heartbeats_become(false).await;
    leader.write("alone-again").await.unwrap();
    leader.raft.read_index().await.unwrap();
    assert!(leader.raft.contact().known_leader);
}
