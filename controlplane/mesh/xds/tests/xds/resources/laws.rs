//! Properties of the compiler of xDS resources that hold for every history of the state.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::json;
use weft_mesh::plan::{ListenerForm, plan};
use weft_mesh::{Part, ProxyId};
use weft_model::Command;
use weft_model::catalog::{Node, Proxy, Service, ServiceKind, Upstream};
use weft_model::command::{IntentionForm, IntentionWrite, Target};
use weft_model::config_entry::{ConfigEntry, Mesh, ProxyDefaults, ServiceDefaults, UpstreamConfig, UpstreamDefaults};
use weft_model::health::{Check, CheckStatus, Definition};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::registration::{Registration, ServiceRegistration};
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, build, build_by_name};
use weft_xds::set::{ResourceSet, ResourceType};

use super::authority;
use super::world::{shared, step};

const NAMES: [&str; 3] = ["api", "web", "db"];
const PROXIES: [(&str, &str); 3] = [("n1", "web-proxy"), ("n1", "api-proxy"), ("n2", "api-proxy")];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    /// Compiling only the resources whose topics have changed gives the same result as compiling all of them.
    #[test]
    fn incremental_compilation_equals_full_compilation(history in prop::collection::vec(command(), 1..40)) {
        let shared = shared(DefaultPolicy::Deny);
        let mut compilers: Vec<_> = PROXIES.iter().map(|proxy| ProxyCompiler::new(shared.clone(), id(proxy))).collect();
        let (mut state, _) = step(&State::default(), 1, ca());
        for compiler in &mut compilers {
            let _ = compiler.update(&state, &BTreeSet::new());
        }
        for (index, command) in (2u64..).zip(history) {
            let (next, changes) = step(&state, index, command);
            state = next;
            for compiler in &mut compilers {
                let fired: BTreeSet<_> = compiler.topics().intersection(&changes.0).cloned().collect();
                if !fired.is_empty() {
                    let _ = compiler.update(&state, &fired);
                }
                if let Some(service) = compiler.service().cloned() {
                    let _ = compiler.set_leaf(&authority::fixed_leaf(service.as_str()));
                    let expected = compile_all(&state, compiler.proxy());
                    prop_assert_eq!(without_leaf(compiler.resources()), expected, "{}", compiler.proxy());
                }
            }
        }
    }
}

/// Compiles all resources of a proxy without cached parts.
fn compile_all(state: &State, proxy: &ProxyId) -> Option<ResourceSet> {
    let shared = shared(DefaultPolicy::Deny);
    let view = StateView::new(state);
    let mesh = shared.mesh();
    let plan = plan(mesh, &view, proxy, ListenerForm::default())?;
    mesh.trust(&view).value.as_ref()?;
    let built = plan.parts.iter().map(|part| {
        if let Part::Cluster(spec) = part
            && !mesh.endpoints(&view, &spec.id.target).value.names.is_empty()
        {
            return build_by_name(mesh, &view, spec);
        }
        build(mesh, &view, part)
    });
    Some(built.flat_map(|built| built.resources).collect())
}

fn without_leaf(set: Option<&ResourceSet>) -> Option<ResourceSet> {
    let mut set = set?.clone();
    assert!(set.remove(ResourceType::Secret, "leaf"));
    Some(set)
}

proptest! {
    /// The REST API returns [`weft_mesh::chain::Chain::compiled`] as the discovery chain of a service, so the clusters
    /// of a proxy must follow it.
    #[test]
    fn upstreams_lead_to_the_targets_of_the_chain_that_rest_returns(entries in prop::collection::vec(config(), 0..12)) {
        let instances = [("n1", "10.0.0.1"), ("n2", "10.0.0.2")];
        let mut history = vec![ca(), sidecar("n1", "caller", "10.0.0.9", 80, &NAMES)];
        for (node, address) in instances {
            history.extend(NAMES.map(|name| sidecar(node, name, address, 80, &[])));
        }
        history.extend(entries.into_iter().map(|entry| Command::ConfigUpsert { entry: Box::new(entry), cas: None }));
        let state = (1u64..).zip(history).fold(State::default(), |state, (index, command)| step(&state, index, command).0);

        let (shared, view) = (shared(DefaultPolicy::Allow), StateView::new(&state));
        let mut compiler = ProxyCompiler::new(shared.clone(), id(&("n1", "caller-proxy"))).without_leaf();
        let _ = compiler.update(&state, &BTreeSet::new());
        let resources = compiler.resources().unwrap();
        let mut expected = BTreeSet::new();
        for name in NAMES {
            let chain = shared.mesh().chain(&view, &name.into());
            let target = chain.value.compiled.as_ref().unwrap().start_target().unwrap();
            let selected = match target.service_subset.as_str() {
                "near" => &instances[..1],
                "far" => &instances[1..],
                _ => &instances[..],
            };
            let endpoints = shared.mesh().endpoints(&view, &target.target());
            let found: Vec<_> = endpoints.value.list.iter().map(|endpoint| endpoint.ip.to_string()).collect();
            prop_assert_eq!(found, selected.iter().map(|(_, address)| *address).collect::<Vec<_>>());
            expected.insert(target.name.clone());
        }
        let clusters = resources.iter(ResourceType::Cluster).map(|cluster| cluster.name().to_string());
        // Upstreams with different settings have clusters of their own: `<digest>~<name>`.
        let called = clusters.filter(|name| name != "local_app");
        let called: BTreeSet<_> = called.map(|name| name.rsplit('~').next().unwrap().to_owned()).collect();
        prop_assert_eq!(called, expected);
    }
}

/// After a change of a service instance, its endpoints are built once, independent of the number of services and
/// streams.
#[test]
fn a_changed_instance_is_built_once_for_all_streams() {
    for services in [5, 50] {
        let shared = shared(DefaultPolicy::Allow);
        let (mut state, _) = step(&State::default(), 1, ca());
        let mut index = 1;
        let mut write = |state: &State, command| {
            index += 1;
            step(state, index, command)
        };
        for service in 0..services {
            state = write(&state, sidecar("n1", &format!("s{service}"), "10.0.0.1", 80, &["api"])).0;
        }
        state = write(&state, sidecar("n2", "api", "10.0.0.2", 80, &[])).0;
        let mut compilers: Vec<_> = (0..services)
            .map(|service| ProxyCompiler::new(shared.clone(), id(&("n1", &format!("s{service}-proxy")))))
            .collect();
        for compiler in &mut compilers {
            let _ = compiler.update(&state, &BTreeSet::new());
            let service = compiler.service().unwrap().clone();
            assert!(compiler.set_leaf(&authority::fixed_leaf(service.as_str())).resources);
        }
        let before = shared.builds();
        let (state, changes) = write(&state, sidecar("n3", "api", "10.0.0.3", 80, &[]));
        for compiler in &mut compilers {
            let fired: BTreeSet<_> = compiler.topics().intersection(&changes.0).cloned().collect();
            assert_eq!(fired.len(), 1);
            assert!(compiler.update(&state, &fired).resources);
        }
        assert_eq!(shared.builds() - before, 1);
    }
}

#[test]
fn a_proxy_with_its_own_key_gets_a_set_without_a_leaf() {
    let shared = shared(DefaultPolicy::Allow);
    let mut compiler = ProxyCompiler::new(shared, id(&("n1", "web-proxy"))).without_leaf();
    let (state, _) = step(&State::default(), 1, sidecar("n1", "web", "10.0.0.1", 80, &["api"]));
    let (state, _) = step(&state, 2, ca());
    assert!(compiler.update(&state, &BTreeSet::new()).resources);
    let set = format!("{:?}", compiler.resources().unwrap());
    assert!(set.contains("roots") && !set.contains("leaf"), "{set}");
}

/// A change of a listener would close the connections of a running Envoy.
#[test]
fn settings_of_http_services_do_not_change_uniform_listeners() {
    let shared = shared(DefaultPolicy::Allow);
    let mut compiler =
        ProxyCompiler::new(shared, id(&("n1", "api-proxy"))).without_leaf().with_listeners(ListenerForm::Reporting);
    let entries = [
        json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}),
        json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http2"}),
        json!({"Kind": "service-defaults", "Name": "api", "Protocol": "grpc"}),
        json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http",
            "RateLimits": {"InstanceLevel": {"RequestsPerSecond": 10}}}),
        json!({"Kind": "service-router", "Name": "api", "Routes": [{"Destination": {"Fault": {"Abort": {"Status": 503}}}}]}),
        json!({"Kind": "jwt-provider", "Name": "users", "JSONWebKeySet": {"Local": {"Filename": "/keys.json"}}}),
        json!({"Kind": "service-intentions", "Name": "api", "JWT": {"Providers": [{"Name": "users"}]},
            "Sources": [{"Name": "web", "Action": "allow"}]}),
    ];
    let mut state = step(&State::default(), 1, ca()).0;
    state = step(&state, 2, sidecar("n1", "api", "10.0.0.1", 80, &["api"])).0;
    let mut first = None;
    for (index, entry) in (3u64..).zip(entries) {
        let entry = weft_model::config_entry::ConfigEntry::decode(entry).unwrap();
        entry.validate().unwrap();
        let (next, changes) = step(&state, index, Command::ConfigUpsert { entry: Box::new(entry.clone()), cas: None });
        state = next;
        let changed = compiler.update(&state, &changes.0).resources;
        assert!(changed || entry.kind() == weft_model::config_entry::Kind::JwtProvider, "{entry:?}");
        let listeners: Vec<_> = compiler.resources().unwrap().iter(ResourceType::Listener).cloned().collect();
        assert_eq!(listeners.len(), 2);
        assert_eq!(*first.get_or_insert_with(|| listeners.clone()), listeners, "{entry:?}");
    }
}

/// A proxy gets no resource set before the set is complete, and keeps its last set after it was deregistered.
#[test]
fn an_incomplete_set_is_never_offered() {
    let shared = shared(DefaultPolicy::Allow);
    let mut compiler = ProxyCompiler::new(shared, id(&("n1", "web-proxy")));
    let mut state = State::default();
    let mut index = 0;
    let mut run = |compiler: &mut ProxyCompiler, command| {
        index += 1;
        let (next, changes) = step(&state, index, command);
        state = next;
        compiler.update(&state, &changes.0)
    };
    assert!(
        !run(&mut compiler, sidecar("n1", "web", "10.0.0.1", 80, &["api"])).resources,
        "there is no certificate authority"
    );
    assert!(!compiler.set_leaf(&authority::fixed_leaf("web")).resources);
    assert!(run(&mut compiler, ca()).resources);
    assert!(!compiler.set_leaf(&authority::fixed_leaf("api")).resources, "the certificate belongs to another service");
    assert!(!compiler.set_leaf(&authority::fixed_leaf("web")).resources, "the certificate is unchanged");
    let full = compiler.resources().unwrap().clone();
    let gone = Command::Deregister { node: "n1".into(), target: Target::Node };
    assert!(!run(&mut compiler, gone).resources);
    assert_eq!(compiler.resources(), Some(&full));
    assert_eq!(compiler.service(), None);
}

fn id((node, id): &(&str, &str)) -> ProxyId {
    ProxyId { node: (*node).into(), id: (*id).into() }
}

fn ca() -> Command {
    Command::CaUpdate { expected_modify_index: 0, ca: Box::new(authority::fixed()) }
}

/// The registration of a service's sidecar.
fn sidecar(node: &str, service: &str, address: &str, port: u16, upstreams: &[&str]) -> Command {
    let upstreams = (9000u16..).zip(upstreams).map(|(local_bind_port, name)| Upstream {
        destination_name: (*name).into(),
        local_bind_port,
        ..Upstream::default()
    });
    let proxy = Proxy {
        destination_service_name: service.into(),
        local_service_port: 8080,
        upstreams: upstreams.collect(),
        ..Proxy::default()
    };
    register(node, &format!("{service}-proxy"), address, port, Some(proxy))
}

fn register(node: &str, id: &str, address: &str, port: u16, proxy: Option<Proxy>) -> Command {
    let service = Service {
        kind: if proxy.is_some() { ServiceKind::ConnectProxy } else { ServiceKind::Typical },
        id: id.into(),
        name: id.into(),
        address: address.into(),
        port,
        proxy: proxy.map(Box::new),
        ..Service::default()
    };
    let node = Node { name: node.into(), address: "10.9.9.9".into(), datacenter: "dc1".into(), ..Node::default() };
    Command::Register(Box::new(Registration {
        node,
        services: vec![ServiceRegistration { service, ..ServiceRegistration::default() }],
        ..Registration::default()
    }))
}

fn command() -> impl Strategy<Value = Command> {
    let name = || prop::sample::select(&NAMES[..]);
    let node = || prop::sample::select(&["n1", "n2"][..]);
    let upstreams = prop::sample::subsequence(&NAMES[..], 0..=2);
    let address = prop::sample::select(&["", "10.0.0.1", "not-an-ip"][..]);
    let port = prop::sample::select(&[0u16, 80, 81, 9000][..]);
    prop_oneof![
        4 => (node(), name(), address, port, upstreams).prop_map(|(node, service, address, port, upstreams)| {
            sidecar(node, service, address, port, &upstreams)
        }),
        1 => (node(), name()).prop_map(|(node, service)| register(node, &format!("{service}-proxy"), "", 80, None)),
        1 => (node(), name()).prop_map(|(node, service)| Command::Deregister {
            node: node.into(),
            target: Target::Service(format!("{service}-proxy").into()),
        }),
        2 => (node(), name(), status()).prop_map(|(node, service, status)| check(node, service, status)),
        3 => config().prop_map(|entry| Command::ConfigUpsert { entry: Box::new(entry), cas: None }),
        1 => (name(), config_kind()).prop_map(|(name, kind)| {
            let name = if kind == "mesh" { "mesh" } else if kind == "proxy-defaults" { "global" } else { name };
            let kind = weft_model::config_entry::Kind::parse(kind).unwrap();
            Command::ConfigDelete { kind, name: name.into(), cas: None }
        }),
        3 => (name(), name(), any::<bool>()).prop_map(|(source, destination, allow)| {
            Command::IntentionUpsert(Box::new(IntentionWrite {
                source: source.into(),
                destination: destination.into(),
                action: Some(if allow { Action::Allow } else { Action::Deny }),
                permissions: vec![],
                description: String::new(),
                form: IntentionForm::Exact,
            }))
        }),
    ]
}

fn config_kind() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["service-defaults", "mesh", "proxy-defaults"][..])
}

fn status() -> impl Strategy<Value = CheckStatus> {
    prop::sample::select(&[CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical][..])
}

fn check(node: &str, service: &str, status: CheckStatus) -> Command {
    let check = Check {
        node: node.into(),
        id: format!("{service}-check").as_str().into(),
        name: String::new(),
        status,
        notes: String::new(),
        output: String::new(),
        service_id: format!("{service}-proxy").as_str().into(),
        service_name: "".into(),
        service_tags: vec![],
        kind: String::new(),
        definition: Definition::default(),
        definition_public: false,
    };
    let node = Node { name: node.into(), address: "10.9.9.9".into(), datacenter: "dc1".into(), ..Node::default() };
    Command::Register(Box::new(Registration { node, checks: vec![check], ..Registration::default() }))
}

/// A service resolver with a redirect, or with subsets by address and a default subset.
fn resolver() -> impl Strategy<Value = ConfigEntry> {
    let name = || prop::sample::select(&NAMES[..]);
    let subset = prop::sample::select(&["", "near", "far"][..]);
    (name(), prop::option::of(name()), subset, any::<bool>()).prop_map(|(name, redirect, subset, only_passing)| {
        let subsets = json!({
            "near": {"Filter": "Service.Address == `10.0.0.1`", "OnlyPassing": only_passing},
            "far": {"Filter": "Service.Address != `10.0.0.1`"},
        });
        let mut document = json!({"Kind": "service-resolver", "Name": name, "ConnectTimeout": "3s"});
        match redirect {
            Some(to) => document["Redirect"] = json!({"Service": to}),
            None => (document["Subsets"], document["DefaultSubset"]) = (subsets, subset.into()),
        }
        ConfigEntry::decode(document).unwrap()
    })
}

fn config() -> impl Strategy<Value = ConfigEntry> {
    let name = prop::sample::select(&["api", "web", "db"][..]);
    let protocol = prop::sample::select(&["", "tcp", "http", "grpc"][..]);
    let timeout = prop::sample::select(&[0u64, 100][..]);
    let defaults = (name, protocol, timeout).prop_map(|(name, protocol, timeout)| {
        let settings = UpstreamDefaults { connect_timeout_ms: timeout, ..UpstreamDefaults::default() };
        let upstreams = UpstreamConfig { defaults: Some(settings), ..UpstreamConfig::default() };
        ServiceDefaults {
            name: name.into(),
            protocol: protocol.into(),
            local_connect_timeout_ms: timeout,
            upstream_config: Some(upstreams),
            ..ServiceDefaults::default()
        }
    });
    let general = prop::sample::select(&["http", "tcp"][..]).prop_map(|protocol| {
        let mut entry = ProxyDefaults { name: "global".into(), ..ProxyDefaults::default() };
        entry.config.insert("protocol".into(), protocol.into());
        entry
    });
    let mesh = any::<(bool, Option<bool>)>().prop_map(|(drop, allow_long_responses)| {
        let http = weft_model::config_entry::HttpConfig {
            sanitize_x_forwarded_client_cert: drop,
            allow_long_responses,
            incoming: None,
        };
        Mesh { http: Some(http), ..Mesh::default() }
    });
    prop_oneof![
        3 => resolver(),
        3 => defaults.prop_map(ConfigEntry::from),
        1 => general.prop_map(ConfigEntry::from),
        1 => mesh.prop_map(ConfigEntry::from),
    ]
}
