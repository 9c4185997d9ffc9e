//! Servers whose configurations have different default intention policies follow the one of the cluster.

use weft_mesh::{Mesh, Scope};
use weft_model::ca::{CaRoot, CaState};
use weft_model::config_entry::Protocol;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::{Command, Envelope, RequestId, Timestamp, Topic};
use weft_state::{State, StateView, apply};

#[test]
fn servers_with_different_configurations_derive_the_same_authorization() {
    let servers = [DefaultPolicy::Allow, DefaultPolicy::Deny].map(|default_policy| {
        Mesh::new(Scope { datacenter: "dc1".into(), default_policy, unsealer: None, dns_domains: Vec::new() })
    });
    let root = CaRoot { active: true, root_cert: "root".into(), ..CaRoot::default() };
    let ca = CaState { trust_domain: "t.consul".into(), roots: vec![root], ..CaState::default() };
    let mut state = after(&State::default(), Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) });
    let [allowing, denying] = servers.each_ref().map(|server| listed(server, &state));
    assert_ne!(allowing, denying, "without a stored policy, each server follows its configuration");

    for (policy, expected) in [(DefaultPolicy::Deny, Action::Allow), (DefaultPolicy::Allow, Action::Deny)] {
        state = after(&state, Command::DefaultPolicySet { policy, cas: None });
        assert_eq!(servers.each_ref().map(|server| listed(server, &state)), [expected; 2]);
    }
}

/// The action for the callers that the compiled authorization lists. It is the opposite of the default policy.
fn listed(server: &Mesh, state: &State) -> Action {
    let view = StateView::new(state);
    let authorization = server.authorization(&view, &"api".into(), Protocol::Http);
    assert!(view.reads().topics.contains(&Topic::DefaultPolicy), "a change of the policy wakes the proxies");
    authorization.value.as_ref().map(|found| found.listed).expect("the state has a root certificate")
}

fn after(state: &State, command: Command) -> State {
    let index = state.index() + 1;
    let id = RequestId { origin: 1, sequence: index };
    apply(state, index, &Envelope::new(id, 0, Timestamp(0), command)).state
}
