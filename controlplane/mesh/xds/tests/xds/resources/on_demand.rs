//! Transparent proxies that ask for their destinations: they treat an address as a proxy with all destinations does, and
//! the rest of the mesh costs them nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use weft_mesh::plan::{Asked, ListenerForm, Passthrough, TransparentChain, plan_without};
use weft_mesh::{Part, ProxyId};
use weft_model::Command;
use weft_model::catalog::Node;
use weft_model::config_entry::ConfigEntry;
use weft_model::health::{Check, CheckStatus, SERF_HEALTH};
use weft_model::intention::DefaultPolicy::Allow;
use weft_model::registration::ServiceDefinition;
use weft_model::settings::Release;
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, SharedResources};
use weft_xds::set::ResourceType;

use super::authority;
use super::world::{shared, step};

const FORMS: [ListenerForm; 2] = [ListenerForm::BuiltInProxy, ListenerForm::LATEST];

#[test]
fn a_change_wakes_a_proxy_only_if_it_concerns_an_asked_address() {
    let ports = json!([{ "Name": "http", "Port": 80 }, { "Name": "admin", "Port": 81 }]);
    let outside = json!({ "Addresses": ["10.5.0.5"], "Port": 443 });
    let changes = [
        (false, register("new", "10.0.0.1", &json!({}))),
        (false, entry("service-defaults", "new", json!({ "Protocol": "grpc" }))),
        (false, entry("service-resolver", "new", json!({ "ConnectTimeout": "1s" }))),
        (false, assign("new", "10.96.0.9")),
        (false, intend("*", "new", "deny")),
        (false, intend("s0", "s2", "deny")),
        (false, intend("s2", "s1", "deny")),
        (true, intend("s0", "s1", "deny")),
        (true, entry("service-resolver", "s1", json!({ "Redirect": { "Service": "s3" } }))),
        (true, intend("*", "s3", "deny")),
        (true, intend("s0", "s3", "allow")),
        (true, assign("s2", "10.96.0.1")),
        (true, assign("s3", "10.96.0.1")),
        (true, register("s3", "10.0.0.1", &json!({ "Port": 0, "Ports": ports }))),
        (true, register("pod", "10.0.0.1", &json!({ "Address": "10.5.0.5" }))),
        (true, entry("service-defaults", "pod", json!({ "TransparentProxy": { "DialedDirectly": true } }))),
        (true, register("pod", "10.0.0.1", &json!({}))),
        (true, register("new", "10.5.0.5", &json!({}))),
        (true, entry("service-defaults", "db", json!({ "Destination": outside }))),
        (true, intend("s0", "*", "deny")),
        (true, assign("new", "172.16.0.1")),
    ];
    for form in FORMS {
        let mut state = mesh(4, true);
        let live = shared(Allow);
        let asked = Asked::from([virtual_ip(&state, "s1"), [10, 96, 0, 1].into(), [10, 5, 0, 5].into()]);
        let mut compiler = compiled(&live, &state, ("s0", form), &asked);
        for (row, (wakes, command)) in changes.iter().enumerate() {
            let (next, changed) = step(&state, state.index() + 1, command.clone());
            assert!(!changed.0.is_empty() && next.changes_since(&state) == changed, "row {row}");
            state = next;
            let fired: BTreeSet<_> = compiler.topics().intersection(&changed.0).cloned().collect();
            assert_eq!(!fired.is_empty(), *wakes, "row {row}: {fired:?}");
            let _ = compiler.update(&state, &fired);
            let fresh = compiled(&shared(Allow), &state, ("s0", form), &asked);
            assert!(compiler.resources() == fresh.resources(), "row {row}");
            let [mut some, mut all] = [Some(&asked), None].map(|asked| chains(&state, form, asked));
            for chains in [&mut some, &mut all] {
                chains.retain(|(address, _), _| asked.contains(address));
                // Only a proxy that asks answers denied requests with their rule.
                let replying = chains.values_mut().filter(|it| matches!(it, TransparentChain::DeniedRequests(_)));
                replying.for_each(|chain| *chain = TransparentChain::DeniedConnections);
            }
            assert_eq!(some, all, "row {row}");
        }
    }
}

#[test]
fn the_resources_and_topics_of_a_proxy_do_not_grow_with_the_mesh() {
    for form in FORMS {
        let [small, large] = [4, 40].map(|services| {
            let state = mesh(services, true);
            compiled(&shared(Allow), &state, ("s0", form), &[virtual_ip(&state, "s1")].into())
        });
        assert!(small.resources() == large.resources() && small.topics().iter().eq(large.topics().iter()));
    }
}

#[test]
fn a_destination_of_the_built_in_proxy_is_shared_and_sent_alone() {
    let state = mesh(4, true);
    let live = shared(Allow);
    let [first, second] = ["s2", "s3"].map(|name| virtual_ip(&state, name));
    let set =
        |name, asked: Asked| compiled(&live, &state, (name, ListenerForm::BuiltInProxy), &asked).compiled().clone();
    let one = set("s0", [first].into());
    let two = set("s0", [first, second].into());
    let other = set("s1", [second].into());
    let mut sizes = Vec::new();
    for of in ResourceType::all() {
        for name in one.changed(&two, of) {
            let resource = two.get(of, name).unwrap();
            assert!(Arc::ptr_eq(resource, other.get(of, name).unwrap()), "{name}");
            weft_proxy_lite::check_resource(of.kind().type_url, resource.body()).unwrap();
            sizes.push(resource.body().len());
        }
    }
    assert!(sizes.len() == 4 && sizes.iter().sum::<usize>() < 4000, "{sizes:?}");
}

#[test]
fn proxies_of_an_upgraded_cluster_get_all_destinations_until_a_setting_says_otherwise() {
    let has_all = |state: &State| chains(state, FORMS[0], Some(&Asked::new())) == chains(state, FORMS[0], None);
    for (is_new, other) in [(true, "all"), (false, "on_demand")] {
        let state = mesh(2, is_new);
        assert_eq!(has_all(&state), !is_new);
        let fields = json!({ "Mode": "transparent", "Config": { "transparent_destinations": other } });
        assert_eq!(has_all(&step(&state, state.index() + 1, entry("proxy-defaults", "global", fields)).0), is_new);
    }
}

#[test]
fn the_address_of_a_denied_instance_is_never_egress() {
    let run = |state: State, command| step(&state, state.index() + 1, command).0;
    let address = IpAddr::from([10, 5, 0, 5]);
    let asked = Asked::from([address]);

    for proxy in
        [json!({ "Config": { "direct_calls": true } }), json!({ "TransparentProxy": { "DialedDirectly": true } })]
    {
        let fields = json!({ "Address": "10.5.0.5", "Connect": { "SidecarService": { "Proxy": proxy } } });
        let setup = [register("db", "10.0.0.2", &fields), intend("s0", "db", "deny")];
        let state = setup.into_iter().fold(mesh(1, true), run);
        for form in FORMS {
            for asked in [Some(&asked), None] {
                let chain = chains(&state, form, asked).remove(&(address, 80));
                assert_eq!(chain, Some(TransparentChain::DeniedConnections), "{proxy} {form:?} {asked:?}");
            }
        }
    }
}

#[test]
fn a_reported_address_leads_only_to_itself_and_yields_to_stronger_claims() {
    const FLOATING: &str = "10.5.0.5";
    let run = |state: State, command| step(&state, state.index() + 1, command).0;
    let reporting = |name: &str, node_address: &str, tag: &str| {
        let proxy = json!({ "Config": { "direct_calls": true } });
        let mut command = register(name, node_address, &json!({ "Connect": { "SidecarService": { "Proxy": proxy } } }));
        if let Command::Register(registration) = &mut command {
            registration.node.tagged_addresses.insert(tag.to_owned(), FLOATING.to_owned());
        }
        command
    };
    let on_third_node = |mut command: Command| {
        if let Command::Register(registration) = &mut command {
            registration.node.name = "n3".into();
        }
        command
    };
    let claim = reporting("db", "10.0.0.2", "weft_machine_0");
    let setup = [entry("service-defaults", "db", json!({ "Protocol": "tcp" })), claim.clone()];
    let state = setup.into_iter().fold(mesh(1, true), run);

    let outside = json!({ "Destination": { "Addresses": [FLOATING], "Port": 80 } });
    let mut failed = claim.clone();
    if let Command::Register(registration) = &mut failed {
        let of_sidecar = registration.checks[0].clone();
        registration.checks.push(Check {
            service_id: "".into(),
            service_name: "".into(),
            kind: String::new(),
            id: SERF_HEALTH.into(),
            name: "alive".into(),
            status: CheckStatus::Critical,
            ..of_sidecar
        });
    }
    let cases = [
        (failed.clone(), Some(21000)),
        (claim, Some(21000)),
        (on_third_node(reporting("db", "10.0.0.3", "weft_machine_0")), Some(80)),
        (on_third_node(register("other", FLOATING, &json!({ "Port": 81 }))), None),
        (reporting("s0", "10.0.0.1", "weft_bridge_0"), None),
        (reporting("s0", "10.0.0.1", "weft_machine_0"), None),
        (entry("service-defaults", "legacy", outside), None),
    ];
    let address: IpAddr = FLOATING.parse().unwrap();
    let asked = Asked::from([address]);
    for (row, (command, port)) in cases.into_iter().enumerate() {
        let (next, changed) = step(&state, state.index() + 1, command);
        for asked in [Some(&asked), None] {
            let dialed = match chains(&next, ListenerForm::LATEST, asked).remove(&(address, 80)) {
                Some(TransparentChain::Passthrough(Passthrough::Sidecar(_, listener))) => Some(listener),
                _ => None,
            };
            assert_eq!(dialed, port.map(|port| std::net::SocketAddr::new(address, port)), "row {row}");
        }

        let mut compiler = compiled(&shared(Allow), &state, ("s0", FORMS[0]), &asked);
        let fired: BTreeSet<_> = compiler.topics().intersection(&changed.0).cloned().collect();
        let _ = compiler.update(&next, &fired);
        assert!(
            compiler.resources() == compiled(&shared(Allow), &next, ("s0", FORMS[0]), &asked).resources(),
            "row {row}"
        );
    }

    // The claim of a failed machine lapses if its service also accepts plain text.
    let mut listening = reporting("db", "10.0.0.2", "weft_machine_0");
    for command in [&mut listening, &mut failed] {
        let Command::Register(registration) = command else { panic!() };
        registration.checks.retain(|check| check.id.as_str() == SERF_HEALTH);
    }
    let permissive = [
        entry("mesh", "mesh", json!({ "AllowEnablingPermissiveMutualTLS": true })),
        entry("service-defaults", "db", json!({ "MutualTLSMode": "permissive" })),
        listening,
    ];
    let alive = permissive.into_iter().fold(mesh(1, true), run);
    let is_claimed = |state: &State| chains(state, ListenerForm::LATEST, Some(&asked)).contains_key(&(address, 80));
    assert!(is_claimed(&alive));
    assert!(!is_claimed(&run(alive, failed)));
}

#[test]
fn an_envoy_of_a_machine_has_clusters_for_each_further_address() {
    let run = |state: State, command| step(&state, state.index() + 1, command).0;
    let sidecar =
        json!({ "Meta": { "weft-transparent-defaults": "mode" }, "Proxy": { "Config": { "direct_calls": true } } });
    let fields = json!({ "Connect": { "SidecarService": sidecar } });
    let mut caller = register("s0", "10.0.0.1", &fields);
    let state = [caller.clone(), register("db", "10.0.0.2", &fields)].into_iter().fold(mesh(1, true), run);

    if let Command::Register(registration) = &mut caller {
        registration.node.tagged_addresses.insert("weft_machine_0".to_owned(), "10.0.0.100".to_owned());
    }
    let (next, changed) = step(&state, state.index() + 1, caller);

    // One cluster is for egress, and one for the called instance.
    for (form, added) in [(ListenerForm::BuiltInProxy, 0), (ListenerForm::LATEST, 2)] {
        let mut compiler = compiled(&shared(Allow), &state, ("s0", form), &Asked::from([[10, 0, 0, 2].into()]));
        let before = compiler.resources().unwrap().len(ResourceType::Cluster);
        let fired: BTreeSet<_> = compiler.topics().intersection(&changed.0).cloned().collect();
        let _ = compiler.update(&next, &fired);
        assert_eq!(compiler.resources().unwrap().len(ResourceType::Cluster), before + added, "{form:?}");
    }
}

#[test]
fn calls_to_an_address_are_counted_for_their_named_port() {
    let run = |state: State, command| step(&state, state.index() + 1, command).0;
    let ports = json!([{ "Name": "sql", "Port": 80, "Default": true }, { "Name": "rest", "Port": 81 }]);
    let public = json!([{ "Name": "sql", "Port": 21000 }, { "Name": "rest", "Port": 21001 }]);
    let on_machine = json!({ "Ports": public, "Proxy": { "Config": { "direct_calls": true } } });
    let in_pod = json!({ "Ports": public, "Meta": { "weft-redirected-ports": "80,81" } });

    for sidecar in [on_machine, in_pod] {
        let fields =
            json!({ "Address": "10.5.0.5", "Port": 0, "Ports": ports, "Connect": { "SidecarService": sidecar } });
        let setup =
            [entry("service-defaults", "db", json!({ "Protocol": "tcp" })), register("db", "10.0.0.2", &fields)];
        let state = setup.into_iter().fold(mesh(1, true), run);
        let names_port = |form, port: u16| {
            let address = IpAddr::from([10, 5, 0, 5]);
            let chain = chains(&state, form, Some(&Asked::from([address]))).remove(&(address, port));
            let Some(TransparentChain::Passthrough(to)) = &chain else { panic!("{sidecar}: {chain:?}") };
            weft_mesh::names::passthrough(to, "a.consul").contains("~_rest.db.")
        };

        assert!(names_port(ListenerForm::BuiltInProxy, 81), "{sidecar}");
        assert!(!names_port(ListenerForm::BuiltInProxy, 80), "{sidecar}");
        assert!(!names_port(ListenerForm::Handshaking, 81), "the filter chains of a running Envoy must stay");
    }
}

#[test]
fn a_registration_neither_opens_nor_closes_the_address_of_another_service() {
    let run = |state: State, command| step(&state, state.index() + 1, command).0;
    let outside = json!({ "Destination": { "Addresses": ["10.5.0.5"], "Port": 80 } });
    let setup = [assign("s1", "10.96.0.1"), entry("service-defaults", "db", outside), intend("s0", "a", "deny")];
    let state = setup.into_iter().fold(mesh(2, true), run);
    for address in ["10.96.0.1", "10.5.0.5"] {
        let meta = json!({ "weft-redirected-ports": "", "weft-excluded-ports": "81" });
        let fields = json!({ "Address": address, "Connect": { "SidecarService": { "Meta": meta } } });
        let taken = run(state.clone(), register("a", "10.0.0.2", &fields));
        let asked = [address.parse().unwrap()].into();
        assert_eq!(chains(&taken, FORMS[0], Some(&asked)), chains(&state, FORMS[0], Some(&asked)), "{address}");
    }
    let closed = entry("mesh", "mesh", json!({ "TransparentProxy": { "MeshDestinationsOnly": true } }));
    let direct = entry("service-defaults", "s0", json!({ "TransparentProxy": { "DialedDirectly": true } }));
    let state =
        [closed, direct, register("s0", "10.0.0.1", &json!({ "Address": "10.7.0.7" }))].into_iter().fold(state, run);
    let own = &chains(&state, FORMS[0], None)[&([10, 7, 0, 7].into(), 80)];
    assert_eq!(*own, TransparentChain::Passthrough(Passthrough::Loopback(80)));
}

#[test]
fn an_isolated_sidecar_shares_no_plan_with_another_instance() {
    let sidecar = json!({ "Meta": { "weft-isolated": "true" } });
    let redirect = json!({ "Redirect": { "Service": "db", "Namespace": "bank" } });
    let setup = [
        register("s0", "10.0.0.1", &json!({ "ID": "isolated", "Connect": { "SidecarService": sidecar } })),
        register("bank/db", "10.0.0.2", &json!({})),
        entry("service-resolver", "s1", redirect),
        intend("default/s0", "bank/db", "deny"),
    ];
    let state = setup.into_iter().fold(mesh(2, true), |state, command| step(&state, state.index() + 1, command).0);

    let live = shared(Allow);
    let asked = Asked::from([virtual_ip(&state, "s1")]);
    let [open, isolated] = ["s0", "isolated"].map(|id| compiled(&live, &state, (id, FORMS[0]), &asked));
    let endpoints = weft_model::Topic::Connect("bank/db".into());
    assert!(open.topics().iter().any(|topic| *topic == endpoints));
    assert!(isolated.resources() == compiled(&shared(Allow), &state, ("isolated", FORMS[0]), &asked).resources());
}

pub(super) fn mesh(services: usize, is_new: bool) -> State {
    let ca = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) };
    let level = Command::Level(Release::V0_2.level());
    let mut all = if is_new { vec![level, ca] } else { vec![ca, level] };
    all.push(entry("proxy-defaults", "global", json!({ "Mode": "transparent", "Config": { "protocol": "http" } })));
    all.extend((0..services).map(|number| register(&format!("s{number}"), "10.0.0.1", &json!({}))));
    all.into_iter().fold(State::default(), |state, command| step(&state, state.index() + 1, command).0)
}

/// The services of [`mesh`] are on one node, and all others on a second one.
pub(super) fn register(name: &str, node_address: &str, fields: &Value) -> Command {
    let node = if name.starts_with('s') { "n1" } else { "n2" };
    let node = Node { name: node.into(), address: node_address.into(), datacenter: "dc1".into(), ..Node::default() };
    let mut service = json!({ "Name": name, "Port": 80, "Connect": { "SidecarService": {} } });
    service.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let definition: ServiceDefinition = serde_json::from_value(service).unwrap();
    let mut registration = definition.into_registration(&node, (21000, 21255), true).unwrap();
    registration.skip_node_update = false;
    Command::Register(Box::new(registration))
}

pub(super) fn entry(kind: &str, name: &str, mut fields: Value) -> Command {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(fields).unwrap()), cas: None }
}

fn intend(from: &str, to: &str, action: &str) -> Command {
    entry("service-intentions", to, json!({ "Sources": [{ "Name": from, "Action": action }] }))
}

fn assign(service: &str, address: &str) -> Command {
    Command::VirtualIpsAssign { service: service.into(), addresses: vec![address.parse().unwrap()] }
}

fn virtual_ip(state: &State, service: &str) -> IpAddr {
    StateView::new(state).virtual_ip(&service.into()).unwrap().into()
}

fn sidecar(service: &str) -> ProxyId {
    ProxyId { node: "n1".into(), id: format!("{service}-sidecar-proxy").as_str().into() }
}

pub(super) fn compiled(
    shared: &Arc<SharedResources>,
    state: &State,
    of: (&str, ListenerForm),
    asked: &Asked,
) -> ProxyCompiler {
    let mut compiler = ProxyCompiler::new(shared.clone(), sidecar(of.0)).without_leaf().with_listeners(of.1);
    compiler.ask(asked.clone());
    assert!(compiler.update(state, &BTreeSet::new()).resources);
    compiler
}

/// The filter chains of the sidecar of `s0`, by the called address and port.
pub(super) fn chains(
    state: &State,
    form: ListenerForm,
    asked: Option<&Asked>,
) -> BTreeMap<(IpAddr, u16), TransparentChain> {
    let view = StateView::new(state);
    let mut found = BTreeMap::new();
    for part in plan_without(shared(Allow).mesh(), &view, &sidecar("s0"), form, &BTreeSet::new(), asked).unwrap().parts
    {
        let Part::Transparent(listener) = part else { continue };
        for (address, called) in &listener.addresses {
            let ports = called.by_port.iter().chain(called.others.iter().map(|chain| (&0, chain)));
            found.extend(ports.map(|(port, chain)| ((*address, *port), listener.chains[chain].clone())));
        }
    }
    found
}
