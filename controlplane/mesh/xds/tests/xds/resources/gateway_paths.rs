//! The cost of paths: what callers and gateways get for a service with many instances.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeBounds;
use std::time::Duration;

use prost::Message;
use serde_json::{Value, json};
use weft_mesh::call::CallView;
use weft_mesh::gateway_paths::offer_paths;
use weft_mesh::plan::ListenerForm;
use weft_mesh::{Mesh, ProxyId, Scope};
use weft_model::catalog::ServiceKind;
use weft_model::datacenter::{FederationOp, OtherDatacenter};
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::intention::DefaultPolicy::Allow;
use weft_model::replication::{Change, Feed, Listing, Origin, Replication, Row};
use weft_model::{Command, feature};
use weft_names::gateway_path::PathName;
use weft_policy::observed::{CalledTarget, SickEndpoint, SymptomReport};
use weft_policy::verdicts::sick;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::cluster::cluster::LbConfig;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::listener::Listener;
use weft_resilience::health::Symptom;
use weft_resilience::report::Remedy;
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, to_json};
use weft_xds::set::{ResourceSet, ResourceType};

use super::authority;
use super::last_resort::{check, register, silence};
use super::on_demand::entry;
use super::world::{replay, shared};

const CALLERS: u8 = 100;

#[test]
fn each_instance_is_reached_through_both_gateways() {
    let names = server_names(&compiled(&importer(3, true), "web", true));
    let paths = BTreeSet::from_iter(
        names.iter().map(|name| PathName::parse(name).unwrap()).map(|path| (path.instance, path.gateway)),
    );
    assert_eq!(paths.len(), 6);
}

#[test]
fn callers_take_small_and_stable_subsets_that_cover_a_large_service() {
    let before = importer(1000, true);
    let after = importer(1001, true);
    let cache_before = shared(Allow);
    let cache_after = shared(Allow);

    let mut callers_by_instance = BTreeMap::<_, u32>::new();
    for caller in 1..=CALLERS {
        let names = server_names(&set_of(ProxyCompiler::new(cache_before.clone(), proxy(caller, "web")), &before));
        let later = server_names(&set_of(ProxyCompiler::new(cache_after.clone(), proxy(caller, "web")), &after));
        assert_eq!(names.len(), 32);
        assert!(names.difference(&later).count() <= 1);

        for name in &names {
            *callers_by_instance.entry(PathName::parse(name).unwrap().instance).or_default() += 1;
        }
    }
    assert!(callers_by_instance.len() > 900, "{}", callers_by_instance.len());
    assert!(callers_by_instance.values().all(|callers| *callers < 15));
}

#[test]
fn a_new_instance_changes_only_the_endpoints_of_a_gateway() {
    let before = compiled(&exporter(20), "gateway", true);
    let after = compiled(&exporter(21), "gateway", true);

    let changed = |of| after.iter(of).filter(|new| before.get(of, new.name()).unwrap().body() != new.body()).count();
    assert_eq!(
        [ResourceType::Listener, ResourceType::Cluster, ResourceType::ClusterLoadAssignment].map(changed),
        [0, 0, 2]
    );
}

#[test]
fn an_older_datacenter_or_caller_keeps_the_gateways_as_endpoints() {
    let plain = BTreeSet::from([String::new()]);
    assert_eq!(server_names(&compiled(&importer(3, false), "web", true)), plain);
    assert_eq!(server_names(&compiled(&importer(3, true), "web", false)), plain);
}

#[test]
fn only_an_older_gateway_gets_a_chain_for_each_service() {
    for has_paths in [false, true] {
        let set = compiled(&exporter(1), "gateway", has_paths);
        let listener = Listener::decode(set.iter(ResourceType::Listener).next().unwrap().body().clone()).unwrap();
        assert_eq!(
            listener.filter_chains.iter().any(|chain| chain.name.starts_with("*.api.default._via.")),
            !has_paths
        );
    }
}

#[test]
fn a_gateway_with_a_limit_counts_paths_and_other_connections_in_one_chain() {
    let chains = |defaults: Value| {
        let mut commands = exporter_commands(1);
        commands.push(entry("service-defaults", "gateway", defaults));
        let set = compiled(&replay(&commands), "gateway", true);
        Listener::decode(set.iter(ResourceType::Listener).next().unwrap().body().clone()).unwrap().filter_chains
    };

    assert_eq!(chains(json!({})).len(), 2);

    let rate = json!({"InstanceLevel": {"RequestsPerSecond": 10}});
    for (field, limit) in [("MaxInboundConnections", json!(10)), ("RateLimits", rate)] {
        let chains = chains(json!({field: limit}));
        assert_eq!(chains.len(), 1, "{field}");
        assert!(chains[0].name.starts_with("*.dc1.internal."), "{}", chains[0].name);
    }
}

#[test]
fn an_explicit_choice_count_holds_behind_gateways() {
    let choices = |balancer: Value| {
        let mut commands = importer_commands(&exporter(3), true);
        commands.push(entry("service-resolver", "api", json!({"LoadBalancer": balancer})));
        let set = compiled(&replay(&commands), "web", true);

        let resource = set.iter(ResourceType::Cluster).find(|cluster| cluster.name().contains("dc2")).unwrap();
        let config = Cluster::decode(resource.body().clone()).unwrap().lb_config;
        let Some(LbConfig::LeastRequestLbConfig(config)) = config else { panic!("{config:?}") };
        config.choice_count.unwrap().value
    };

    assert_eq!(choices(json!({"Policy": "least_request"})), 6);
    assert_eq!(choices(json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": 2}})), 2);
}

#[test]
fn the_connections_of_paths_have_a_limited_age() {
    for (defaults, age) in [(json!({}), "300s"), (json!({"Pool": {"MaxAge": "1h"}}), "3600s")] {
        let mut commands = importer_commands(&exporter(3), true);
        commands.push(entry("service-defaults", "api", json!({"Protocol": "grpc"})));
        commands.push(entry("service-defaults", "shop", json!({"UpstreamConfig": {"Defaults": defaults}})));
        let set = compiled(&replay(&commands), "web", true);

        let resource = set.iter(ResourceType::Cluster).find(|cluster| cluster.name().contains("dc2")).unwrap();
        let cluster = to_json(resource).unwrap().to_string();
        assert!(cluster.contains(&format!(r#""max_connection_duration":"{age}""#)), "{cluster}");
    }
}

#[test]
fn affinity_by_the_callers_address_outlasts_a_change_of_gateways() {
    let balancer = json!({"Policy": "ring_hash", "HashPolicies": [{"SourceIP": true}]});
    let with_gateways = |more: &[u8]| {
        let mut source = exporter_commands(10);
        source.extend(more.iter().map(|node| register(*node, json!({"Kind": "mesh-gateway", "Name": "gateway"}))));
        let mut commands = importer_commands(&replay(&source), true);
        commands.push(entry("service-resolver", "api", json!({"LoadBalancer": balancer})));
        replay(&commands)
    };
    let preferred = |state: &State, caller| {
        let set = set_of(ProxyCompiler::new(shared(Allow), proxy(caller, "web")), state);
        let names = server_names_at(&set, ..1);
        assert_eq!(names.len(), 2, "the instance has a second path");
        BTreeSet::from_iter(names.iter().map(|name| PathName::parse(name).unwrap().instance))
    };

    let before = with_gateways(&[]);
    let after = with_gateways(&[201, 202, 203]);
    for caller in 1..=20 {
        assert_eq!(preferred(&before, caller).len(), 1);
        assert_eq!(preferred(&before, caller), preferred(&after, caller));
    }
}

#[test]
fn a_path_that_a_failed_check_has_ended_names_its_unhealthy_part() {
    // The far gateways are on n1 and n2, the instances from n3 on, and the near gateways on n201 and n202.
    // Each of the seven instances has two paths, which share no gateway.
    let cases = [
        ("remote", 5, "api-5 on n5", 2),
        ("remote", 1, "gateway on n1", 7),
        ("local", 5, "api-5 on n5", 2),
        ("local", 2, "gateway on n2", 7),
        ("local", 201, "gateway on n201", 7),
    ];

    for (mode, node, culprit, paths) in cases {
        let with_failure = |failure: Option<Command>| {
            let (near, far) = if node > 200 { (failure, None) } else { (None, failure) };
            let mut source = exporter_commands(7);
            source.extend(far);

            let upstream = json!({"DestinationName": "api", "Datacenter": "dc2", "LocalBindPort": 9191, "MeshGateway": {"Mode": mode}});
            let web = json!({"DestinationServiceName": "shop", "LocalServicePort": 800, "Upstreams": [upstream]});
            let mut commands = importer_commands(&replay(&source), true);
            commands.push(register(1, json!({"Kind": "connect-proxy", "Name": "web", "Proxy": web})));
            commands.extend([201, 202].map(|node| register(node, json!({"Kind": "mesh-gateway", "Name": "gateway"}))));
            commands.extend(near);
            replay(&commands)
        };

        let after = with_failure(Some(silence(node)));
        let ended = &path_addresses(&with_failure(None)) - &path_addresses(&after);
        let named = Vec::from_iter(ended.iter().flat_map(|address| culprits(&after, "", *address)));
        assert_eq!(named.iter().filter(|name| *name == culprit).count(), paths, "{mode}, n{node}: {named:?}");
    }
}

#[test]
fn a_warning_ends_the_paths_of_a_subset_with_only_passing() {
    let with_status = |status| {
        let mut source = exporter_commands(7);
        source.push(check(5, SERF_HEALTH, status));

        let subsets = json!({"well": {"OnlyPassing": true}});
        let resolver = json!({"DefaultSubset": "well", "Subsets": subsets});
        let mut commands = importer_commands(&replay(&source), true);
        commands.push(entry("service-resolver", "api", resolver));
        replay(&commands)
    };

    let after = with_status(CheckStatus::Warning);
    let ended = &path_addresses(&with_status(CheckStatus::Passing)) - &path_addresses(&after);
    let named = Vec::from_iter(ended.iter().flat_map(|address| culprits(&after, "well", *address)));
    assert_eq!(named, ["api-5 on n5"; 2]);
}

/// The addresses of the paths that `web` on n1 has.
fn path_addresses(state: &State) -> BTreeSet<SocketAddr> {
    let set = compiled(state, "web", true);
    let assignment = to_json(set.iter(ResourceType::ClusterLoadAssignment).next().unwrap()).unwrap();
    let hosts = assignment["endpoints"].as_array().unwrap().iter().flat_map(|group| group["lb_endpoints"].as_array());

    let address = |host: &Value| {
        let socket = &host["endpoint"]["address"]["socket_address"];
        format!("{}:{}", socket["address"].as_str().unwrap(), socket["port_value"]).parse().unwrap()
    };
    hosts.flatten().map(address).collect()
}

/// The instances that are named if `web` on n1 reports lost attempts at a path.
fn culprits(state: &State, subset: &str, address: SocketAddr) -> Vec<String> {
    let endpoint = SickEndpoint {
        target: CalledTarget {
            service: "api".into(),
            subset: subset.into(),
            datacenter: "dc2".into(),
            peer: String::new(),
        },
        address: Some(address),
        symptom: Symptom::Unreachable,
        remedy: Remedy::Ejected,
        seconds: 2,
        lost: 3,
        quiet: Duration::ZERO,
    };
    let report = SymptomReport { node: "n1".into(), id: "web".into(), endpoints: vec![endpoint], ..Default::default() };

    let view = StateView::new(state);
    let mesh =
        Mesh::new(Scope { datacenter: "dc1".into(), default_policy: Allow, unsealer: None, dns_domains: Vec::new() });
    let rows = sick::find(&CallView::of(&mesh, &view, None), &"dc1".into(), &[report], &|_| true);
    rows.iter().flat_map(|row| &row.instances).map(|name| format!("{} on {}", name.id, name.node)).collect()
}

fn new_cluster() -> Vec<Command> {
    vec![
        Command::Level(feature::LEVEL),
        Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) },
    ]
}

/// A datacenter with two gateways, and instances of `api` that share one WAN address.
fn exporter(instances: u16) -> State {
    replay(&exporter_commands(instances))
}

fn exporter_commands(instances: u16) -> Vec<Command> {
    let mut commands = new_cluster();
    commands.extend([1, 2].map(|node| register(node, json!({"Kind": "mesh-gateway", "Name": "gateway"}))));

    for number in 0..instances {
        let [high, low] = number.to_be_bytes();
        let sidecar = json!({"Kind": "connect-proxy", "Name": "proxy", "ID": format!("api-{number}"),
            "TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 21000}},
            "Address": format!("10.1.{high}.{low}"), "Proxy": {"DestinationServiceName": "api"}});
        commands.push(register(low.max(3), sidecar));
    }
    commands
}

/// A datacenter whose instances of `web` call these.
fn importer(instances: u16, offers_paths: bool) -> State {
    replay(&importer_commands(&exporter(instances), offers_paths))
}

fn importer_commands(source: &State, offers_paths: bool) -> Vec<Command> {
    let view = StateView::new(source);
    let mut changes = Vec::new();
    for gateway in view.instances_of(ServiceKind::MeshGateway) {
        let mut exported = gateway.exported();
        if offers_paths {
            offer_paths(&mut exported, &[]);
        }
        changes.push(Change::Set(Row::Instance(Listing::MeshGateways, exported)));
    }
    for sidecar in view.connect_instances(&"api".into()) {
        changes.push(Change::Set(Row::Instance(Listing::Connect("api".into()), sidecar.exported())));
    }

    let dc2 =
        OtherDatacenter { name: "dc2".into(), cluster: "dc2".into(), primary: "dc1".into(), ..Default::default() };
    let feed = Feed::Instances(Origin::Datacenter("dc2".into()));
    let mut commands = new_cluster();
    commands.push(FederationOp::Add(dc2).into());
    commands.push(FederationOp::Replicate(Replication { feed, after: 0, source_index: Some(1), changes }).into());

    let upstream = json!({"DestinationName": "api", "Datacenter": "dc2", "LocalBindPort": 9191, "MeshGateway": {"Mode": "remote"}});
    let web = json!({"Kind": "connect-proxy", "Name": "web", "Proxy": {"DestinationServiceName": "shop", "LocalServicePort": 800, "Upstreams": [upstream]}});
    commands.extend((1..=CALLERS).map(|node| register(node, web.clone())));
    commands
}

fn proxy(node: u8, id: &str) -> ProxyId {
    ProxyId { node: format!("n{node}").into(), id: id.into() }
}

fn compiled(state: &State, id: &str, has_paths: bool) -> ResourceSet {
    set_of(ProxyCompiler::new(shared(Allow), proxy(1, id)).with_paths(has_paths), state)
}

fn set_of(compiler: ProxyCompiler, state: &State) -> ResourceSet {
    let mut compiler = compiler.without_leaf().with_listeners(ListenerForm::BuiltInProxy);
    assert!(compiler.update(state, &BTreeSet::new()).resources);
    compiler.resources().unwrap().clone()
}

fn server_names(set: &ResourceSet) -> BTreeSet<String> {
    server_names_at(set, ..)
}

fn server_names_at(set: &ResourceSet, priorities: impl RangeBounds<u32>) -> BTreeSet<String> {
    let resource = set.iter(ResourceType::ClusterLoadAssignment).next().unwrap();
    let groups = ClusterLoadAssignment::decode(resource.body().clone()).unwrap().endpoints;

    let mut names = BTreeSet::new();
    for host in
        groups.into_iter().filter(|group| priorities.contains(&group.priority)).flat_map(|group| group.lb_endpoints)
    {
        let Some(HostIdentifier::Endpoint(endpoint)) = host.host_identifier else { panic!("no endpoint") };
        names.insert(endpoint.hostname);
    }
    names
}
