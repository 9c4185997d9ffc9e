//! Envoy closes the connections of a TCP service whenever a caller loses its access, and not for a new caller.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::json;
use weft_mesh::plan::ListenerForm;
use weft_mesh::{ProxyId, authz};
use weft_model::config_entry::{ConfigEntry, Kind, Protocol};
use weft_model::intention::DefaultPolicy::{Allow, Deny};
use weft_model::{Command, feature};
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, replaced_listeners};

use super::authority;
use super::world::{Single, shared, step};

const SOURCES: [&str; 3] = ["web", "job", "*"];

fn intentions(name: &str, actions: [&str; 3]) -> Command {
    let set = SOURCES.iter().zip(actions).filter(|(_, action)| !action.is_empty());
    let sources = Vec::from_iter(set.map(|(name, action)| json!({ "Name": name, "Action": action })));
    if sources.is_empty() {
        return Command::ConfigDelete { kind: Kind::ServiceIntentions, name: name.to_owned(), cas: None };
    }
    let entry = ConfigEntry::decode(json!({ "Kind": "service-intentions", "Name": name, "Sources": sources }));
    Command::ConfigUpsert { entry: Box::new(entry.unwrap()), cas: None }
}

pub(super) fn allowed(state: &State) -> BTreeSet<&'static str> {
    let view = StateView::new(state);
    let may_call =
        |from: &&str| authz::check(&view, &(*from).into(), &"api".into(), view.default_policy().unwrap_or(Deny));
    ["web", "job", "stranger"].into_iter().filter(may_call).collect()
}

/// For each command: whether a caller loses its access, and whether Envoy closes connections.
fn effects(commands: Vec<Command>) -> Vec<(bool, bool)> {
    let world = Single { default: Deny, protocol: Protocol::Tcp, entries: Vec::new(), port: 21000, app: 80 };
    let state = world.state(&authority::fixed());
    let state = step(&state, state.index() + 1, Command::DefaultPolicySet { policy: Deny, cas: None }).0;
    let mut state = step(&state, state.index() + 1, Command::Level(feature::LEVEL)).0;
    let proxy = ProxyId { node: "n1".into(), id: "api-sidecar-proxy".into() };
    let mut compiler = ProxyCompiler::new(shared(Deny), proxy).with_listeners(ListenerForm::LATEST);
    let _ = compiler.update(&state, &BTreeSet::new());
    let effect = |command| {
        let callers = allowed(&state);
        let resources = compiler.compiled().clone();
        let changed = step(&state, state.index() + 1, command);
        state = changed.0;
        let _ = compiler.update(&state, &changed.1.0);
        (!callers.is_subset(&allowed(&state)), !replaced_listeners(&resources, compiler.compiled()).is_empty())
    };
    commands.into_iter().map(effect).collect()
}

#[test]
fn a_new_caller_closes_no_connection() {
    let steps = [["allow", "", ""], ["allow", "allow", ""], ["allow", "deny", ""], ["allow", "", "allow"]];
    let found = effects(steps.map(|actions| intentions("api", actions)).into());
    assert_eq!(found, [(false, false), (false, false), (true, true), (false, false)]);
}

pub(super) fn write() -> impl Strategy<Value = Command> {
    let actions = prop::array::uniform3(prop::sample::select(vec!["", "", "allow", "deny"]));
    prop_oneof![
        5 => (prop::sample::select(vec!["api", "*"]), actions).prop_map(|(name, actions)| intentions(name, actions)),
        1 => prop::sample::select(vec![Allow, Deny]).prop_map(|policy| Command::DefaultPolicySet { policy, cas: None }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn exactly_the_losses_of_access_close_connections(commands in prop::collection::vec(write(), 10)) {
        for (is_lost, is_closed) in effects(commands) {
            prop_assert_eq!(is_lost, is_closed);
        }
    }
}
