//! Builds the states and plans that several tests use.

use serde_json::{Value, json};
use weft_mesh::plan::{ListenerForm, Plan, ProxyId, plan};
use weft_model::ca::{CaRoot, CaState};
use weft_model::catalog::Node;
use weft_model::registration::ServiceDefinition;
use weft_model::retirement::{DomainChange, Retirement, Stage};
use weft_model::{Command, feature};
use weft_state::{State, StateView};

use crate::api_gateway::mesh;
use crate::peers::{run, upsert, with_http};

/// An HTTP mesh of the trust domain `own.consul`, with the peers `east` and `west` and the JWT provider `okta`.
pub(crate) fn cluster(entries: impl IntoIterator<Item = Value>) -> State {
    let mut state = with_http([okta()]);
    run(&mut state, Command::Level(feature::LEVEL)).unwrap();
    for entry in entries {
        run(&mut state, upsert(entry)).unwrap();
    }
    state
}

pub(crate) fn okta() -> Value {
    json!({"Kind": "jwt-provider", "Name": "okta", "JSONWebKeySet": {"Local": {"Filename": "/keys"}}})
}

pub(crate) fn intentions_of_api(sources: Value) -> Value {
    json!({"Kind": "service-intentions", "Name": "api", "Sources": sources})
}

pub(crate) fn export_of_api() -> Value {
    let services = json!([{"Name": "api", "Consumers": [{"Peer": "east"}, {"Peer": "west"}]}]);
    json!({"Kind": "exported-services", "Name": "default", "Services": services})
}

pub(crate) fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

/// Puts a [`cluster`] into a stage of the change from another trust domain to its own.
pub(crate) fn change_domain(state: &mut State, from: &str, stage: Stage) {
    let domain_change = Some(DomainChange { from: from.into(), to: "own.consul".into() });
    let ca = CaState {
        trust_domain: "own.consul".into(),
        roots: vec![CaRoot { active: true, root_cert: "root".into(), ..CaRoot::default() }],
        retirement: Some(Retirement { domain_change, stage, ..Retirement::default() }),
        ..CaState::default()
    };
    run(state, Command::CaUpdate { expected_modify_index: 1, ca: Box::new(ca) }).unwrap();
}

pub(crate) fn register(state: &mut State, definition: Value) {
    let definition: ServiceDefinition = serde_json::from_value(definition).unwrap();
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    let registration = definition.into_registration(&node, (21000, 21255), true).unwrap();
    run(state, Command::Register(registration.into())).unwrap();
}

/// The definition of a sidecar with these `Proxy` settings.
pub(crate) fn sidecar(id: &str, service: &str, proxy: Value) -> Value {
    let proxy = with(with(proxy, "DestinationServiceName", json!(service)), "LocalServicePort", json!(8080));
    json!({"Kind": "connect-proxy", "Name": id, "Port": 21000, "Proxy": proxy})
}

pub(crate) fn plan_of(state: &State, id: &str) -> Plan {
    let proxy = ProxyId { node: "n1".into(), id: id.into() };
    plan(&mesh(), &StateView::new(state), &proxy, ListenerForm::LATEST).unwrap()
}
