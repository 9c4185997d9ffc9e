//! Calls to containers, on two machines with the same bridge network. The caller `s0` is on the first one.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::json;
use weft_mesh::ProxyId;
use weft_mesh::bridges::{Bridges, INTERNAL_META};
use weft_mesh::plan::{Asked, ListenerForm, Passthrough, TransparentChain};
use weft_model::Command;
use weft_model::discovery_chain::Target;
use weft_model::intention::DefaultPolicy::Allow;
use weft_state::{State, StateView};

use super::on_demand::{chains, compiled, entry, mesh, register};
use super::world::{shared, step};

const FORM: ListenerForm = ListenerForm::LATEST;

#[test]
fn a_bridge_address_counts_on_its_machine_and_a_published_port_everywhere() {
    let state = stack();
    for (called, expected) in [
        ("172.18.0.3:80", Some("db")),
        ("172.18.0.4:80", None),
        ("10.0.0.2:8081", Some("api")),
        ("10.0.0.2:8082", None),
        ("10.0.0.2:80", None),
        ("10.0.0.1:80", None),
    ] {
        let called: SocketAddr = called.parse().unwrap();
        for asked in [Some(&Asked::from([called.ip()])), None] {
            let found = chains(&state, FORM, asked).remove(&(called.ip(), called.port())).map(|chain| {
                let TransparentChain::Passthrough(Passthrough::Sidecar(target, to)) = chain else {
                    panic!("{chain:?}")
                };
                assert_eq!(to, called);
                target.service.to_string()
            });
            assert_eq!(found.as_deref(), expected, "{called}");
        }
    }
}

#[test]
fn a_caller_gets_only_the_endpoints_that_it_can_reach() {
    let endpoints = |state: &State, caller: &str| {
        let view = StateView::new(state);
        let bridges = Bridges::of(&view, &ProxyId { node: "n1".into(), id: caller.into() });
        let target = Target { service: "db".into(), datacenter: "dc1".into(), ..Target::default() };
        let all = shared(Allow).mesh().endpoints(&view, &target);
        assert!(all.value.notices.is_empty());
        let seen = all.value.seen_from(bridges.as_ref());
        Vec::from_iter(seen.list.iter().map(|endpoint| format!("{}:{}", endpoint.ip, endpoint.port))).join(" ")
    };

    let mut state = stack();
    for (change, of_container, of_others) in [
        (container("db", 1, "172.18.0.3/16", ""), "172.18.0.3:80", ""),
        (container("db", 1, "172.18.0.3/16", "81:80"), "172.18.0.3:80", "10.0.0.1:81"),
        (container("db", 1, "172.19.0.3/16", "81:80"), "10.0.0.1:81", "10.0.0.1:81"),
        (container("db", 1, "172.19.0.3/16", "10.0.9.1:81:80"), "10.0.9.1:81", "10.0.9.1:81"),
    ] {
        state = run(state, change);
        assert_eq!(endpoints(&state, "s0-sidecar-proxy"), of_container);
        assert_eq!(endpoints(&state, "gateway"), of_others);
    }

    let mut internal = container("s0", 1, "172.19.0.2/16", "");
    let Command::Register(registration) = &mut internal else { panic!() };
    registration.services[1].service.meta.insert(INTERNAL_META.to_owned(), "true".to_owned());
    state = [internal, container("db", 2, "172.19.0.4/16", "81:80")].into_iter().fold(state, run);
    assert_eq!(endpoints(&state, "s0-sidecar-proxy"), "172.19.0.3:80");
}

#[test]
fn a_caller_follows_new_addresses_and_routes() {
    let asked = Asked::from([[172, 18, 0, 3].into()]);
    let mut state = stack();
    let mut compiler = compiled(&shared(Allow), &state, ("s0", FORM), &asked);
    for change in [
        container("db", 1, "172.18.0.9/16", ""),
        container("web", 1, "172.18.0.3/16", ""),
        entry("service-defaults", "web", json!({ "Protocol": "http" })),
        entry("service-splitter", "web", json!({ "Splits": [{ "Weight": 100 }] })),
    ] {
        let (next, changed) = step(&state, state.index() + 1, change);
        state = next;
        let fired: BTreeSet<_> = compiler.topics().intersection(&changed.0).cloned().collect();
        assert!(compiler.update(&state, &fired).resources);
        assert!(compiler.resources() == compiled(&shared(Allow), &state, ("s0", FORM), &asked).resources());
    }

    let chain = &chains(&state, FORM, Some(&asked))[&([172, 18, 0, 3].into(), 80)];
    assert!(matches!(chain, TransparentChain::Upstream(outbound) if outbound.name == "web"), "{chain:?}");
}

fn stack() -> State {
    let commands = [
        entry("proxy-defaults", "global", json!({ "Config": { "protocol": "tcp" } })),
        container("s0", 1, "172.18.0.2/16", ""),
        container("db", 1, "172.18.0.3/16", ""),
        container("api", 2, "172.18.0.3/16", "8081:80"),
        container("db", 2, "172.18.0.4/16", "127.0.0.1:8082:80"),
    ];
    commands.into_iter().fold(mesh(0, true), run)
}

fn run(state: State, command: Command) -> State {
    step(&state, state.index() + 1, command).0
}

fn container(service: &str, machine: u8, address: &str, published: &str) -> Command {
    let meta = json!({
        "weft-container": service,
        "weft-container-addresses": address,
        "weft-container-listeners": "15180:80",
        "weft-container-published": published,
    });
    let sidecar = json!({ "Port": 15180, "Meta": meta, "Proxy": { "Mode": "transparent" } });
    let fields = json!({ "Connect": { "SidecarService": sidecar } });

    let mut command = register(service, &format!("10.0.0.{machine}"), &fields);
    let Command::Register(registration) = &mut command else { panic!() };
    registration.node.name = format!("n{machine}").into();
    registration.checks.clear();
    command
}
