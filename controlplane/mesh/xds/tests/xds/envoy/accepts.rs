//! Envoy accepts the xDS resources of all golden cases, and knows all their fields.

use std::collections::BTreeSet;

use prost::Message as _;
use serde_json::{Map, Value, json};
use weft_mesh::plan::ListenerForm;
use weft_model::config_entry::Protocol;
use weft_model::envoy::EnvoyVersion;
use weft_model::intention::DefaultPolicy;
use weft_proto::envoy::core::address::Address;
use weft_proto::envoy::listener::Listener;
use weft_proto::envoy::listener::filter::ConfigType;
use weft_proto::google::protobuf::BoolValue;
use weft_proto::message;
use weft_testkit::{Scratch, envoy_version, validate_with_envoy};
use weft_xds::resources::{ProxyCompiler, to_json};
use weft_xds::set::{Resource, ResourceSet, ResourceType};

use super::proxy::Envoy;
use crate::resources::world::{Case, Single, set_leaves};
use crate::resources::{authority, golden};

#[tokio::test]
async fn envoy_accepts_the_resources_of_every_golden_case() {
    let scratch = Scratch::new();
    let envoy = Envoy::start();
    // Envoy binds a Unix socket in spite of `bind_to_port`, and a golden case has one in /run, which only root may write.
    let move_socket = |listener: &mut Listener| {
        if let Some(Address::Pipe(pipe)) = listener.address.as_mut().and_then(|address| address.address.as_mut()) {
            pipe.path = scratch.path().join(pipe.path.replace('/', "-")).display().to_string();
        }
    };

    let mut refused = Vec::new();
    for (name, set) in golden_sets(|compiler| compiler) {
        if let Err(reason) = envoy.take(with_listeners(&set, move_socket)).await {
            refused.push(format!("{name}: {reason}"));
        }
    }
    assert!(refused.is_empty(), "{}\n{}", refused.join("\n"), envoy.log());
}

/// In a resource from xDS, each extension decides whether Envoy looks for unknown fields in its typed config. Envoy's
/// JSON parser looks everywhere, so this test hands it the resources as the metadata of a static cluster.
#[test]
fn envoy_knows_every_field_of_the_golden_cases() {
    let mut sets = golden_sets(|compiler| compiler);
    let latest = ListenerForm::LATEST.for_envoy(EnvoyVersion::parse(&envoy_version()));
    sets.extend(golden_sets(|compiler| compiler.with_listeners(latest)));

    let mut resources = Map::new();
    for (_, set) in &sets {
        let types = ResourceType::all().filter(|of| !matches!(of, ResourceType::Secret | ResourceType::Runtime));
        for resource in types.flat_map(|of| set.iter(of)) {
            let mut json = to_json(resource).unwrap();
            remove_redacted(&mut json);
            json["@type"] = resource.resource_type().kind().type_url.into();
            resources.insert(resource.version().to_string(), json);
        }
    }

    let cluster = json!({ "name": "resources", "metadata": { "typed_filter_metadata": resources } });
    validate_with_envoy(&json!({ "static_resources": { "clusters": [cluster] } })).unwrap();
}

#[tokio::test]
#[should_panic(expected = "with unknown field set {2047}")]
async fn an_unknown_field_in_a_typed_config_fails_a_test() {
    let set = with_listeners(&tcp_sidecar(), |listener| {
        let filter = listener.filter_chains[0].filters.last_mut().unwrap();
        let Some(ConfigType::TypedConfig(config)) = &mut filter.config_type else { panic!("{filter:?}") };
        // The field 2047 with the value 1.
        config.value = [&config.value[..], &[0xf8, 0x7f, 1]].concat();
    });
    Envoy::start().take(set).await.unwrap();
}

#[tokio::test]
#[should_panic(expected = "Envoy objects to its configuration")]
async fn a_rejected_resource_fails_a_test() {
    let set = with_listeners(&tcp_sidecar(), |listener| listener.filter_chains.clear());
    Envoy::start().take(set).await.unwrap_err();
}

/// The resources of each proxy of the golden cases for the Envoy of the tests, with a description of the proxy.
fn golden_sets(change: impl Fn(ProxyCompiler) -> ProxyCompiler) -> Vec<(String, ResourceSet)> {
    let version = EnvoyVersion::parse(&envoy_version());
    let ca = authority::real();

    let mut sets = Vec::new();
    for folder in golden::cases() {
        let case = Case::parse(&std::fs::read_to_string(folder.join("case.json")).unwrap());
        let state = case.state(ca.clone());
        for proxy in case.proxy_ids() {
            let mut compiler = change(case.compiler(&case.shared(), proxy).with_envoy(version));
            let _ = compiler.update(&state, &BTreeSet::new());
            let service = compiler.service().unwrap().clone();
            set_leaves(&mut compiler, &state, &authority::real_leaf(&ca, service.as_str()));
            sets.push((format!("{} of {}", compiler.proxy(), folder.display()), compiler.resources().unwrap().clone()));
        }
    }
    sets
}

fn tcp_sidecar() -> ResourceSet {
    let api = Single { default: DefaultPolicy::Allow, protocol: Protocol::Tcp, entries: Vec::new(), port: 1, app: 2 };
    api.resources(&authority::real())
}

/// A copy of the resource set with changed listeners. They do not bind their port, which may be in use on this machine.
fn with_listeners(set: &ResourceSet, change: impl Fn(&mut Listener)) -> ResourceSet {
    let mut changed = set.clone();
    for resource in set.iter(ResourceType::Listener) {
        let mut listener = Listener::decode(&resource.body()[..]).unwrap();
        listener.bind_to_port = Some(message!(BoolValue { value: false }));
        change(&mut listener);
        changed.insert(Resource::of(&listener));
    }
    changed
}

/// Removes the placeholders of sensitive fields, which do not have the types of these fields.
fn remove_redacted(json: &mut Value) {
    if let Value::Array(items) = json {
        items.iter_mut().for_each(remove_redacted);
    } else if let Value::Object(fields) = json {
        fields.retain(|_, value| value != "[redacted]");
        fields.values_mut().for_each(remove_redacted);
    }
}
