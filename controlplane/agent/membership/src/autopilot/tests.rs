#![allow(clippy::unwrap_used)]

use weft_model::catalog::{Node, Service};
use weft_model::health::{Check, CheckStatus};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{Envelope, RequestId, Timestamp};
use weft_raft::{Member, Server};
use weft_state::apply;

use super::*;
use crate::node::SERVER_SERVICE;

const SECOND: Duration = Duration::from_secs(1);

fn member(id: u64, voter: bool) -> Member {
    let server = Server { name: format!("n{id}"), server_id: format!("id{id}"), ..Server::default() };
    Member {
        id,
        server,
        recorded_address: String::new(),
        voter,
        leader: id == 1,
        disk: weft_raft::DiskState::Ok,
        last_contact: Some(Duration::ZERO),
        matched: Some(100),
    }
}

fn snapshot(members: Vec<Member>) -> ClusterSnapshot {
    ClusterSnapshot { now: SECOND, last_log: 100, members, ..ClusterSnapshot::default() }
}

/// Runs autopilot's plan for each simulated second and applies its steps. Returns each step with its second.
fn observe(
    seconds: u32,
    snapshot: &mut ClusterSnapshot,
    history: &mut HealthHistory,
    settings: &AutopilotConfig,
    expect: u32,
) -> Vec<(u32, Step)> {
    let mut steps = Vec::new();
    for second in 0..seconds {
        history.receive(snapshot, settings);
        if let Some(step) = plan::next(history, snapshot, settings, expect) {
            steps.push((second, step));
            match step {
                Step::Promote(id) => snapshot.members.iter_mut().find(|member| member.id == id).unwrap().voter = true,
                Step::Remove(id) => snapshot.members.retain(|member| member.id != id),
            }
        }
        snapshot.now += SECOND;
        for member in &mut snapshot.members {
            // A server that has stopped answering stays silent: the time since its last contact grows.
            if let Some(contact) = member.last_contact.as_mut().filter(|contact| !contact.is_zero()) {
                *contact += SECOND;
            }
        }
    }
    steps
}

fn stop_answering(snapshot: &mut ClusterSnapshot, id: u64) {
    snapshot.members.iter_mut().find(|member| member.id == id).unwrap().last_contact = Some(SECOND);
}

#[test]
fn a_learner_is_promoted_once_it_is_stable() {
    let mut snapshot = snapshot(vec![member(1, true), member(2, true), member(3, true), member(4, false)]);
    let mut history = HealthHistory::new(Duration::ZERO);
    let steps = observe(30, &mut snapshot, &mut history, &AutopilotConfig::default(), 3);
    assert_eq!(steps, [(10, Step::Promote(4))]);
}

#[test]
fn learners_of_a_forming_cluster_are_promoted_at_once() {
    let mut snapshot = snapshot(vec![member(1, true), member(2, false), member(3, false)]);
    let mut history = HealthHistory::new(Duration::ZERO);
    let steps = observe(3, &mut snapshot, &mut history, &AutopilotConfig::default(), 3);
    assert_eq!(steps, [(0, Step::Promote(2)), (1, Step::Promote(3))]);
}

#[test]
fn a_learner_that_trails_the_log_is_not_promoted() {
    let mut snapshot = snapshot(vec![member(1, true), member(2, false)]);
    snapshot.last_log = 1000;
    snapshot.members[0].matched = Some(1000);
    let mut history = HealthHistory::new(Duration::ZERO);
    assert_eq!(observe(60, &mut snapshot, &mut history, &AutopilotConfig::default(), 3), []);
}

#[test]
fn a_dead_server_stays_until_it_is_replaced() {
    let mut snapshot = snapshot(vec![member(1, true), member(2, true), member(3, true)]);
    let mut history = HealthHistory::new(Duration::ZERO);
    observe(2, &mut snapshot, &mut history, &AutopilotConfig::default(), 3);
    stop_answering(&mut snapshot, 2);
    assert_eq!(observe(600, &mut snapshot, &mut history, &AutopilotConfig::default(), 3), []);
    assert!(!history.is_alive(2) && history.is_alive(3));
    snapshot.members.push(member(4, false));
    let steps = observe(60, &mut snapshot, &mut history, &AutopilotConfig::default(), 3);
    assert_eq!(steps.iter().map(|(_, step)| *step).collect::<Vec<_>>(), [Step::Promote(4), Step::Remove(2)]);
}

#[test]
fn min_quorum_and_cleanup_dead_servers_prevent_removals() {
    for settings in [
        AutopilotConfig { min_quorum: 5, ..AutopilotConfig::default() },
        AutopilotConfig { cleanup_dead_servers: false, ..AutopilotConfig::default() },
    ] {
        let mut snapshot = snapshot(vec![member(1, true), member(2, true), member(3, true), member(4, true)]);
        let mut history = HealthHistory::new(Duration::ZERO);
        stop_answering(&mut snapshot, 2);
        observe(60, &mut snapshot, &mut history, &settings, 3);
        snapshot.members.push(member(5, true));
        assert_eq!(observe(60, &mut snapshot, &mut history, &settings, 3), []);
    }
}

#[test]
fn health_reports_the_failure_tolerance() {
    let mut snapshot = snapshot(vec![member(1, true), member(2, true), member(3, true)]);
    let mut history = HealthHistory::new(Duration::ZERO);
    history.receive(&snapshot, &AutopilotConfig::default());
    let health = history.health(&snapshot, |_| "1".to_owned());
    assert_eq!((health.healthy, health.failure_tolerance), (true, 1));
    stop_answering(&mut snapshot, 2);
    observe(10, &mut snapshot, &mut history, &AutopilotConfig::default(), 3);
    let health = history.health(&snapshot, |_| "1".to_owned());
    assert_eq!((health.healthy, health.failure_tolerance), (false, 0));
    assert_eq!(health.servers[1].status, weft_host::MemberStatus::Failed);
}

/// A catalog with the server `n2`, whose `serfHealth` check has this output.
fn catalog(output: &str) -> State {
    let node = Node { id: "id2".into(), name: "n2".into(), address: "10.0.0.2".into(), ..Node::default() };
    let check = Check { status: CheckStatus::Passing, output: output.into(), ..crate::node::alive(&node) };
    let service = Service { id: SERVER_SERVICE.into(), name: SERVER_SERVICE.into(), ..Service::default() };
    let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
    let registration = Registration { node, services, checks: vec![check], ..Registration::default() };
    let command = Command::Register(Box::new(registration));
    let envelope = Envelope::new(RequestId { origin: 1, sequence: 1 }, 1, Timestamp(1), command);
    apply(&State::default(), 1, &envelope).state
}

#[test]
fn a_restarting_server_has_a_minute_to_come_back() {
    for (output, patience) in [(crate::node::RESTARTING, 60), (crate::node::ALIVE, 4)] {
        let state = catalog(output);
        let mut snapshot = snapshot(vec![member(1, true), member(2, true), member(3, true)]);
        let mut history = HealthHistory::new(Duration::ZERO);
        let settings = AutopilotConfig::default();
        observe(2, &mut snapshot, &mut history, &settings, 3);
        stop_answering(&mut snapshot, 2);
        let mut said = |seconds| {
            observe(seconds, &mut snapshot, &mut history, &settings, 3);
            serf_health::commands(&StateView::new(&state), &history, &snapshot)
        };
        assert!(said(patience).is_empty(), "{output}");
        assert!(matches!(&said(8)[..], [Command::UpdateCheck { status: CheckStatus::Critical, .. }]), "{output}");
    }
}

#[test]
fn a_catalog_server_outside_the_raft_configuration_is_deregistered() {
    let state = catalog(crate::node::RESTARTING);
    let view = StateView::new(&state);
    let member_by_name = Server { name: "n2".into(), ..Server::default() };
    let other = member(3, true).server;
    for (second, left) in [(member(2, true).server, 0), (member_by_name, 0), (other, 1)] {
        let members = [member(1, true), Member { server: second, ..member(2, true) }];
        assert_eq!(unknown_servers::nodes(&view, &members).len(), left);
    }

    let settings = AutopilotConfig::default();
    let members = vec![member(1, true)];
    let mut snapshot =
        ClusterSnapshot { unknown_servers: unknown_servers::nodes(&view, &members), ..snapshot(members) };
    let mut history = HealthHistory::new(Duration::ZERO);
    let mut said = |seconds, settings: &AutopilotConfig| {
        observe(seconds, &mut snapshot, &mut history, settings, 1);
        unknown_servers::commands(&view, &history, settings, snapshot.now)
    };
    assert_eq!(said(4, &settings), []);
    assert!(matches!(&said(2, &settings)[..], [Command::UpdateCheck { status: CheckStatus::Critical, .. }]));
    let kept = AutopilotConfig { cleanup_dead_servers: false, ..settings.clone() };
    assert!(matches!(&said(600, &kept)[..], [Command::UpdateCheck { .. }]), "without cleanup the node stays");
    assert!(matches!(&said(1, &settings)[..], [Command::Deregister { target: Target::Node, .. }]));
}
