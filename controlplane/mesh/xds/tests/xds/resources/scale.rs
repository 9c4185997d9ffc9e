//! A mesh of 1,000 services with routers, splitters and resolvers: a changed entry is compiled once, and nothing else is.

use std::collections::BTreeSet;
use std::time::Instant;

use serde_json::{Value, json};
use weft_mesh::ProxyId;
use weft_model::Command;
use weft_model::catalog::Node;
use weft_model::config_entry::ConfigEntry;
use weft_model::intention::DefaultPolicy;
use weft_model::registration::ServiceDefinition;
use weft_state::State;
use weft_xds::resources::ProxyCompiler;

use super::authority;
use super::world::{shared, step};

const SERVICES: usize = 1000;

fn name(number: usize) -> String {
    format!("s{}", number % SERVICES)
}

/// The router, the splitter and the resolver of a service.
fn entries(number: usize, header: &str) -> [Value; 3] {
    let name = name(number);
    [
        json!({ "Kind": "service-resolver", "Name": name, "DefaultSubset": "v1", "Subsets": {
            "v1": { "Filter": "Service.Meta.version == 1" }, "v2": { "Filter": "Service.Meta.version == 2" } } }),
        json!({ "Kind": "service-splitter", "Name": name, "Splits": [
            { "Weight": 90, "ServiceSubset": "v1" }, { "Weight": 10, "ServiceSubset": "v2" }] }),
        json!({ "Kind": "service-router", "Name": name, "Routes": [{
            "Match": { "HTTP": { "Header": [{ "Name": header, "Present": true }] } },
            "Destination": { "ServiceSubset": "v2" } }] }),
    ]
}

fn write(document: Value) -> Command {
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(document).unwrap()), cas: None }
}

/// Registers the service with a sidecar that calls three others.
fn register(number: usize) -> Command {
    let node = Node { name: "n1".into(), address: "10.0.0.1".into(), datacenter: "dc1".into(), ..Node::default() };
    let upstreams =
        [1, 2, 7].map(|next| json!({ "DestinationName": name(number + next), "LocalBindPort": 5000 + next }));
    let definition: ServiceDefinition = serde_json::from_value(json!({
        "Name": name(number), "Port": 80, "Meta": { "version": "1" },
        "Connect": { "SidecarService": { "Port": 20_000 + number, "Proxy": { "Upstreams": upstreams } } },
    }))
    .unwrap();
    Command::Register(Box::new(definition.into_registration(&node, (21000, 21255), true).unwrap()))
}

#[test]
fn a_changed_entry_is_compiled_once_in_a_mesh_of_1000_services() {
    let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    let services = (0..SERVICES)
        .flat_map(|number| std::iter::once(register(number)).chain(entries(number, "x-beta").into_iter().map(write)));
    let ca = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) };
    let mut state = State::default();
    let mut index = 0;
    for command in [ca, write(defaults)].into_iter().chain(services) {
        index += 1;
        state = step(&state, index, command).0;
    }
    let shared = shared(DefaultPolicy::Allow);
    let sidecar = |number| ProxyId { node: "n1".into(), id: format!("{}-sidecar-proxy", name(number)).as_str().into() };
    let mut compilers: Vec<_> =
        (0..SERVICES).map(|number| ProxyCompiler::new(shared.clone(), sidecar(number)).without_leaf()).collect();
    let begun = Instant::now();
    for compiler in &mut compilers {
        let _ = compiler.update(&state, &BTreeSet::new());
        assert!(compiler.resources().is_some());
    }
    let all = begun.elapsed();

    let before = shared.builds();
    let [_, _, router] = entries(5, "x-gamma");
    let (state, changes) = step(&state, index + 1, write(router));
    let begun = Instant::now();
    let mut changed = 0;
    for compiler in &mut compilers {
        let fired: BTreeSet<_> = compiler.topics().intersection(&changes.0).cloned().collect();
        if !fired.is_empty() {
            changed += usize::from(compiler.update(&state, &fired).resources);
        }
    }
    let one = begun.elapsed();
    println!("all {SERVICES} services: {before} parts in {all:?}, one changed router: {one:?}");
    // The three callers of the service share its new route table.
    assert_eq!((changed, shared.builds() - before), (3, 1));
    assert!(before < 20 * SERVICES as u64, "{before} parts were built for {SERVICES} services");
}

#[test]
fn an_intention_plans_only_its_ends_again_among_transparent_proxies() {
    for services in [4, 40] {
        let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Mode": "transparent" });
        let ca = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) };
        let mut state = State::default();
        for command in [ca, write(defaults)].into_iter().chain((0..services).map(register)) {
            state = step(&state, state.index() + 1, command).0;
        }
        let compiled = |shared: &std::sync::Arc<weft_xds::resources::SharedResources>, state: &State, number| {
            let id = ProxyId { node: "n1".into(), id: format!("{}-sidecar-proxy", name(number)).as_str().into() };
            let mut compiler = ProxyCompiler::new(shared.clone(), id).without_leaf();
            let _ = compiler.update(state, &BTreeSet::new());
            compiler
        };
        let live = shared(DefaultPolicy::Deny);
        let fresh = shared(DefaultPolicy::Deny);
        let mut compilers: Vec<_> = (0..services).map(|number| compiled(&live, &state, number)).collect();
        for (source, action, plans_max) in [("s0", "allow", 2), ("s0", "deny", 2), ("*", "allow", services as u64)] {
            let entry = json!({ "Kind": "service-intentions", "Name": "s3", "Sources": [{ "Name": source, "Action": action }] });
            let (before, changes);
            (before, (state, changes)) = (live.plans(), step(&state, state.index() + 1, write(entry)));
            for (number, compiler) in compilers.iter_mut().enumerate() {
                let fired = compiler.topics().intersection(&changes.0).cloned().collect();
                let _ = compiler.update(&state, &fired);
                assert!(
                    compiler.resources() == compiled(&fresh, &state, number).resources(),
                    "{source} {action} {number}"
                );
            }
            assert!((1..=plans_max).contains(&(live.plans() - before)), "{source} {action}");
        }
    }
}
