//! Sidecars that are registered without a port get one that no other listener on the node uses.

use weft_model::Command;
use weft_model::catalog::{Node, Proxy, Upstream};
use weft_model::registration::{ConnectBody, Registration, ServiceDefinition};
use weft_state::{State, StateView};

use crate::support::run;

/// The service `web` with a sidecar that has an upstream listener for `api` on the port `upstream`.
fn web(id: &str, upstream: u16) -> Registration {
    let upstream = Upstream { destination_name: "api".into(), local_bind_port: upstream, ..Upstream::default() };
    let proxy = Proxy { upstreams: vec![upstream], ..Proxy::default() };
    let sidecar = ServiceDefinition { proxy: Some(proxy), ..ServiceDefinition::default() };
    let definition = ServiceDefinition {
        id: id.into(),
        name: "web".into(),
        port: 80,
        connect: Some(ConnectBody { native: false, sidecar_service: Some(Box::new(sidecar)) }),
        ..ServiceDefinition::default()
    };
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
    definition.into_registration(&node, (21000, 21003), false).unwrap()
}

/// Registers a service and returns the port of its sidecar.
fn register(state: &mut State, mut registration: Registration) -> u16 {
    StateView::new(state).settle_ports(&mut registration);
    let sidecar = registration.services[1].service.id.clone();
    let index = state.index() + 1;
    *state = run(state, index, Command::Register(Box::new(registration))).state;
    StateView::new(state).own_service(&"n1".into(), &sidecar).unwrap().value.port
}

#[test]
fn an_assigned_port_differs_from_all_upstream_ports_on_the_node() {
    let mut state = State::default();
    assert_eq!(register(&mut state, web("web-1", 21000)), 21001);
    assert_eq!(register(&mut state, web("web-2", 21002)), 21003);
}

#[test]
fn a_sidecar_keeps_its_port_unless_its_own_upstream_uses_it() {
    let mut state = State::default();
    assert_eq!(register(&mut state, web("web-1", 5000)), 21000);
    assert_eq!(register(&mut state, web("web-2", 5001)), 21001);
    assert_eq!(register(&mut state, web("web-1", 21000)), 21002);
    assert_eq!(register(&mut state, web("web-1", 5000)), 21002);
}
