//! The default timeout of routes: which installations have which, and that it reaches every route.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use weft_mesh::plan::ListenerForm;
use weft_mesh::routing::DefaultTimeout::{self, Headers, Response};
use weft_model::Command;
use weft_model::config_entry::ConfigEntry;
use weft_model::feature::LONG_RESPONSES;
use weft_proto::Message as _;
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::{RouteAction, RouteConfiguration};
use weft_state::{State, StateView};
use weft_xds::resources::ProxyCompiler;
use weft_xds::set::{ResourceSet, ResourceType};

use super::world::{Case, replay, step};
use super::{authority, golden};

fn write(mut mesh: Value) -> Command {
    mesh["Kind"] = "mesh".into();
    Command::ConfigUpsert { entry: Box::new(ConfigEntry::decode(mesh).unwrap()), cas: None }
}

#[test]
fn new_installations_allow_long_responses_unless_the_mesh_entry_chooses() {
    let chosen = |allows: bool| json!({ "ConsulDefaults": true, "HTTP": { "AllowLongResponses": allows } });
    for (first_level, mesh, expected) in [
        (LONG_RESPONSES, json!({}), Headers),
        (LONG_RESPONSES, json!({ "ConsulDefaults": true }), Response),
        (LONG_RESPONSES, json!({ "HTTP": { "AllowLongResponses": false } }), Response),
        (LONG_RESPONSES, chosen(true), Headers),
        (LONG_RESPONSES - 1, json!({}), Response),
        (LONG_RESPONSES - 1, chosen(true), Headers),
    ] {
        let state = replay(&[Command::Level(first_level), Command::Level(LONG_RESPONSES), write(mesh.clone())]);
        assert_eq!(DefaultTimeout::of(&StateView::new(&state)), expected, "{first_level} {mesh}");
    }
}

fn actions(set: &ResourceSet) -> Vec<RouteAction> {
    let tables = set.iter(ResourceType::RouteConfiguration).map(|it| RouteConfiguration::decode(it.body().clone()));
    let routes = tables.flat_map(|table| table.unwrap().virtual_hosts).flat_map(|host| host.routes);
    routes
        .filter_map(|route| if let Some(Action::Route(action)) = route.action { Some(action) } else { None })
        .collect()
}

fn allowing(state: &State) -> Command {
    let mut mesh = StateView::new(state).mesh().unwrap_or_default();
    mesh.http.get_or_insert_default().allow_long_responses = Some(true);
    Command::ConfigUpsert { entry: Box::new(mesh.into()), cas: None }
}

#[test]
fn the_setting_moves_the_limit_of_each_route_without_one_and_changes_no_listener() {
    let mut moved = 0;
    for folder in golden::cases() {
        let case = Case::parse(&fs::read_to_string(folder.join("case.json")).unwrap());
        let state = case.state(authority::fixed());
        let (allowing, changes) = step(&state, state.index() + 1, allowing(&state));
        for proxy in case.proxy_ids() {
            let mut compiler = ProxyCompiler::new(case.shared(), proxy).with_listeners(ListenerForm::LATEST);
            let _ = compiler.update(&state, &BTreeSet::new());
            let before = compiler.compiled().clone();
            let _ = compiler.update(&allowing, &compiler.topics().intersection(&changes.0).cloned().collect());
            let after = compiler.compiled();
            assert!(before.iter(ResourceType::Listener).eq(after.iter(ResourceType::Listener)), "{folder:?}");
            for (before, after) in actions(&before).into_iter().zip(actions(after)) {
                if before.timeout.is_some() {
                    assert_eq!(before, after, "{folder:?}");
                    continue;
                }
                let [former, of_try] = [&before, &after].map(|it| it.retry_policy.as_ref()?.per_try_timeout);
                assert_eq!(after.timeout, Some(Default::default()), "{folder:?}");
                assert_eq!(of_try.map(|it| it.seconds), former.map(|it| it.seconds).or(Some(15)), "{folder:?}");
                moved += 1;
            }
        }
    }
    assert!(moved > 10, "{moved}");
}
