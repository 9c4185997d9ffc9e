//! On a kernel without IPv6, Envoy rejects every resource that has an IPv6 address or network.

use std::collections::BTreeSet;

use serde_json::json;
use weft_mesh::plan::ListenerForm;
use weft_model::Command;
use weft_model::config_entry::ConfigEntry;
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::{ResourceSet, ResourceType};

use super::authority;
use super::world::{Case, step};

fn resources(listens_on_ipv6: bool) -> ResourceSet {
    let proxy =
        json!({"Mode": "transparent", "Config": {"caller_address": "original", "listen_ipv6": listens_on_ipv6}});
    let service = json!({"Name": "web", "Port": 8080, "Connect": {"SidecarService": {"Proxy": proxy}}});
    let node = json!({"name": "n1", "address": "10.0.0.1", "services": [service]});
    let case = Case::parse(&json!({"nodes": [node], "config": [], "proxies": ["web-sidecar-proxy"]}).to_string());

    let destination = json!({"Addresses": ["fd81::/64"], "Ports": [80], "Direct": true});
    let entries = [
        json!({"Kind": "service-defaults", "Name": "far", "Destination": destination}),
        json!({"Kind": "service-intentions", "Name": "far", "Sources": [{"Name": "web", "Action": "deny"}]}),
        json!({"Kind": "network-intentions", "Name": "web", "Sources": [{"Network": "fd80::/64"}]}),
    ];
    let writes =
        entries.map(|entry| Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(entry).unwrap()), cas: None });
    let mut state = case.state(authority::fixed());
    for command in [Command::Level(13)].into_iter().chain(writes) {
        state = step(&state, state.index() + 1, command).0;
    }

    let mut compiler =
        ProxyCompiler::new(case.shared(), case.proxy_ids().remove(0)).with_listeners(ListenerForm::LATEST);
    let _ = compiler.update(&state, &BTreeSet::new());
    compiler.compiled().clone()
}

/// Whether a resource has a Protobuf string that is exactly this address.
fn has_address(set: &ResourceSet, of: ResourceType, address: &str) -> bool {
    let encoded = [&[u8::try_from(address.len()).unwrap()], address.as_bytes()].concat();
    set.iter(of).any(|resource| resource.body().windows(encoded.len()).any(|bytes| bytes == encoded))
}

#[test]
fn only_a_sidecar_that_listens_on_ipv6_gets_such_addresses() {
    for listens_on_ipv6 in [true, false] {
        let set = resources(listens_on_ipv6);
        for (of, address) in
            [(ResourceType::Cluster, "::"), (ResourceType::Listener, "fd80::"), (ResourceType::Listener, "fd81::")]
        {
            assert_eq!(has_address(&set, of, address), listens_on_ipv6, "{address}");
        }
    }
}
