//! The addresses that machines report take nothing away from others, and every change of them wakes its readers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proptest::prelude::*;
use weft_model::Command;
use weft_model::catalog::{AddressScope, Node, Proxy, ReportedAddress, Service, ServiceKind};
use weft_model::command::Target;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_state::{Claim, Sidecar, State, StateView};

use crate::support::{pick, replay, run};

const NODES: &[&str] = &["a", "b", "c"];
const SERVICES: &[&str] = &["db", "web"];
const HOSTS: u8 = 6;

#[test]
fn an_instance_has_the_addresses_that_only_its_machine_reports() {
    let network = |host| ReportedAddress { address: ip(host), scope: AddressScope::Network };
    let bridge = ReportedAddress { address: ip(5), scope: AddressScope::Node };
    let state = replay(&[
        machine("a", 1, &[network(2), network(3), network(4), bridge].into(), sidecar("db", None)),
        machine("b", 2, &[network(4)].into(), sidecar("db", None)),
    ]);

    let view = StateView::new(&state);
    assert_eq!(view.instance_addresses(&"a".into(), &sidecar("db", None)), [ip(1), ip(3)]);
    let claims = |host| Vec::from_iter(view.sidecars_at(ip(host)).into_iter().map(|(_, sidecar)| sidecar.claim));
    assert_eq!(
        [2, 3, 4, 5].map(claims),
        [vec![Claim::Registered], vec![Claim::Reported], vec![Claim::Shared; 2], vec![]]
    );
}

proptest! {
    #[test]
    fn lookups_agree_and_wake_their_readers(history in prop::collection::vec(command(), 1..12)) {
        let mut state = State::default();
        for command in history {
            let applied = run(&state, state.index() + 1, command);
            let check_woken = |read: &dyn Fn(&StateView<'_>) -> Vec<Sidecar>| {
                let before = StateView::new(&state);
                let is_same = read(&before) == read(&StateView::new(&applied.state));
                assert!(is_same || before.reads().topics.iter().any(|topic| applied.changed.0.contains(topic)));
            };
            for service in SERVICES {
                check_woken(&|view| view.sidecars_of(&(*service).into()));
            }
            for host in 0..HOSTS {
                check_woken(&|view| view.sidecars_at(ip(host)).into_iter().map(|(_, sidecar)| sidecar).collect());
                check_address(&StateView::new(&applied.state), ip(host));
            }
            state = applied.state;
        }
    }
}

fn check_address(view: &StateView<'_>, address: IpAddr) {
    let found = Vec::from_iter(view.sidecars_at(address).into_iter().map(|(_, sidecar)| sidecar));
    let mut listed = Vec::from_iter(SERVICES.iter().flat_map(|service| view.sidecars_of(&(*service).into())));
    listed.retain(|sidecar| sidecar.address == address);
    assert!(found.len() == listed.len() && found.iter().all(|sidecar| listed.contains(sidecar)));
    assert!(found.is_empty() || view.mesh_networks(true).iter().any(|network| network.contains(address)));

    // All applications have the same port.
    let is_registered = |sidecar: &Sidecar| sidecar.claim == Claim::Registered;
    if view.nodes_at(address).next().is_some() || found.iter().any(is_registered) {
        assert!(found.iter().all(is_registered));
    }
}

fn command() -> impl Strategy<Value = Command> {
    let scope = prop_oneof![3 => Just(AddressScope::Network), 1 => Just(AddressScope::Node)];
    let reported = (0..HOSTS, scope).prop_map(|(host, scope)| ReportedAddress { address: ip(host), scope });
    let service = (pick(SERVICES), prop::option::weighted(0.3, 0..HOSTS)).prop_map(|(name, host)| sidecar(name, host));
    prop_oneof![
        4 => (pick(NODES), 0..HOSTS, prop::collection::btree_set(reported, 0..4), service)
            .prop_map(|(node, host, reported, service)| machine(node, host, &reported, service)),
        1 => pick(NODES).prop_map(|node| Command::Deregister { node: node.into(), target: Target::Node }),
    ]
}

fn machine(name: &str, host: u8, reported: &BTreeSet<ReportedAddress>, service: Service) -> Command {
    let mut node = Node { name: name.into(), address: ip(host).to_string(), ..Node::default() };
    node.report_addresses(reported);
    let services = vec![ServiceRegistration { service, ..ServiceRegistration::default() }];
    Command::Register(Box::new(Registration { node, services, ..Registration::default() }))
}

fn sidecar(service: &str, host: Option<u8>) -> Service {
    let proxy = Proxy { destination_service_name: service.into(), local_service_port: 80, ..Proxy::default() };
    Service {
        id: service.into(),
        name: format!("{service}-proxy").into(),
        kind: ServiceKind::ConnectProxy,
        address: host.map(|host| ip(host).to_string()).unwrap_or_default(),
        port: 21000,
        proxy: Some(proxy.into()),
        ..Service::default()
    }
}

fn ip(host: u8) -> IpAddr {
    [10, 0, 0, host].into()
}
