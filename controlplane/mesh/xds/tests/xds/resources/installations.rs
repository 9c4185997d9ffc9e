//! What a registration and the first level of a cluster change in the listeners of Envoy.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_model::Command;
use weft_model::catalog::PERMISSIVE_META;
use weft_model::config_entry::ConfigEntry;
use weft_model::settings::Release;
use weft_state::StateView;

use super::authority;
use super::world::{Case, replay};

#[test]
fn a_sidecar_accepts_plain_text_if_its_registration_says_true_and_no_entry_says_strict() {
    let strict = json!([{"Kind": "service-defaults", "Name": "web", "MutualTLSMode": "strict"}]);
    for (value, config, expected) in [("true", json!([]), true), ("false", json!([]), false), ("true", strict, false)] {
        let web = json!({"Name": "web", "Port": 8080, "Connect": {"SidecarService": {
            "Meta": {PERMISSIVE_META: value}, "Proxy": {"Mode": "transparent"},
        }}});
        let nodes = json!([{"name": "n1", "address": "10.0.0.1", "services": [web]}]);
        let case =
            Case::parse(&json!({"nodes": nodes, "config": config, "proxies": ["web-sidecar-proxy"]}).to_string());
        let state = case.state(authority::fixed());
        let mut compiler = case.compiler(&case.shared(), case.proxy_ids().remove(0));
        let _ = compiler.update(&state, &BTreeSet::new());
        let mut listeners = compiler.compiled().iter(weft_xds::set::ResourceType::Listener);
        let has_plain_chain = listeners.any(|it| it.body().windows(10).any(|bytes| bytes == b"plain text"));
        let is_reported = weft_mesh::plan::is_permissive(&StateView::new(&state), &"web".into());
        assert_eq!([has_plain_chain, is_reported], [expected; 2], "{value} {config}");
    }
}

#[test]
fn envoy_tries_other_instances_in_new_installations_without_the_defaults_of_consul() {
    for (first_level, consul_defaults, expected) in [
        (Release::V0_3.level(), false, true),
        (Release::V0_3.level(), true, false),
        (Release::V0_2.level(), false, false),
    ] {
        let mesh: Value = json!({"Kind": "mesh", "ConsulDefaults": consul_defaults});
        let write = Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(mesh).unwrap()), cas: None };
        let state = replay(&[Command::Level(first_level), Command::Level(Release::V0_3.level()), write]);
        assert_eq!(weft_mesh::settings::retries_connects(&StateView::new(&state)), expected);
    }
}
