//! Searches the rules of one service for a call with a given decision.

use weft_mesh::authz::space::{self, Budget, Example, Unknown};
use weft_mesh::authz::{Expr, RuleId};
use weft_mesh::call::{Caller, Guard};
use weft_model::config_entry::{Calls, Protocol};
use weft_model::intention::{Action, Rule};

use super::Counterexample;

/// Finds a call of `caller` among `calls` that the sidecars allow on some port.
pub(super) fn allowed(
    guard: &Guard,
    caller: &Caller,
    calls: &Calls,
    budget: &mut Budget,
) -> Result<Option<Counterexample>, Unknown> {
    let condition = space::matching(calls, Action::Allow, guard.guard_paths);
    let protocol = guard.ports.protocols("").first().copied().unwrap_or(Protocol::Tcp);
    within(guard, protocol, caller, Action::Allow, &condition, budget)
}

/// Finds a call of `caller` that meets a condition, and for which the rules decide on `action`. The registration of a
/// sidecar can change the protocol, so a search for an allowed call also tries HTTP, which allows all that TCP allows.
pub(super) fn within(
    guard: &Guard,
    protocol: Protocol,
    caller: &Caller,
    action: Action,
    condition: &Expr,
    budget: &mut Budget,
) -> Result<Option<Counterexample>, Unknown> {
    let with_http = (action == Action::Allow && !protocol.is_http()).then_some(Protocol::Http);

    for tried in [protocol].into_iter().chain(with_http) {
        let example = space::find_within(guard.policy(caller, tried), action, condition, budget)?;
        if let Some(Example { request, rule }) = example {
            return Ok(Some(Counterexample {
                caller: caller.clone(),
                via: Vec::new(),
                destination: guard.service.clone(),
                port: String::new(),
                routed: None,
                request,
                rule,
                needs_http: tried != protocol && !guard.ports.has_http(),
            }));
        }
    }
    Ok(None)
}

pub(super) fn default_rule(guard: &Guard) -> String {
    format!("the default policy {}", guard.default.as_str())
}

/// The names of the rules that decide about the calls of a caller: an intention, the default policy, or both.
pub(super) fn deciders(guard: &Guard, caller: &Caller) -> impl Iterator<Item = String> + use<> {
    let intention = guard.deciding(caller);
    let has_default = intention.is_none_or(|intention| matches!(intention.rule, Rule::Permissions(_)));
    let default = has_default.then(|| default_rule(guard));
    intention.map(|intention| RuleId::of(intention, None).to_string()).into_iter().chain(default)
}
