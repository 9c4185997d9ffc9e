//! What a change of policy newly allows or refuses, for the plan of a dry run.

use std::collections::BTreeSet;

use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Kind};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::WILDCARD;
use weft_state::{State, StateView};

use super::destination::Destination;
use super::{Caller, text};
use crate::authz;
use crate::authz::space::{self, Budget, Policy, Unknown};
use crate::explain::protocol_of_sidecars;

/// The number of rules that the description of a caller's access lists.
const RULES_MAX: usize = 4;

/// A caller and a service between which some call gets another decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessChange {
    pub from: Caller,
    /// `*` stands for any service without config entries of its own.
    pub to: ServiceName,
    /// The allowed calls before and after the change: `everything`, `nothing`, or the rules in their order.
    pub was: String,
    pub is: String,
    pub examples: Examples,
}

/// One of the calls that only the new rules allow, and one of those that only the former rules allow.
type Examples = Result<[Option<String>; 2], Unknown>;

/// The first `count_max` changes of access to the services for which `shows` is true. Rules that are written in another
/// way and decide alike are no change. All searches share one budget.
#[must_use]
pub fn access_changes(
    (before, after): (&State, &State),
    default: DefaultPolicy,
    shows: impl Fn(&ServiceName) -> bool,
    count_max: usize,
) -> Vec<AccessChange> {
    let views = [before, after].map(StateView::new);
    let kinds = [Kind::ServiceIntentions, Kind::ServiceDefaults];
    let entries = views.iter().flat_map(|view| kinds.into_iter().flat_map(move |kind| view.config_entries(kind)));
    let names: BTreeSet<ServiceName> =
        entries.map(|entry| entry.value.name().into()).chain([WILDCARD.into()]).collect();
    let (mut changes, mut budget) = (Vec::new(), Budget::default());
    for name in names.iter().filter(|name| shows(name)) {
        let destination = |view| Destination::of(view, default, name).with_protocol(protocol_of_sidecars(view, name));
        let [was, is] = views.each_ref().map(destination);
        if was == is {
            continue;
        }
        for caller in was.callers().chain(is.callers()).collect::<BTreeSet<_>>() {
            if changes.len() == count_max {
                return changes;
            }
            changes.extend(
                change(was.policy(&caller), is.policy(&caller), &mut budget).map(|(was, is, examples)| AccessChange {
                    from: caller.clone(),
                    to: name.clone(),
                    was,
                    is,
                    examples,
                }),
            );
        }
    }
    changes
}

fn change(was: Policy<'_>, is: Policy<'_>, budget: &mut Budget) -> Option<(String, String, Examples)> {
    let rule = |policy: Policy<'_>| {
        let intention = authz::deciding(policy.intentions, policy.source);
        (policy.terms, intention.map(|intention| (intention.rule.clone(), intention.jwt.clone())))
    };
    if rule(was) == rule(is) {
        return None;
    }
    let has_requests = was.terms.protocol.is_http() || is.terms.protocol.is_http();
    let mut example = |allowing, denying| {
        let found = space::difference(allowing, denying, budget)?;
        Ok(found.map(|request| text::call(Some(&request).filter(|_| has_requests))))
    };
    let examples: Examples = example(is, was).and_then(|allowed| Ok([allowed, example(was, is)?]));
    (examples != Ok([None, None])).then(|| (access(was, budget), access(is, budget), examples))
}

/// The calls that a policy allows, as text.
fn access(policy: Policy<'_>, budget: &mut Budget) -> String {
    for (action, without) in [(Action::Allow, "nothing"), (Action::Deny, "everything")] {
        if space::find(policy, action, &Calls::default(), budget) == Ok(None) {
            return without.to_owned();
        }
    }
    let mut rules: Vec<_> =
        authz::rules(policy.intentions, policy.terms, policy.source).into_iter().map(|rule| rule.text).collect();
    if rules.len() > RULES_MAX {
        let more = rules.split_off(RULES_MAX - 1).len();
        rules.push(format!("{more} more rules"));
    }
    rules.join("; ")
}
