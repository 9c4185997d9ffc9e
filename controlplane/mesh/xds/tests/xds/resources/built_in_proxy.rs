//! The built-in proxy rejects each field that it neither obeys nor lists as harmless (`only!` in `proxy-lite`). So a new field
//! in the resources of a proxy fails this test until somebody has decided what the proxy does with it.

use std::collections::BTreeSet;
use std::fs;

use weft_mesh::plan::ListenerForm;
use weft_proto::Message as _;
use weft_proto::envoy::listener::Listener;
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::ResourceType;

use super::world::{Case, set_leaves};
use super::{authority, golden};

/// Parts of the reasons for which the proxy rejects resources on purpose: it runs no extensions, and asks no
/// SDS servers of users.
const REJECTED: [&str; 3] = ["comes from an SDS server", "the filter lua-", "the filter ext-proc-"];

#[test]
fn the_built_in_proxy_knows_every_field_in_the_resources_of_sidecars_and_gateways() {
    let mut checked = 0;
    let mut faults = Vec::new();
    for folder in golden::cases() {
        let case = Case::parse(&fs::read_to_string(folder.join("case.json")).unwrap());
        let state = case.state(authority::fixed());
        let shared = case.shared();
        for proxy in case.proxy_ids() {
            let mut compiler = ProxyCompiler::new(shared.clone(), proxy).with_listeners(ListenerForm::BuiltInProxy);
            let _ = compiler.update(&state, &BTreeSet::new());
            if let Some(service) = compiler.service().cloned() {
                set_leaves(&mut compiler, &state, &authority::fixed_leaf(service.as_str()));
            }
            let Some(set) = compiler.resources() else { continue };
            // The certificates of the cases are not real.
            for of in ResourceType::all().filter(|of| *of != ResourceType::Secret) {
                // The proxy does not ask for the settings of extensions.
                let is_extension =
                    |name: &str| ["lua-", "wasm-", "ext-proc-"].iter().any(|kind| name.starts_with(kind));
                for resource in set.iter(of).filter(|resource| !is_extension(resource.name())) {
                    checked += 1;
                    if let Err(fault) = weft_proxy_lite::check_resource(of.kind().type_url, resource.body())
                        && !REJECTED.iter().any(|reason| fault.reason.contains(reason))
                    {
                        faults.push(format!("{}: {}: {fault}", folder.display(), resource.name()));
                    }
                }
            }
        }
    }
    assert!(checked > 200, "{checked}");
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Version 0.2.0 ignores metadata, and with a listener filter it would close the connections of a kubelet's health checks.
#[test]
fn only_metadata_announces_an_optional_proxy_header() {
    let case = Case::parse(include_str!("../../golden/handshaking-listeners/case.json"));
    let mut compiler =
        ProxyCompiler::new(case.shared(), case.proxy_ids().remove(0)).with_listeners(ListenerForm::BuiltInProxy);
    let _ = compiler.update(&case.state(authority::fixed()), &BTreeSet::new());
    let ready = compiler.compiled().get(ResourceType::Listener, "ready:0.0.0.0:8443").unwrap();
    let ready = Listener::decode(ready.body().clone()).unwrap();
    assert!(ready.listener_filters.is_empty());
    assert!(ready.metadata.unwrap().filter_metadata.contains_key(weft_names::OPTIONAL_PROXY_HEADER));
}
