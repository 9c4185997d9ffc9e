//! Why a write is refused for an invariant, as far as its author may read the reason.

use std::collections::BTreeSet;
use weft_mesh::authz::may_call;
use weft_model::ApplyError;
use weft_model::ServiceName;
use weft_model::acl::{AccessLevel, Permission};
use weft_model::config_entry::ServiceIntentions;
use weft_model::config_entry::{Assertion, AssertionMode, Grant, Invariant, Kind, NetworkIntentions};
use weft_model::intention::DefaultPolicy;
use weft_model::names::WILDCARD;
use weft_state::{State, StateView};

use crate::prove::{self, Breach, Proof};

pub const INVARIANTS_MAX: usize = 1000;
pub const OF_NAMESPACE_MAX: usize = 20;

/// A write would exceed a limit on the number of invariants.
#[derive(Debug, thiserror::Error)]
pub enum TooManyInvariants {
    #[error("a cluster can have at most {INVARIANTS_MAX} invariants")]
    InCluster,
    #[error("a namespace can have at most {OF_NAMESPACE_MAX} invariants")]
    InNamespace,
}

/// Refuses a write that adds invariants beyond their limit.
pub fn check_count(before: &State, after: &State) -> Result<(), TooManyInvariants> {
    let count = |state: &State| StateView::new(state).config_entries(Kind::Invariant).len();
    if count(after) > count(before).max(INVARIANTS_MAX) {
        return Err(TooManyInvariants::InCluster);
    }

    let before = StateView::new(before);
    let after = StateView::new(after);
    for invariant in after.documents::<Invariant>() {
        let namespace = invariant.namespace();
        if namespace.is_none() || before.document::<Invariant>(&invariant.name).is_some() {
            continue;
        }
        if after.documents::<Invariant>().filter(|other| other.namespace() == namespace).count() > OF_NAMESPACE_MAX {
            return Err(TooManyInvariants::InNamespace);
        }
    }
    Ok(())
}

/// The error for the first breach of an invariant that is not overridden.
pub fn refuse(
    before: &State,
    after: &State,
    breaches: &[Breach],
    overrides: &[&str],
    allows: &dyn Fn(&Permission) -> bool,
) -> Result<(), ApplyError> {
    let breach = breaches.iter().find(|breach| !overrides.contains(&breach.invariant.as_str()));
    let Some(breach) = breach else { return Ok(()) };
    let former = StateView::new(if breach.is_removed { before } else { after });
    Err(ApplyError::Refused(refusal(&StateView::new(after), &former, breach, allows)))
}

/// The error text for a write that breaks an invariant. `view` is the state after the write, and `source` is the state
/// that contains the assertion.
fn refusal(
    view: &StateView<'_>,
    source: &StateView<'_>,
    breach: &Breach,
    allows: &dyn Fn(&Permission) -> bool,
) -> String {
    let Breach { invariant: name, position, is_removed, proof } = breach;
    let verb = if matches!(proof, Proof::Unknown(_)) { "may break" } else { "breaks" };
    let removal = if *is_removed { " and removes the assertion, which needs --override" } else { "" };
    let summary = format!("the write {verb} the invariant {name:?}{removal}");

    // The assertion and its counterexample reveal intentions, so they need more permissions than the summary.
    let entry = source.config_entry(Kind::Invariant, name);
    let assertion = entry.as_ref().and_then(|entry| entry.value.document::<Invariant>()?.assertions().nth(*position));
    let reads_entry = Kind::Invariant.permission(name, AccessLevel::Read).is_none_or(|need| allows(&need));
    let Some(assertion) = assertion.filter(|assertion| reads_entry && may_prove(view, *assertion, allows)) else {
        let hint =
            if assertion.is_some_and(|assertion| assertion.except_grants && assertion.mode != AssertionMode::Always) {
                ", which excepts only grants with a reason"
            } else {
                ""
            };
        return format!("{summary}{hint}; the details need mesh:read, and intentions:read for the services concerned");
    };

    let reason = match proof {
        Proof::Broken(example) => format!("For example {example}, {}", example.rule.verdict),
        Proof::Unknown(reason) => format!("No proof: {reason}"),
        Proof::Holds { .. } => String::new(),
    };
    escape_control_characters(&format!("{summary}: {}. {reason}", prove::statement(assertion)))
}

fn escape_control_characters(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// The name of each invariant for which a write from one state to the other would be refused, with the error text.
pub fn refusals(
    before: &State,
    after: &State,
    default: DefaultPolicy,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<(String, String)> {
    let named = |breach: Breach| {
        let error = refuse(before, after, std::slice::from_ref(&breach), &[], allows).err()?;
        Some((breach.invariant, error.to_string()))
    };
    prove::breaches(before, after, default).into_iter().filter_map(named).collect()
}

/// Whether a token may read all intentions that the proof of an assertion depends on.
pub fn may_prove(view: &StateView<'_>, assertion: Assertion<'_>, allows: &dyn Fn(&Permission) -> bool) -> bool {
    let reads = |service: &str| allows(&Permission::Intention(service.to_owned(), AccessLevel::Read));
    let reads_all = || {
        let entries = view.config_entries(Kind::ServiceIntentions);
        entries
            .iter()
            .map(|entry| entry.value.name())
            .chain(view.documents::<Grant>().map(|grant| grant.to.as_str()))
            .chain(view.documents::<NetworkIntentions>().map(|entry| entry.name.as_str()))
            .chain([WILDCARD])
            .all(reads)
    };

    if !prove::services_of(view, assertion.calls).iter().all(|service| reads(service.as_str())) {
        return false;
    }
    // Only `NeverThrough` also depends on the services between the caller and the destination.
    assertion.mode != AssertionMode::NeverThrough || reads_all() || reads_chains(view, assertion, &reads)
}

/// Whether a token may read the intentions of all services from which a chain of calls can lead to that of an assertion.
fn reads_chains(view: &StateView<'_>, assertion: Assertion<'_>, reads: &dyn Fn(&str) -> bool) -> bool {
    let registered =
        view.registered_services().flat_map(|service| service.proxy_identity().into_iter().chain([&service.name]));
    let named = view
        .documents::<ServiceIntentions>()
        .map(|entry| &entry.name)
        .chain(view.documents::<NetworkIntentions>().map(|entry| &entry.name))
        .chain(view.documents::<Grant>().map(|grant| &grant.to));
    // A source with a wildcard also stands for services that do not exist yet.
    let sources = view.documents::<ServiceIntentions>().flat_map(|entry| &entry.sources).map(|source| &source.name);
    let sources = sources.chain(view.documents::<Grant>().map(|grant| &grant.from));
    let known: BTreeSet<&ServiceName> =
        registered.chain(named).filter(|name| !name.is_wildcard()).chain(sources).collect();

    // Walk backwards from the destination through all services that may call a visited one.
    let mut ahead = Vec::from_iter(prove::services_of(view, assertion.calls));
    let mut seen = BTreeSet::new();
    while let Some(service) = ahead.pop() {
        if !reads(service.as_str()) {
            return false;
        }
        let others =
            known.iter().filter(|name| ***name != assertion.calls.from && !assertion.calls.except.contains(name));
        let callers = others.filter(|name| may_call(view, DefaultPolicy::Deny, name, &service) && seen.insert(**name));
        ahead.extend(callers.map(|name| (*name).clone()));
    }

    // The walk has assumed a default deny. With a default allow, any service can be a link.
    view.default_policy() == Some(DefaultPolicy::Deny)
}
