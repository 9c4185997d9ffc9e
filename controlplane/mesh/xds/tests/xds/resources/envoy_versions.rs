//! An older Envoy gets no field that it lacks.

use std::collections::BTreeSet;

use serde_json::json;
use weft_model::envoy::EnvoyVersion;
use weft_xds::resources::to_json;
use weft_xds::set::ResourceType;

use super::authority;
use super::world::{Case, set_leaves};

#[test]
fn a_terminating_gateway_traces_only_if_it_can_omit_the_trace_headers() {
    let mut case = Case::parse(include_str!("../../golden/terminating-gateway/case.json"));
    let config = json!({ "tracing": { "endpoint": "otel:4317" } });
    case.config.push(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": config }));
    let ca = authority::real();
    let state = case.state(ca.clone());
    let shared = case.shared();

    for (version, traces) in [("1.38", true), ("1.37", false), ("unknown", true)] {
        let gateway = case.proxy_ids().into_iter().find(|proxy| proxy.id == "out").unwrap();
        let mut compiler = case.compiler(&shared, gateway).with_envoy(EnvoyVersion::parse(version));
        let _ = compiler.update(&state, &BTreeSet::new());
        set_leaves(&mut compiler, &state, &authority::real_leaf(&ca, "out"));

        let listener = compiler.resources().unwrap().iter(ResourceType::Listener).next().unwrap();
        let listener = to_json(listener).unwrap().to_string();
        assert_eq!(listener.contains("envoy.tracers."), traces, "{version}");
        assert_eq!(listener.contains(r#""no_context_propagation":true"#), traces, "{version}");
        let is_noticed = compiler.notices().iter().any(|notice| notice.reason.contains("records no spans"));
        assert_eq!(is_noticed, !traces, "{version}");
    }
}
