//! Simulated clusters in memory: messages are lost or delayed, and servers crash and restart with their saved identity.
#![allow(clippy::unwrap_used)]

mod net;

use std::collections::BTreeSet;
use std::time::Duration;

use net::Net;

use super::hello::{Hello, Kind, Leadership, Verdict};
use super::identity::Recovery;
use super::machine::{Action, RaftMember, RaftView};

#[test]
fn three_new_servers_bootstrap_one_cluster() {
    let mut net = Net::new(7, 3, 3);
    net.run(Duration::from_secs(10));
    assert_eq!(net.clusters().len(), 1);
    assert!(net.servers.iter().all(|server| server.view.initialized));
}

#[test]
fn two_of_three_servers_wait_for_the_third() {
    let mut net = Net::new(7, 3, 3);
    net.servers[1].up = false;
    net.run(Duration::from_secs(20));
    assert_eq!(net.clusters().len(), 0);
    net.servers[1].up = true;
    net.run(Duration::from_secs(10));
    assert_eq!(net.clusters().len(), 1);
}

#[test]
fn a_single_server_bootstraps_at_once() {
    let mut net = Net::new(7, 1, 1);
    net.run(Duration::from_millis(300));
    assert_eq!(net.clusters().len(), 1);
}

#[test]
fn a_leader_is_the_only_server_until_it_knows_of_another() {
    let mut net = Net::new(7, 1, 1);
    net.run(Duration::from_secs(1));
    assert!(!net.servers[0].machine.is_only_server(), "it does not lead yet");

    net.servers[0].view.leads = true;
    net.run(Duration::from_secs(1));
    assert!(net.servers[0].machine.is_only_server());

    net.add(0);
    net.run(Duration::from_secs(10));
    assert!(!net.servers[0].machine.is_only_server());
}

#[test]
fn a_founder_that_crashes_between_pledges_completes_the_bootstrap() {
    for steps in 1..30 {
        let mut net = Net::new(steps, 3, 3);
        net.run(Duration::from_millis(100 * steps));
        let founder = net.lowest();
        net.crash(founder);
        net.run(Duration::from_secs(3));
        net.servers[founder].up = true;
        net.run(Duration::from_secs(30));
        assert_eq!(net.clusters().len(), 1, "crash after {steps} steps");
        assert!(net.servers.iter().all(|server| server.view.initialized), "crash after {steps} steps");
    }
}

/// Random partitions, losses and crashes never lead to two clusters. Once they stop, there is exactly one.
#[test]
fn n_servers_never_form_two_clusters() {
    for seed in 0..100 {
        let (servers, expect) = if seed % 3 == 0 { (5, 5) } else { (3, 3) };
        let mut net = Net::new(seed, servers, expect);
        net.faults = true;
        net.run(Duration::from_secs(30));
        assert!(net.clusters().len() <= 1, "seed {seed}: {:?}", net.clusters());
        net.heal();
        net.run(Duration::from_secs(40));
        assert_eq!(net.clusters().len(), 1, "seed {seed}");
        assert!(net.servers.iter().all(|server| server.view.initialized), "seed {seed}");
    }
}

#[test]
fn more_servers_than_expected_form_one_cluster() {
    for seed in 0..20 {
        let mut net = Net::new(seed, 5, 3);
        net.run(Duration::from_secs(40));
        assert_eq!(net.clusters().len(), 1, "seed {seed}");
        assert!(net.servers.iter().all(|server| server.machine.identity.cluster.is_some()), "seed {seed}");
    }
}

#[test]
fn a_different_bootstrap_expect_on_one_server_prevents_the_bootstrap() {
    let mut net = Net::new(1, 3, 3);
    net.servers[2].local.expect = 2;
    net.crash(2);
    net.servers[2].up = true;
    net.run(Duration::from_secs(10));
    assert_eq!(net.clusters(), BTreeSet::new());
}

#[test]
fn an_older_copy_of_a_data_directory_is_refused() {
    let mut net = Net::new(3, 3, 3);
    net.run(Duration::from_secs(10));
    let image = net.servers[2].saved.clone();
    net.crash(2);
    net.servers[2].up = true;
    net.run(Duration::from_secs(5));
    assert!(net.servers[2].machine.is_open());
    net.servers[2].saved = image;
    net.crash(2);
    net.servers[2].up = true;
    net.run(Duration::from_secs(3));
    let refused = net.servers[2].saved.refused.clone().unwrap();
    assert!(refused.contains("--rejoin-as-new"), "{refused}");
}

#[test]
fn a_disk_image_of_a_running_server_is_refused_after_a_minute() {
    let mut net = Net::new(3, 3, 3);
    net.run(Duration::from_secs(10));
    let image = net.servers[2].saved.clone();
    net.run(Duration::from_secs(130));
    net.servers[2].saved = image;
    net.crash(2);
    net.servers[2].up = true;
    net.run(Duration::from_secs(3));
    assert!(net.servers[2].saved.refused.is_some());
}

#[test]
fn a_log_that_is_shorter_than_the_leader_knows_is_refused() {
    let mut net = Net::new(3, 3, 3);
    net.run(Duration::from_secs(10));
    let id = net.servers[1].saved.raft_id;
    net.crash(1);
    net.servers[0].view.leads = true;
    for server in 0..3 {
        let member = RaftMember { matched: Some(90), ..net.servers[0].view.members[&id].clone() };
        net.servers[server].view.members.insert(id, member);
    }
    net.servers[1].view.last_log = 89;
    net.servers[1].view.members.get_mut(&id).unwrap().matched = None;
    net.servers[1].up = true;
    net.run(Duration::from_secs(3));
    let server = &net.servers[1];
    assert!(!server.machine.is_open() && server.stopped.is_some());
    assert!(server.saved.refused.clone().unwrap().contains("log entry 90"));
}

#[test]
fn a_copied_directory_and_a_used_name_are_refused_while_the_other_server_lives() {
    for (same_identity, text) in [(true, "must not be copied"), (false, "another --node")] {
        let mut net = Net::new(5, 3, 3);
        net.run(Duration::from_secs(10));
        let rival = net.add(3);
        if same_identity {
            net.servers[rival].saved = net.servers[0].saved.clone();
            net.servers[rival].view = net.servers[0].view.clone();
        }
        net.servers[rival].local.server.name = net.servers[0].local.server.name.to_uppercase();
        net.crash(rival);
        net.servers[rival].up = true;
        net.run(Duration::from_secs(4));
        let stopped = net.servers[rival].stopped.clone().unwrap();
        assert!(stopped.contains(text), "{stopped}");
    }
}

#[test]
fn a_server_with_a_new_address_is_accepted() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    net.crash(1);
    net.servers[1].local.server.address = "moved:1".to_owned();
    net.servers[1].up = true;
    net.run(Duration::from_secs(5));
    assert!(net.servers[1].machine.is_open());
    assert_eq!(net.servers[1].stopped, None);
}

#[test]
fn a_new_server_at_the_address_of_a_dead_one_joins_only_on_request() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    net.servers[2].up = false;
    let gone = net.servers[2].local.server.address.clone();
    let fresh = net.add(0);
    net.servers[2].local.server.address = "nowhere:1".to_owned();
    net.servers[fresh].local.server.address = gone.clone();
    net.servers[fresh].local.retry_join.clear();
    net.crash(fresh);
    net.servers[fresh].up = true;
    net.run(Duration::from_secs(30));
    let now = net.now();
    assert!(net.servers[fresh].machine.present(now.monotonic).count() > 0, "the members contact its address");
    assert_eq!((net.servers[fresh].saved.cluster.clone(), net.servers[fresh].stopped.clone()), (None, None));
    let said = net.servers[fresh].machine.poll(now);
    assert!(matches!(&said[..], [Action::Warn(text)] if text.contains("`weft join`")), "{said:?}");

    net.invite(0, &gone);
    net.run(Duration::from_secs(5));
    assert_eq!(net.servers[fresh].saved.cluster, net.servers[0].saved.cluster);
}

#[test]
fn an_address_from_an_operator_is_kept_when_it_answers() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    for (datacenter, kept) in [("dc2", false), ("dc1", true)] {
        let mut answer = net.answer(1);
        answer.hello.datacenter = datacenter.to_owned();
        net.servers[0].machine.receive_invited("elsewhere:1", &answer, now);
        assert_eq!(net.servers[0].machine.targets().contains("elsewhere:1"), kept, "{datacenter}");
    }
}

#[test]
fn a_wrong_clock_another_datacenter_and_another_cluster_are_refused() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    let mut hello = net.stranger("n9").hello(now);
    hello.time.0 += 31_000_000_000;
    let verdict = net.ask(0, &hello);
    assert!(matches!(verdict, Verdict::Refused(refused) if refused.why.contains("31 s ahead")));
    hello.time = now.wall;
    hello.datacenter = "dc2".to_owned();
    assert!(matches!(net.ask(0, &hello), Verdict::Refused(refused) if refused.why.contains("\"dc2\"")));
    hello.datacenter = "dc1".to_owned();
    hello.cluster = Some("another".to_owned());
    assert!(matches!(net.ask(0, &hello), Verdict::Refused(refused) if refused.why.contains("cluster another")));
    hello.cluster = None;
    assert_eq!(net.ask(0, &hello), Verdict::Fine);
}

#[test]
fn the_leader_refuses_a_removed_server() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    let mut hello = net.stranger("n9").hello(now);
    hello.cluster = net.servers[0].saved.cluster.clone();
    hello.initialized = true;
    net.servers[0].view.leads = true;
    let view = net.servers[0].view.clone();
    net.servers[0].machine.receive_view(view);
    assert!(matches!(net.ask(0, &hello), Verdict::Refused(refused) if refused.kind == Kind::Removed));
}

#[test]
fn every_server_refuses_a_retired_raft_id() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    let hello = net.stranger("n9").hello(now);
    assert!(!hello.initialized, "the server has lost its log, but not its Raft ID");
    assert_eq!(net.ask(1, &hello), Verdict::Fine);
    let mut view = net.servers[1].view.clone();
    view.retired.insert(hello.raft_id);
    net.servers[1].machine.receive_view(view);
    assert!(matches!(net.ask(1, &hello), Verdict::Refused(refused) if refused.kind == Kind::Removed));
}

#[test]
fn a_server_without_support_for_the_feature_level_is_refused() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    let hello = net.stranger("n9").hello(now);
    assert_eq!((hello.level, net.ask(1, &hello)), (0, Verdict::Fine));
    let mut view = net.servers[1].view.clone();
    view.level = 1;
    net.servers[1].machine.receive_view(view);
    let Verdict::Refused(refused) = net.ask(1, &hello) else { panic!("an old server is accepted") };
    assert!(refused.kind == Kind::Mendable && refused.why.contains("feature level 0"), "{}", refused.why);
    let newer = Hello { level: 2, ..hello };
    assert_eq!(net.ask(1, &newer), Verdict::Fine);
}

#[test]
fn servers_with_different_bootstrap_expect_warn_and_form_no_cluster() {
    let mut net = Net::new(5, 2, 2);
    net.servers[1].local.expect = 3;
    net.crash(1);
    net.servers[1].up = true;
    net.run(Duration::from_secs(10));
    assert!(net.clusters().is_empty());
    let now = net.now();
    let said = net.servers[0].machine.poll(now);
    assert!(
        said.iter()
            .any(|action| matches!(action, Action::Warn(text) if text.contains("expects 3 servers, this one 2")))
    );
}

#[test]
fn the_raft_configuration_is_updated_for_a_server_that_was_known_before_it() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let id = net.servers[1].saved.raft_id;
    let known = net.servers[0].view.clone();
    let elsewhere = "moved:1".to_owned();
    net.servers[1].local.server.address = elsewhere.clone();
    net.crash(0);
    net.crash(1);
    net.servers[0].up = true;
    net.servers[1].up = true;
    net.servers[0].view = RaftView::default();
    net.run(Duration::from_secs(5));
    net.servers[0].machine.receive_view(RaftView { leads: true, ..known });
    let now = net.now();
    let actions = net.servers[0].machine.poll(now);
    let follows = |action: &Action| matches!(action, Action::UpdateServer { id: of, server } if *of == id && server.address == elsewhere);
    assert!(actions.iter().any(follows), "{actions:?}");
}

#[test]
fn a_leaving_server_accepts_its_removal() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let id = net.servers[2].saved.raft_id;
    net.servers[2].machine.departing = true;
    for server in &mut net.servers[..2] {
        server.view.retired.insert(id);
        server.view.members.remove(&id);
    }
    net.run(Duration::from_secs(5));
    assert_eq!(net.servers[2].stopped, None);
    assert!(net.servers[2].saved.left && net.servers[2].saved.refused.is_none());
}

#[test]
fn calls_keep_their_wire_format() {
    super::JOIN.assert_wire_format();
}

#[test]
fn the_address_of_a_former_server_is_not_contacted_for_ever() {
    let mut net = Net::new(7, 3, 3);
    net.run(Duration::from_secs(10));
    let members = net.servers[0].machine.targets();
    let mut now = net.now();

    let mut answer = net.answer(1);
    let former = net.stranger("n8").hello(now);
    answer.verdict = Verdict::Fine;
    answer.known.insert(former.raft_id, former.server);
    let machine = &mut net.servers[0].machine;
    machine.receive_answer(&answer.hello.server.address, &answer, now);

    now.monotonic += Duration::from_secs(71 * 3600);
    machine.poll(now);
    assert!(machine.targets().contains("x:1"));

    now.monotonic += Duration::from_secs(2 * 3600);
    machine.poll(now);
    assert_eq!(machine.targets(), members);
}

#[test]
fn a_recovery_waits_for_a_survivor_that_does_not_report_its_term() {
    let mut net = Net::new(7, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    for other in [1, 2] {
        let hello = net.servers[other].machine.hello(now);
        net.ask(0, &Hello { log_end: None, last_log: 1000, leadership: Leadership::None, ..hello });
    }

    let candidate = &mut net.servers[0].machine;
    let peers = [candidate.hello(now).raft_entry()].into();
    candidate.identity.recovery = Some(Recovery { peers, ..Recovery::default() });
    let actions = candidate.poll(now);

    assert!(actions.iter().any(|action| matches!(action, Action::Warn(why) if why.contains("upgrade that server"))));
    assert!(candidate.identity.candidacy().is_some() && candidate.identity.transition.is_none());
}

#[test]
fn another_protocol_version_and_a_node_id_in_use_are_refused() {
    let mut net = Net::new(5, 3, 3);
    net.run(Duration::from_secs(10));
    let now = net.now();
    let hello = net.stranger("n9").hello(now);

    for protocol in [hello.protocol - 1, hello.protocol + 1] {
        let verdict = net.ask(0, &Hello { protocol, ..hello.clone() });
        let Verdict::Refused(refused) = verdict else { panic!("{verdict:?}") };
        assert_eq!(refused.kind, Kind::Foreign);
        assert!(refused.why.contains(&format!("speaks server protocol version {protocol},")), "{refused:?}");
    }

    let mut twin = hello.clone();
    twin.server.server_id = net.answer(0).hello.server.server_id;
    assert!(matches!(net.ask(0, &twin), Verdict::Refused(refused) if refused.why.contains("the same node ID")));
    assert_eq!(net.ask(0, &hello), Verdict::Fine);
}
