//! Follows containers from the answers of an engine to the gate, the rules and the registration.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::catalog::{BridgeAddress, ConfigKey, ContainerPlaces, Node};
use weft_probe::listening_ports::Listener;

use super::engine::{Compose, Condition, Container, Unsupported};
use super::instance::Listening;
use super::inventory::Listings;
use super::owners::Refusal;
use super::watcher::{Listing, Named};
use super::wire::Config;
use super::{Inventory, Links, PROXY_USER, gate};
use crate::nftables::tests::assert_golden;
use crate::transparent::State;
use crate::transparent::settings::Settings;
use crate::transparent::workload::{Event, Phase, Workloads};

const API: &str = "api-shop-api-1-sidecar-proxy";

#[test]
fn a_label_counts_only_as_far_as_the_file_allows() {
    for (file, name, label, expected) in [
        (r#"compose "shop" {}"#, "My.Api", Some("db"), "my-api"),
        (r#"compose "shop" { prefix = "team/" }"#, "api", None, "team/api"),
        (r#"compose "shop" { services = ["db"] }"#, "api", Some("db"), "db"),
        (r#"compose "shop" { services = ["web"] }"#, "api", Some("db"), "\"db\" is not among"),
        (r#"compose "shop" { services = ["api", "db"] }"#, "api", Some("db"), "api"),
        (r#"compose "shop" {} compose "bank" { services = ["db"] }"#, "db", None, "the service db has another"),
        (r#"compose "shop" {} compose "bank" { prefix = "b-" }"#, "b-db", None, "the service b-db has another"),
        (r#"compose "shop" { prefix = "s-" } compose "bank" {}"#, "db", None, "s-db"),
        (r#"compose "shop" {} compose "bank" { prefix = "default/" }"#, "db", None, "db"),
        (r#"compose "shop" {}"#, "bank/api", None, "\"bank/api\" is no valid name"),
        (r#"compose "shop" {} service "db" { users = ["1"] }"#, "db", None, "the service db has another owner"),
        (r#"compose "shop" {} container "db" {}"#, "db", None, "the service db has another owner"),
        (r#"compose "shop" {} container "shop-api-1" { service = "x" }"#, "api", Some("db"), "x"),
        (r#"compose "shop" { exclude = ["api"] }"#, "api", None, "unnamed"),
        (r#"compose "shop" { engine = "podman" }"#, "api", None, "unnamed"),
        (r#"compose "blog" {}"#, "api", Some("db"), "unnamed"),
    ] {
        let compose = Some(Compose { project: "shop".to_owned(), service: name.to_owned() });
        let container = Container { compose, labelled_service: label.map(str::to_owned), ..api(1) };
        let found = match Settings::parse(file.as_bytes()).unwrap().service_of(&container) {
            None => "unnamed".to_owned(),
            Some(Ok(service)) => service.to_string(),
            Some(Err(refusal)) => refusal.to_string(),
        };
        assert!(found.starts_with(expected), "{file}: {found}");
    }
}

#[test]
fn a_pod_keeps_its_service_when_its_infra_container_is_replaced() {
    let settings = Settings::parse(br#"pod "blog" { service = "news" }"#).unwrap();
    let infra = |name: &str, pod: &str| Container {
        engine: "podman".to_owned(),
        name: name.to_owned(),
        pod: Some(pod.to_owned()),
        ..Container::default()
    };

    for name in ["0123-infra", "4567-infra"] {
        assert_eq!(settings.service_of(&infra(name, "blog")), Some(Ok("news".into())));
    }
    assert_eq!(settings.service_of(&infra("89ab-infra", "other")), None);
}

#[test]
fn a_block_that_protects_nothing_is_named() {
    let settings = Settings::parse(br#"compose "shop" {} container "cache" {} pod "blog" {}"#).unwrap();
    let of = |project: &str, service: &str, condition| Container {
        compose: Some(Compose { project: project.to_owned(), service: service.to_owned() }),
        condition,
        ..api(1)
    };
    let [running, stopped] = [Condition::Healthy, Condition::Stopped].map(|condition| of("shop", "api", condition));
    let [renamed, unrelated] = [of("shop2", "api", Condition::Healthy), of("wiki", "db", Condition::Healthy)];

    for (named, others, expected) in [
        (vec![&running], vec![renamed.clone()], None),
        (vec![&stopped], vec![unrelated], None),
        (vec![&stopped], vec![renamed.clone()], Some("is stopped, and shop2 runs outside the mesh")),
        (vec![], vec![renamed], Some("has no container, and shop2 runs outside the mesh")),
        (vec![], vec![], Some("has no container")),
    ] {
        let mut expected = Vec::from_iter(expected.map(|state| format!("the Compose project shop {state}")));
        expected.push("there is no container cache".to_owned());
        assert_eq!(settings.unmatched_blocks("docker", &named, &others), expected);
    }
    assert_eq!(settings.unmatched_blocks("podman", &[], &[]), ["there is no pod blog"]);
}

#[test]
fn mistakes_and_unsupported_containers_are_named() {
    for (file, reason) in [
        (r#"compose "a" { engine = "lxc" }"#, "engine: expected"),
        (r#"compose "a" { prefix = "a/b/" }"#, "compose \"a\": prefix"),
        (r#"container "a" { service = "*" }"#, "container \"a\": service"),
    ] {
        assert!(Settings::parse(file.as_bytes()).unwrap_err().to_string().contains(reason), "{file}");
    }

    for (inspection, reason) in [
        (json!({"HostConfig": {"NetworkMode": "host"}}), "the host's network"),
        (json!({"HostConfig": {"NetworkMode": "container:vpn"}}), "of the container vpn"),
        (json!({"HostConfig": {"Runtime": "runsc"}}), "runsc"),
        (json!({"NetworkSettings": {"Networks": {"lan": {}}}}), "not macvlan"),
    ] {
        assert!(read(&Value::Null, inspection).unsupported.unwrap().to_string().contains(reason), "{reason}");
    }
    assert!(read(&json!({"com.docker.swarm.task.id": "1"}), json!({})).unsupported.is_some());

    let of_image = json!({"com.docker.compose.project": "shop", "com.docker.compose.service": "api"});
    assert_eq!(read(&of_image, json!({})).compose, None);
}

#[test]
fn only_a_link_that_is_known_to_be_foreign_passes_without_rules() {
    let unreadable = Named { links: Err("denied".to_owned()), ..named(1) };
    for (listing, expected) in [
        (Err("away".to_owned()), vec![]),
        (Ok(listing(&[], vec![])), vec![]),
        (Ok(listing(&[1, 2], vec![unreadable])), vec![]),
        (Ok(listing(&[1, 2], vec![named(1)])), vec![2]),
    ] {
        let mut state = with_gate();
        apply(&mut state, listing, &[1, 2, 3]);
        assert_eq!(Vec::from_iter(state.containers.released.unwrap()), expected);
    }
}

#[test]
fn a_running_container_moves_in_and_a_restarted_one_is_held() {
    let mut state = State::default();
    let mut step = |listing, links: &[u32]| {
        apply(&mut state, listing, links);
        let phase = state.workloads.phase(API).unwrap();
        let Inventory { instances, released, .. } = &state.containers;
        (phase, instances[API].places(phase).addresses.len(), released.as_ref().unwrap().len())
    };

    assert_eq!(step(Ok(listing(&[1], vec![named(1)])), &[1]), (Phase::MovingIn, 0, 1));
    assert_eq!(step(Ok(listing(&[2], vec![named(2)])), &[2]), (Phase::Held, 1, 0));
    assert_eq!(step(Err("away".to_owned()), &[2]), (Phase::Held, 1, 0));
    assert_eq!(step(Ok(listing(&[], vec![])), &[]), (Phase::Stopped, 1, 0));

    let successor = Container { id: "other".to_owned(), ..api(3) };
    assert_eq!(step(Ok(Listing { others: vec![successor], ..listing(&[3], vec![]) }), &[3]), (Phase::Stopped, 0, 1));

    // After a reboot, the index of a link means another one.
    state.containers.reboot(&mut state.workloads);
    apply(&mut state, Ok(listing(&[3], vec![named(3)])), &[3]);
    assert_eq!(state.workloads.phase(API), Some(Phase::Held));
}

#[test]
fn a_container_is_held_while_it_becomes_another_service() {
    let mut state = held();
    state.containers.released = Some([1].into());
    let settings = Settings::parse(br#"compose "shop" { prefix = "team/" }"#).unwrap();
    let listings = Listings::from([("docker".to_owned(), Ok(listing(&[1], vec![named(1)])))]);
    state.containers.apply(&settings, &listings, &[1].into(), &mut state.workloads);

    let phases: Vec<_> = state.workloads.0.values().map(|lifecycle| lifecycle.phase).collect();
    assert_eq!(phases, [Phase::Stopped, Phase::Held]);
    assert_eq!(state.containers.released, Some(Links::new()));
}

#[test]
fn a_renamed_container_keeps_its_block_until_it_is_removed() {
    let settings = Settings::parse(br#"container "cache" {} container "db" {}"#).unwrap();
    let renamed = |name: &str| Container { name: name.to_owned(), named_as: Some("cache".to_owned()), ..api(1) };
    assert_eq!(settings.service_of(&renamed("old")), Some(Ok("cache".into())));
    assert_eq!(settings.service_of(&renamed("db")), Some(Ok("db".into())));
    assert_eq!(Settings::default().service_of(&renamed("old")), None);

    let mut inventory = Inventory::default();
    let mut workloads = Workloads::default();
    let present = listing(&[1], vec![Named { container: renamed("old"), ..named(1) }]);
    for (listing, remembered) in [(Ok(present), 1), (Err("away".to_owned()), 1), (Ok(listing(&[], vec![])), 0)] {
        inventory.reboot(&mut workloads);
        inventory.apply(&settings, &Listings::from([("docker".to_owned(), listing)]), &Links::new(), &mut workloads);
        assert_eq!(inventory.block_names["docker"].len(), remembered);
    }
}

#[test]
fn the_ports_follow_the_sockets_and_reach_the_servers() {
    let mut instance = held().containers.instances.remove(API).unwrap();
    assert_eq!(instance.ports, [(80, 15180), (90, 15190)]);

    let sockets = [("0.0.0.0:880", 0), ("[::]:40000", 0), ("127.0.0.11:7", 0), ("0.0.0.0:15180", PROXY_USER)];
    instance.observe(&sockets.map(|(socket, user)| listener(socket, user)).into(), &BTreeSet::new());
    assert_eq!(instance.ports, [(80, 15180), (880, 15181), (40000, 15100)]);
    instance.observe(&Listening::new(), &BTreeSet::new());
    assert_eq!(instance.ports, [(80, 15180), (880, 15181)]);

    let node = Node { name: "n1".into(), ..Node::default() };
    let services =
        instance.definition(API, Phase::Held, BTreeMap::new()).into_registration(&node, (1, 2), true).unwrap().services;
    assert_eq!((services[0].service.port, services[1].service.id.as_str()), (8081, API));
    assert_eq!(ContainerPlaces::of(&services[1].service), Some(instance.places(Phase::Held)));
}

#[test]
fn a_port_that_opens_on_demand_is_registered_only_if_it_lasts() {
    let mut instance = held().containers.instances.remove(API).unwrap();
    let sockets = [("0.0.0.0:80", 0), ("0.0.0.0:21100", 0), ("0.0.0.0:15999", PROXY_USER)];
    let listening = sockets.map(|(socket, user)| listener(socket, user));
    instance.observe(&[listening[0]].into(), &BTreeSet::new());

    instance.observe(&listening.into(), &BTreeSet::new());
    assert_eq!(instance.ports, [(80, 15180)]);
    instance.observe(&listening.into(), &[21100].into());
    assert_eq!(instance.ports, [(80, 15180), (21100, 15400)]);
}

#[test]
fn the_rules_lead_a_new_port_to_its_listener_only_once_that_is_open() {
    let mut instance = held().containers.instances.remove(API).unwrap();
    let mut ports_in_the_rules = |of_application: &[u16], of_proxy: &[u16]| {
        let sockets = of_application.iter().map(|port| (port, 0)).chain(of_proxy.iter().map(|port| (port, PROXY_USER)));
        let listening = sockets.map(|(port, user)| listener(&format!("0.0.0.0:{port}"), user)).collect();

        instance.observe(&listening, &of_application.iter().copied().collect());
        (Vec::from_iter(instance.sidecar(API).ports.into_keys()), instance.is_proxy_listening)
    };

    assert_eq!(ports_in_the_rules(&[80], &[]), (vec![80], false));
    assert_eq!(ports_in_the_rules(&[21, 80], &[15001, 15180, 15999]), (vec![80], true));
    assert_eq!(ports_in_the_rules(&[21, 80], &[15001, 15180, 15999]), (vec![80], true));
    assert_eq!(ports_in_the_rules(&[21, 80], &[15001, 15121, 15180, 15999]), (vec![21, 80], true));

    // A port may have stricter rules than the further ports, so it never returns to their listener.
    assert_eq!(ports_in_the_rules(&[21, 80], &[15001, 15999]), (vec![21, 80], false));
    // The sidecar of an HTTP service has no such listener.
    assert_eq!(ports_in_the_rules(&[21, 80, 90], &[15001, 15121, 15180]), (vec![21, 80, 90], true));
}

#[test]
fn a_container_without_a_network_needs_a_sidecar_once_it_is_connected() {
    for (networks, expected) in [
        (json!({"none": {"IPAddress": ""}}), Some(Unsupported::NoNetwork)),
        (json!({"shop_default": {"IPAddress": "172.18.0.2"}}), None),
    ] {
        let inspection = json!({"HostConfig": {"NetworkMode": "none"}, "NetworkSettings": {"Networks": networks}});
        assert_eq!(read(&Value::Null, inspection).unsupported, expected);
    }
}

#[test]
fn a_known_container_stays_closed_after_its_namespace_could_not_be_opened() {
    let mut state = held();
    state.containers.released = Some([1].into());
    state.containers.instances.get_mut(API).unwrap().stop();
    state.workloads.apply(API, Event::NamespaceEnded);

    apply(&mut state, Ok(listing(&[1], vec![named(1)])), &[1]);
    assert_eq!(state.workloads.phase(API), Some(Phase::Held));
}

#[test]
fn the_proxy_listens_on_ipv6_once_the_container_has_such_an_address() {
    let mut instance = held().containers.instances.remove(API).unwrap();
    for (ip, expected) in [("172.19.0.2", false), ("fd00::2", true)] {
        instance.addresses.push(BridgeAddress { ip: ip.parse().unwrap(), prefix_length: 16 });
        let sidecar = instance.definition(API, Phase::Held, BTreeMap::new()).connect.unwrap().sidecar_service.unwrap();
        assert_eq!(ConfigKey::ListenIpv6.is_on(&sidecar.proxy.unwrap().config), expected);
    }
}

#[test]
fn an_image_cannot_join_a_project_with_its_own_labels() {
    let config = |labels: Value| serde_json::from_value::<Config>(json!({"Labels": labels})).unwrap();
    let built = config(json!({"com.docker.compose.project": "shop"}));
    let started = config(json!({"com.docker.compose.project": "shop", "com.docker.compose.container-number": "1"}));
    assert!(started.has_compose_labels_of(&started));
    assert!(!built.has_compose_labels_of(&started));
    assert!(!config(Value::Null).has_compose_labels_of(&started));

    let settings = Settings::parse(br#"compose "shop" {}"#).unwrap();
    let container = Container { has_inherited_project: true, ..api(1) };
    assert_eq!(settings.service_of(&container), Some(Err(Refusal::InheritedProject)));
}

#[test]
fn a_port_that_listens_only_on_ipv4_is_closed_to_ipv6() {
    let mut instance = held().containers.instances.remove(API).unwrap();
    instance.addresses.push(BridgeAddress { ip: "fd00::2".parse().unwrap(), prefix_length: 64 });

    let listening: Listening = ["0.0.0.0:80", "[::]:90"].map(|socket| listener(socket, 0)).into();
    let closed: Vec<_> = instance.closed_to_ipv6(&listening).iter().map(ToString::to_string).collect();
    assert_eq!(closed, ["[fd00::2]:80"]);
}

#[test]
fn the_rulesets_are_as_recorded() {
    let mut state = State { workloads: Workloads::protected([API]), ..held() };
    let instance = &state.containers.instances[API];
    state.registered.sidecars.push(instance.sidecar(API));

    assert_golden("container", &state.rules(instance.netns.as_deref(), Some(8500), &BTreeMap::new()).script());
    assert_golden("container_gate", &gate::script(&[7, 9].into(), &[]));
    assert_golden("container_gate_owned", &gate::owned_script(&[7, 9].into()));
}

fn read(labels: &Value, inspection: Value) -> Container {
    let summary = json!({"Id": "1", "Names": ["/web/api", "/shop-api-1"], "Labels": labels, "Ports": null});
    let network = serde_json::from_value(json!({"Name": "lan", "Driver": "macvlan"})).unwrap();
    let listed = Container::listed("docker", serde_json::from_value(summary).unwrap());
    listed.inspected(serde_json::from_value(inspection).unwrap(), &[network])
}

/// The container after its start with this number.
fn api(start: u32) -> Container {
    let labels = json!({
        "com.docker.compose.project": "shop", "com.docker.compose.service": "api", "com.docker.compose.container-number": "1",
    });
    let bindings = json!([{"HostIp": "0.0.0.0", "HostPort": "8081"}, {"HostIp": "::", "HostPort": "8081"}]);
    let settings = json!({
        "SandboxKey": format!("/run/docker/netns/{start}"),
        "Ports": {"80/tcp": bindings, "90/tcp": null, "53/udp": null},
        "Networks": {"shop_default": {"IPAddress": "172.18.0.2", "IPPrefixLen": 16}},
    });
    let container = read(&labels, json!({"State": {"Running": true}, "NetworkSettings": settings}));
    assert_eq!((container.condition, container.published.len()), (Condition::Healthy, 1));
    container
}

fn named(start: u32) -> Named {
    Named { container: api(start), links: Ok([start].into()) }
}

fn listing(links: &[u32], named: Vec<Named>) -> Listing {
    Listing { links: links.iter().copied().collect(), named, others: Vec::new() }
}

fn listener(address: &str, user: u32) -> Listener {
    Listener { address: address.parse().unwrap(), user, cgroup: None }
}

fn apply(state: &mut State, listing: Result<Listing, String>, links: &[u32]) {
    let settings = Settings::parse(br#"compose "shop" {}"#).unwrap();
    let listings = Listings::from([("docker".to_owned(), listing)]);
    state.containers.apply(&settings, &listings, &links.iter().copied().collect(), &mut state.workloads);
}

fn with_gate() -> State {
    State { containers: Inventory { released: Some(Links::new()), ..Inventory::default() }, ..State::default() }
}

fn held() -> State {
    let mut state = with_gate();
    apply(&mut state, Ok(listing(&[1], vec![named(1)])), &[1]);
    state.containers.instances.get_mut(API).unwrap().observe(&Listening::new(), &BTreeSet::new());
    state
}
