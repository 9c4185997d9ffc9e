//! The invariants that a write would break.

use std::collections::BTreeSet;

use weft_model::config_entry::{Assertion, Invariant, Kind};
use weft_model::intention::DefaultPolicy;
use weft_names::namespace;
use weft_state::history::Subject;
use weft_state::{State, StateView};

use super::grants::{self, Ignored};
use super::{Proof, Prover, Unknown};

/// An assertion of an invariant that a write breaks, or that cannot be proven after it.
#[derive(Clone, Debug, PartialEq)]
pub struct Breach {
    /// The name of the invariant.
    pub invariant: String,
    /// The position of the assertion in [`Invariant::assertions`].
    pub position: usize,
    /// Whether the write also removes the assertion. `position` is then that in the former invariant.
    pub is_removed: bool,
    /// Never [`Proof::Holds`].
    pub proof: Proof,
}

/// The first breach of each invariant of the state `after`, and then of the assertions that the write removes. A caller
/// for which a stored assertion is broken in `before` too does not count, so that a broken invariant blocks neither its
/// repair nor unrelated writes.
#[must_use]
pub fn breaches(before: &State, after: &State, default: DefaultPolicy) -> Vec<Breach> {
    let differences = after.differences(before);
    let changes_rules = differences.iter().any(|one| !matches!(one.subject, Subject::Entry(Kind::Invariant, _)));
    // The invariant of one team refuses no write of another team.
    let binds = |invariant: &Invariant| {
        let is_foreign = |subject: &Subject, own| matches!(subject, Subject::Entry(_, name) if ![own, namespace::DEFAULT, "*"].contains(&namespace::split(name).0));
        invariant.namespace().is_none_or(|own| !differences.iter().all(|one| is_foreign(&one.subject, own)))
    };
    let before = StateView::untracked(before);
    let after = StateView::untracked(after);
    let first_breach = |invariant: &Invariant, is_removed: bool| {
        let other = if is_removed { &after } else { &before }.config_entry(Kind::Invariant, &invariant.name);
        let other = other.as_ref().and_then(|other| other.value.document::<Invariant>());
        invariant.assertions().enumerate().find_map(|(position, assertion)| {
            let is_kept = other.is_some_and(|other| other.assertions().any(|known| known == assertion));
            if is_removed && is_kept {
                return None;
            }
            // The result would tell a team about the intentions of another one.
            let leaves = |view, own| super::services_of(view, assertion.calls).iter().any(|it| it.namespace() != own);
            let proof = match invariant.namespace().filter(|own| leaves(&after, *own)) {
                Some(own) if is_kept && leaves(&before, own) => return None,
                Some(own) => Proof::Unknown(Unknown::new(&format!(
                    "the routes of {} leave the namespace {own}",
                    assertion.calls.to
                ))),
                None => breach((is_kept || is_removed).then_some(&before), &after, default, assertion)?,
            };
            Some(Breach { invariant: invariant.name.clone(), position, is_removed, proof })
        })
    };
    let current = after.config_entries(Kind::Invariant).into_iter().map(|entry| (entry, false));
    // A write of invariants alone may remove any assertion, also one that cannot be proven.
    let former =
        before.config_entries(Kind::Invariant).into_iter().filter(|_| changes_rules).map(|entry| (entry, true));
    current
        .chain(former)
        .filter_map(|(entry, is_removed)| first_breach(entry.value.document().filter(|it| binds(it))?, is_removed))
        .collect()
}

/// The names of the invariants that the grants of a write pass only because of `ExceptGrants`.
#[must_use]
pub fn exceptions(before: &State, after: &State, default: DefaultPolicy) -> Vec<String> {
    let before = StateView::untracked(before);
    let after = StateView::untracked(after);
    let is_passed = |one: Assertion<'_>| {
        breach(Some(&before), &after, default, Assertion { except_grants: false, ..one }).is_some()
    };
    let passed = after.documents::<Invariant>().filter(|one| one.except_grants && one.assertions().any(is_passed));
    passed.map(|invariant| invariant.name.clone()).collect()
}

fn breach(
    before: Option<&StateView<'_>>,
    after: &StateView<'_>,
    default: DefaultPolicy,
    assertion: Assertion<'_>,
) -> Option<Proof> {
    let prover = |view, ignored: &Ignored| Prover::new(view, default, assertion, ignored);
    let none = Ignored::new();
    first_new(before.map(|before| prover(before, &none)), prover(after, &none)).or_else(|| {
        // A grant that breaks the assertion excuses neither an intention nor a further grant, which can outlast it.
        let before = before?;
        let former = Some(grants::names(before, |_| true)).filter(|names| !names.is_empty())?;
        first_new(Some(prover(before, &former)), prover(after, &grants::unchanged(before, after)))
    })
}

/// The first refutation in `after` that `before` does not excuse.
fn first_new(mut before: Option<Prover<'_>>, mut after: Prover<'_>) -> Option<Proof> {
    if !after.follows_chains() && before.as_ref().is_some_and(|before| before.inputs == after.inputs) {
        return None;
    }
    // A caller whose intention the write deletes is among the others afterwards, who may have been allowed before.
    let former: BTreeSet<_> = before.iter().flat_map(Prover::callers).collect();
    let mut callers = after.callers();
    callers.extend(&former - &callers.iter().cloned().collect());
    let found = callers.into_iter().find_map(|caller| {
        let proof = match after.refute(&caller) {
            Ok(found) => Proof::Broken(Box::new(found?)),
            Err(unknown) => Proof::Unknown(unknown),
        };
        (!before.as_mut().is_some_and(|before| before.excuses(&caller, &proof))).then_some(proof)
    });
    found.or_else(|| after.opened_since(before.as_mut()?))
}
