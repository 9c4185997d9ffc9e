//! What the state accepts from cluster peers, and which of their services the intentions admit.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_mesh::authz::{Terms, authz, evaluate};
use weft_model::acl::SecretHash;
use weft_model::ca::{CaRoot, CaState};
use weft_model::catalog::Meta;
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::datacenter::FederationOp;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::peering::{PeerCluster, PeeringOp};
use weft_model::replication::{Change, Feed, Origin, Replication, Row};
use weft_model::{ApplyError, Command, Envelope, RequestId, Timestamp, feature};
use weft_names::spiffe::service_id;
use weft_state::{State, StateView, apply};

fn run(state: &mut State, command: impl Into<Command>) -> Result<(), ApplyError> {
    let index = state.index() + 1;
    let envelope = Envelope::new(RequestId { origin: 1, sequence: index }, 0, Timestamp(0), command.into());
    let applied = apply(state, index, &envelope);
    *state = applied.state;
    applied.reply.map(drop)
}

fn described(trust_domain: &str) -> Arc<PeerCluster> {
    Arc::new(PeerCluster { trust_domain: trust_domain.to_owned(), ..PeerCluster::default() })
}

/// A cluster of the trust domain `own.consul` with the peers `east` and `west`.
fn peered() -> State {
    let root = CaRoot { active: true, root_cert: "root".into(), ..CaRoot::default() };
    let ca = CaState { trust_domain: "own.consul".into(), roots: vec![root], ..CaState::default() };
    let mut state = State::default();
    run(&mut state, Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) }).unwrap();
    for (number, name) in [(1, "east"), (2, "west")] {
        let (id, secret) = (format!("{number:032}").parse().unwrap(), SecretHash([1; 32]));
        run(&mut state, PeeringOp::Invite { id, name: name.to_owned(), meta: Meta::new(), secret }).unwrap();
        let accept = PeeringOp::Accept { id, secret, stream: secret, cluster: described(&format!("{name}.consul")) };
        run(&mut state, accept.clone()).unwrap();
        assert!(run(&mut state, accept).is_err(), "a token works once");
    }
    state
}

fn upsert(entry: Value) -> Command {
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

#[test]
fn a_peer_cannot_take_another_trust_domain_or_write_after_its_deletion() {
    let mut state = peered();
    let describe = |state: &mut State, trust_domain: &str| {
        let feed = Feed::Instances(Origin::Peer("west".to_owned()));
        let (after, changes) = (state.cursor(&feed).written_at, vec![Change::Set(Row::Peer(described(trust_domain)))]);
        run(state, FederationOp::Replicate(Replication { feed, after, source_index: Some(1), changes }))
    };
    for other in ["own.consul", "east.consul", "new.consul"] {
        assert!(describe(&mut state, other).is_err(), "{other}");
    }
    describe(&mut state, "west.consul").unwrap();
    assert_eq!(StateView::new(&state).peer("west"), Some(described("west.consul")));
    assert_eq!(State::decode(&state.encode()).unwrap(), state);
    run(&mut state, PeeringOp::Delete("west".to_owned())).unwrap();
    assert_eq!(describe(&mut state, "west.consul"), Err(ApplyError::Stale));
}

#[test]
fn an_allow_without_a_peer_does_not_lift_a_denial_for_peers() {
    let mut state = peered();
    let services = json!([{"Name": "api", "Consumers": [{"Peer": "east"}]}]);
    run(&mut state, upsert(json!({"Kind": "exported-services", "Name": "default", "Services": services}))).unwrap();
    for (name, action) in [("*", "deny"), ("api", "allow")] {
        let sources = json!([{"Name": "*", "Action": action}]);
        run(&mut state, upsert(json!({"Kind": "service-intentions", "Name": name, "Sources": sources}))).unwrap();
    }
    let terms = Terms { default: DefaultPolicy::Allow, protocol: Protocol::Tcp, guard_paths: true };
    let compiled = authz(&StateView::new(&state), &"api".into(), terms, "own.consul");
    let decide = |domain| evaluate(&compiled, &service_id("web", "dc1", domain), None);
    assert_eq!([decide("own.consul"), decide("east.consul")], [Action::Allow, Action::Deny]);
}

#[test]
fn each_peer_has_intentions_of_its_own() {
    use DefaultPolicy::{Allow, Deny};
    let source = |name: &str, peer: &str, action: &str| json!({"Name": name, "Peer": peer, "Action": action});
    // The sources of `api`, the default policy, and the meshes whose `web` is allowed.
    let cases = [
        (vec![source("web", "", "allow")], Deny, "own"),
        (vec![source("*", "", "allow")], Deny, "own"),
        (vec![source("web", "west", "allow")], Deny, "west"),
        (vec![source("*", "west", "allow"), source("web", "", "deny")], Deny, "west"),
        (vec![source("*", "west", "allow"), source("web", "west", "deny")], Deny, ""),
        (vec![source("web", "", "deny")], Allow, "east west"),
        (vec![source("*", "west", "deny")], Allow, "own east"),
        (vec![source("*", "", "deny"), source("*", "east", "allow")], Allow, "east"),
    ];
    for (sources, default, expected) in cases {
        let mut state = peered();
        let services = json!([{"Name": "api", "Consumers": [{"Peer": "east"}, {"Peer": "west"}, {"Peer": "unknown"}]}]);
        run(&mut state, upsert(json!({"Kind": "exported-services", "Name": "default", "Services": services}))).unwrap();
        let write = upsert(json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}));
        let has_peer = sources.iter().any(|source| source["Peer"] != "");
        assert_eq!(feature::missing(&write, feature::DATACENTERS - 1).is_some(), has_peer);
        run(&mut state, write).unwrap();
        let (view, terms) = (StateView::new(&state), Terms { default, protocol: Protocol::Tcp, guard_paths: true });
        let compiled = authz(&view, &"api".into(), terms, "own.consul");
        let is_allowed = |mesh: &&str| {
            let id = service_id("web", "dc1", &format!("{mesh}.consul"));
            evaluate(&compiled, &id, None) == Action::Allow
        };
        let allowed: Vec<_> = ["own", "east", "west"].into_iter().filter(is_allowed).collect();
        assert_eq!(allowed.join(" "), expected, "{sources:?} with {default:?}");
        assert_eq!(compiled.peer_domains, ["east.consul", "west.consul"]);
        assert_eq!(authz(&view, &"db".into(), terms, "own.consul").peer_domains, [""; 0]);
    }
}
