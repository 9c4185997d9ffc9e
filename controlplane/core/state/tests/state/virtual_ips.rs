//! Virtual IPs exist while the mesh can call the service, and are the same on all servers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use serde_json::json;
use weft_model::catalog::{Proxy, ServiceKind, ServicePort, TransparentProxy};
use weft_model::command::Target;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceResolver};
use weft_model::feature::MORE_VIRTUAL_IPS;
use weft_model::{Command, Reply, ServiceName, Topic, TransparentTopic};
use weft_state::{State, StateView};

use crate::support::{register, run};

fn proxy(node: &str, id: &str, destination: &str) -> Command {
    let Command::Register(mut registration) = register(node, id, id) else { panic!() };
    let service = &mut registration.services[0].service;
    service.kind = ServiceKind::ConnectProxy;
    service.proxy = Some(Box::new(Proxy { destination_service_name: destination.into(), ..Proxy::default() }));
    Command::Register(registration)
}

fn gone(id: &str) -> Command {
    Command::Deregister { node: "n1".into(), target: Target::Service(id.into()) }
}

fn after(commands: impl IntoIterator<Item = Command>) -> State {
    let indexed = (1..).zip(commands);
    indexed.fold(State::default(), |state, (index, command)| {
        let applied = run(&state, index, command);
        applied.reply.unwrap();
        applied.state
    })
}

fn ip(state: &State, name: &str) -> Option<Ipv4Addr> {
    StateView::new(state).virtual_ip(&name.into())
}

#[test]
fn a_service_has_a_virtual_ip_while_it_has_instances_in_the_mesh() {
    let first = after([register("n1", "web", "web"), proxy("n1", "p1", "web")]);
    let address = ip(&first, "web");
    assert!(address.is_some() && ip(&first, "p1").is_none());
    let other = after([proxy("n1", "p1", "web"), proxy("n1", "p2", "web"), gone("p1")]);
    assert_eq!(ip(&other, "web"), address);
    let none = after([register("n1", "web", "web"), proxy("n1", "p1", "web"), gone("p1")]);
    assert_eq!(ip(&none, "web"), None);
    let moved = after([proxy("n1", "p1", "web"), proxy("n1", "p1", "db")]);
    assert_eq!((ip(&moved, "web"), ip(&moved, "db").is_some()), (None, true));
    let back = after([proxy("n1", "p1", "web"), gone("p1"), proxy("n1", "p1", "web")]);
    assert_eq!(ip(&back, "web"), address);
}

#[test]
fn snapshots_of_former_versions_get_virtual_ips() {
    let state = after([proxy("n1", "p1", "web"), proxy("n1", "p2", "db")]);
    let bytes = state.encode();
    assert_eq!(State::decode(&bytes).unwrap(), state);
    // Rename the field `virtual_ips` in the encoded state, so that it is missing as in states of former versions.
    let at = bytes.windows(11).position(|window| window == b"virtual_ips").unwrap();
    let mut former = bytes;
    former[at] = b'_';
    assert_eq!(State::decode(&former).unwrap(), state);
}

#[test]
fn routed_and_linked_services_get_virtual_ips_with_the_feature_level() {
    let upsert = |entry| Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None };
    let resolver = |name: &str| upsert(json!({"Kind": "service-resolver", "Name": name}));
    let linked = json!({"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "bank"}, {"Name": "*"}]});
    let mut commands = vec![proxy("n1", "p1", "web"), resolver("far"), upsert(linked)];
    let of_web = ip(&after(commands.clone()), "web");
    for (command, expected) in [
        (register("n1", "db", "db"), "web"),
        (Command::Level(MORE_VIRTUAL_IPS), "bank db far web"),
        (register("n1", "new", "new"), "bank db far new web"),
        (gone("db"), "bank far new web"),
        (resolver("web"), "bank far new web"),
        (gone("p1"), "bank far new web"),
        (Command::ConfigDelete { kind: Kind::ServiceResolver, name: "far".into(), cas: None }, "bank new web"),
        (Command::ConfigDelete { kind: Kind::TerminatingGateway, name: "exit".into(), cas: None }, "web"),
    ] {
        commands.push(command);
        let state = after(commands.clone());
        let names: Vec<_> = StateView::new(&state).mesh_destinations().iter().map(|it| it.name.to_string()).collect();
        assert_eq!((names.join(" ").as_str(), ip(&state, "web")), (expected, of_web));
        assert_eq!(State::decode(&state.encode()).unwrap(), state);
    }
}

fn choose(service: &str, last: &[u8]) -> Command {
    Command::VirtualIpsAssign { service: service.into(), addresses: addresses(last) }
}

fn addresses(last: &[u8]) -> Vec<IpAddr> {
    last.iter().map(|last| Ipv4Addr::new(10, 0, 0, *last).into()).collect()
}

fn chosen(state: &State, name: &str) -> Vec<IpAddr> {
    StateView::new(state).chosen_ips(&name.into()).to_vec()
}

#[test]
fn a_manual_virtual_ip_moves_to_the_service_that_was_assigned_last() {
    let state = after([proxy("n1", "p1", "web"), proxy("n1", "p2", "db"), choose("web", &[1, 2, 3])]);
    let before = ip(&state, "web");
    let moved = run(&state, 4, choose("db", &[2, 9]));
    assert_eq!(moved.reply, Ok(Reply::Assigned(Some(vec![ServiceName::from("web")]))));
    let topics = |services: &[&str], chosen: &[u8]| -> BTreeSet<Topic> {
        let automatic = services.iter().filter_map(|name| StateView::new(&state).virtual_ip(&(*name).into()));
        let addresses = automatic.map(IpAddr::V4).chain(addresses(chosen)).map(TransparentTopic::Address);
        let of_services = services.iter().map(|name| Topic::Connect((*name).into()));
        addresses.map(Topic::Transparent).chain(of_services).chain([Topic::MeshDestinations]).collect()
    };
    assert_eq!(moved.changed.0, topics(&["db", "web"], &[1, 2, 3, 9]));
    assert_eq!(chosen(&moved.state, "web"), addresses(&[1, 3]));
    assert_eq!(chosen(&moved.state, "db"), addresses(&[2, 9]));
    assert_eq!(ip(&moved.state, "web"), before, "the automatic virtual IP stays");
    let again = run(&moved.state, 5, choose("db", &[2, 9]));
    assert_eq!((again.reply, again.changed.0.len()), (Ok(Reply::Assigned(Some(vec![]))), 0));
    let none = run(&moved.state, 5, choose("db", &[]));
    assert_eq!((chosen(&none.state, "db"), none.changed.0), (vec![], topics(&["db"], &[2, 9])));
    assert_eq!(State::decode(&moved.state.encode()).unwrap(), moved.state);
}

#[test]
fn the_topic_of_mesh_destinations_changes_only_with_their_list() {
    let changed = |mut command: Command, change: fn(&mut weft_model::catalog::Service)| {
        let Command::Register(registration) = &mut command else { panic!() };
        change(&mut registration.services[0].service);
        command
    };
    let with_port = |id: &str| {
        changed(register("n1", id, "web"), |service| {
            service.ports = vec![ServicePort { name: "admin".to_owned(), port: 9090, default: false }];
        })
    };
    let direct = |id: &str| {
        changed(proxy("n1", id, "web"), |service| {
            let settings = TransparentProxy { dialed_directly: true, ..TransparentProxy::default() };
            service.proxy.as_mut().unwrap().transparent_proxy = Some(settings);
        })
    };
    let steps = [
        (proxy("n1", "p1", "web"), true),
        (proxy("n2", "p2", "web"), false),
        (register("n1", "db", "db"), false),
        (with_port("w1"), true),
        (with_port("w2"), false),
        (gone("w1"), false),
        (gone("w2"), true),
        (direct("p3"), true),
        (direct("p4"), false),
        (gone("p3"), false),
        (proxy("n1", "p4", "web"), true),
        (choose("web", &[1]), true),
        (gone("p1"), false),
        (gone("p4"), false),
        (Command::Deregister { node: "n2".into(), target: Target::Node }, true),
    ];
    let (mut state, list) = (State::default(), |state: &State| StateView::new(state).mesh_destinations());
    for (index, (command, changes)) in (1..).zip(steps) {
        let applied = run(&state, index, command);
        let seen = [
            list(&applied.state) != list(&state),
            applied.changed.0.contains(&Topic::MeshDestinations),
            applied.state.changes_since(&state).0.contains(&Topic::MeshDestinations),
            applied.state.touched_at(&Topic::MeshDestinations) == index,
        ];
        assert_eq!(seen, [changes; 4], "step {index}");
        state = applied.state;
        let decoded = State::decode(&state.encode()).unwrap();
        assert_eq!((list(&decoded), decoded.touched_at(&Topic::MeshDestinations)), (list(&state), index));
    }
}

#[test]
fn manual_virtual_ips_need_a_service_in_the_mesh() {
    let state = after([register("n1", "web", "web"), proxy("n1", "p1", "db"), choose("db", &[1])]);
    let refused = run(&state, 4, choose("web", &[1]));
    assert_eq!((refused.reply, chosen(&refused.state, "db")), (Ok(Reply::Assigned(None)), addresses(&[1])));
    assert_eq!(chosen(&run(&state, 4, gone("p1")).state, "db"), addresses(&[]));

    let entry = ServiceResolver { name: "api".into(), ..ServiceResolver::default() };
    let upsert = Command::ConfigUpsert { entry: Box::new(entry.into()), cas: None };
    let delete = Command::ConfigDelete { kind: Kind::ServiceResolver, name: "api".into(), cas: None };
    let written = after([upsert.clone(), choose("api", &[1])]);
    assert_eq!(chosen(&written, "api"), addresses(&[1]));
    let deleted = run(&written, 3, delete.clone());
    assert_eq!(chosen(&deleted.state, "api"), addresses(&[]));
    assert!(deleted.changed.0.contains(&Topic::Connect("api".into())));
    let both = after([upsert, proxy("n1", "p1", "api"), choose("api", &[1]), delete]);
    assert_eq!(chosen(&both, "api"), addresses(&[1]));
}

#[test]
fn a_snapshot_without_manual_virtual_ips_has_none() {
    let state = after([proxy("n1", "p1", "web"), choose("web", &[1])]);
    let mut former = state.encode();
    let at = former.windows(10).position(|window| window == b"chosen_ips").unwrap();
    former[at] = b'_';
    let read = State::decode(&former).unwrap();
    assert_eq!((chosen(&read, "web"), ip(&read, "web")), (vec![], ip(&state, "web")));
}
