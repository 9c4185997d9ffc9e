//! Tests of single commands: their effects on the state, and the reasons for which they are refused.

use weft_model::ca::{CaRoot, CaState};
use weft_model::catalog::{Node, Service, ServicePort};
use weft_model::command::{IntentionForm, IntentionKey, IntentionWrite, Target};
use weft_model::config_entry::{ConfigEntry, Kind, ServiceDefaults};
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::intention::Action;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{ApplyError, Command, Reply, ServiceId};
use weft_state::{State, StateView};

use crate::support::{check_of, register, replay, run, with_ca};

/// Applies a command that the state must accept.
fn accepted(state: &State, command: Command) -> (State, Reply) {
    let applied = run(state, state.index() + 1, command);
    (applied.state, applied.reply.unwrap())
}

/// Applies a command that the state must refuse.
fn refused(state: &State, command: Command) -> ApplyError {
    run(state, state.index() + 1, command).reply.unwrap_err()
}

fn sidecar(id: &str, of: &str) -> ServiceRegistration {
    let service = Service { id: id.into(), name: id.into(), sidecar_of: Some(of.into()), ..Service::default() };
    ServiceRegistration { service, port_range: Some((21000, 21001)), ..ServiceRegistration::default() }
}

fn node(id: &str, name: &str) -> Node {
    Node { id: id.into(), name: name.into(), address: "10.0.0.1".into(), ..Node::default() }
}

fn on_n1(services: Vec<ServiceRegistration>, checks: Vec<Check>) -> Command {
    Command::Register(Box::new(Registration { node: node("", "n1"), services, checks, ..Registration::default() }))
}

/// A passing TCP check on the node `n1` that connects to the port of its service instance.
fn check(id: &str, service: &str) -> Check {
    check_of("n1", id, service, CheckStatus::Passing)
}

fn port(state: &State, id: &str) -> u16 {
    StateView::new(state).service(&"n1".into(), &id.into()).unwrap().value.port
}

#[test]
fn sidecars_get_the_first_free_port_of_their_range_and_keep_it() {
    let checks = vec![check("c", "a-proxy")];
    let (state, _) = accepted(&State::default(), on_n1(vec![sidecar("a-proxy", "a")], checks));
    let (state, _) = accepted(&state, on_n1(vec![sidecar("b-proxy", "b")], vec![]));
    let (state, _) = accepted(&state, on_n1(vec![sidecar("a-proxy", "a")], vec![]));
    assert_eq!((port(&state, "a-proxy"), port(&state, "b-proxy")), (21000, 21001));
    let stored = StateView::new(&state).check(&"n1".into(), &"c".into()).unwrap();
    assert_eq!(stored.value.definition.tcp, "127.0.0.1:21000");
    let ApplyError::Refused(text) = refused(&state, on_n1(vec![sidecar("c-proxy", "c")], vec![])) else { panic!() };
    assert!(text.contains("none left in the configured range [21000, 21001]"), "{text}");
}

#[test]
fn sidecars_get_a_free_port_for_each_port_of_their_service_and_keep_it() {
    let named = |name: &str, default| ServicePort { name: name.into(), port: 0, default };
    let with = |names: &[&str]| {
        let mut sidecar = sidecar("a-proxy", "a");
        sidecar.port_range = Some((21000, 21005));
        sidecar.service.ports = names.iter().map(|name| named(name, *name == "http")).collect();
        on_n1(vec![sidecar], vec![])
    };
    let ports = |state: &State| {
        let service = StateView::new(state).service(&"n1".into(), &"a-proxy".into()).unwrap().value;
        service.ports.iter().map(|port| (port.name.clone(), port.port)).collect::<Vec<_>>()
    };
    let (state, _) = accepted(&State::default(), with(&["http", "grpc"]));
    assert_eq!(ports(&state), [("http".into(), 21000), ("grpc".into(), 21001)]);
    let (state, _) = accepted(
        &state,
        on_n1(vec![ServiceRegistration { port_range: Some((21000, 21005)), ..sidecar("b-proxy", "b") }], vec![]),
    );
    assert_eq!(port(&state, "b-proxy"), 21002);
    let (state, _) = accepted(&state, with(&["admin", "grpc", "http"]));
    assert_eq!(ports(&state), [("admin".into(), 21003), ("grpc".into(), 21001), ("http".into(), 21000)]);
}

#[test]
fn deregistering_a_service_removes_its_sidecar_and_their_checks() {
    let checks = vec![check("c", "web-proxy"), check("node", "")];
    let state = replay(&[register("n1", "web", "web"), on_n1(vec![sidecar("web-proxy", "web")], checks)]);
    let target = Target::Service(ServiceId::from("web"));
    let (state, _) = accepted(&state, Command::Deregister { node: "n1".into(), target });
    let view = StateView::new(&state);
    assert_eq!(view.registered_services().count(), 0);
    let left: Vec<_> = view.checks().iter().map(|check| check.value.id.to_string()).collect();
    assert_eq!(left, ["node"]);
}

#[test]
fn checks_of_missing_instances_and_results_of_missing_checks_are_refused() {
    let missing = on_n1(vec![], vec![check("c", "nosuch")]);
    assert!(matches!(refused(&State::default(), missing), ApplyError::Refused(_)));
    let update = Command::UpdateCheck {
        node: "n1".into(),
        check: "c".into(),
        status: CheckStatus::Passing,
        output: String::new(),
    };
    assert!(matches!(refused(&State::default(), update), ApplyError::NotFound(_)));
}

#[test]
fn a_node_id_moves_to_another_name_only_if_its_node_is_not_alive() {
    let renamed = || Command::register_node(node("id-1", "n2"));
    let state = replay(&[Command::register_node(node("id-1", "n1"))]);
    let (moved, _) = accepted(&state, renamed());
    let names: Vec<_> = StateView::new(&moved).nodes().iter().map(|node| node.value.name.to_string()).collect();
    assert_eq!(names, ["n2"]);
    let alive =
        Registration { node: node("id-1", "n1"), checks: vec![check(SERF_HEALTH, "")], ..Registration::default() };
    let (state, _) = accepted(&state, Command::Register(Box::new(alive)));
    let ApplyError::Refused(text) = refused(&state, renamed()) else { panic!() };
    assert!(text.contains("in use by the live node \"n1\""), "{text}");
}

#[test]
fn config_entries_are_written_only_if_the_cas_index_matches() {
    let write = |protocol: &str, cas| {
        let entry = ServiceDefaults { name: "web".into(), protocol: protocol.into(), ..ServiceDefaults::default() };
        Command::ConfigUpsert { entry: Box::new(ConfigEntry::from(entry)), cas }
    };
    let delete = |cas| Command::ConfigDelete { kind: Kind::ServiceDefaults, name: "web".into(), cas };
    let state = replay(&[write("tcp", None)]);
    for (command, swapped) in [
        (write("http", Some(0)), false),
        (write("http", Some(9)), false),
        (write("http", Some(1)), true),
        (delete(Some(9)), false),
        (delete(Some(1)), true),
        (delete(None), true),
    ] {
        assert_eq!(accepted(&state, command.clone()).1, Reply::Swapped(swapped), "{command:?}");
    }
    assert_eq!(accepted(&State::default(), write("tcp", Some(0))).1, Reply::Swapped(true));
}

fn intention(source: &str, form: IntentionForm) -> Command {
    Command::IntentionUpsert(Box::new(IntentionWrite {
        source: source.into(),
        destination: "api".into(),
        action: Some(Action::Deny),
        permissions: vec![],
        description: String::new(),
        form,
    }))
}

#[test]
fn intentions_by_id_refuse_duplicates_and_can_be_moved() {
    let create = |source| intention(source, IntentionForm::LegacyCreate { id: "id-1".into(), meta: [].into() });
    let update = |source| intention(source, IntentionForm::LegacyUpdate { id: "id-1".into(), meta: [].into() });
    assert!(matches!(refused(&State::default(), update("web")), ApplyError::Refused(_)));
    let state = replay(&[create("web"), intention("shop", IntentionForm::Exact)]);
    let ApplyError::Refused(text) = refused(&state, create("shop")) else { panic!() };
    assert!(text.starts_with("duplicate intention found: DENY default/shop => default/api"), "{text}");
    assert!(matches!(refused(&state, update("shop")), ApplyError::Refused(_)));
    let (state, _) = accepted(&state, update("db"));
    let view = StateView::new(&state);
    let sources: Vec<_> = view.intentions().iter().map(|intention| intention.source.to_string()).collect();
    assert_eq!(sources, ["db", "shop"]);
    let (state, _) = accepted(&state, Command::IntentionDelete(IntentionKey::Legacy("id-1".into())));
    assert_eq!(StateView::new(&state).intentions().len(), 1);
}

#[test]
fn the_ca_is_replaced_only_if_unchanged_and_serial_numbers_continue_from_its_roots() {
    let update = |expected_modify_index, trust_domain: &str| {
        let roots = vec![CaRoot { active: true, serial_number: 90, ..CaRoot::default() }];
        let ca = CaState { trust_domain: trust_domain.into(), roots, ..CaState::default() };
        Command::CaUpdate { expected_modify_index, ca: Box::new(ca) }
    };
    let issue = || Command::CaIssue { service: "web".into(), holder: None, until: None };
    assert!(matches!(refused(&State::default(), issue()), ApplyError::Refused(_)));
    let state = with_ca();
    assert_eq!(accepted(&state, issue()).1, Reply::Serial(4));
    assert_eq!(refused(&state, update(9, "t.consul")), ApplyError::Stale);
    assert!(matches!(refused(&state, update(1, "other.consul")), ApplyError::Refused(_)));
    let (state, _) = accepted(&state, update(1, "t.consul"));
    assert_eq!(accepted(&state, issue()).1, Reply::Serial(91));
}
