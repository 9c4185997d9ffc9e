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
    let written: Vec<Subject> = after.differences(before).into_iter().map(|difference| difference.subject).collect();
    let write = Write { before: StateView::untracked(before), after: StateView::untracked(after), default };

    let mut breaches = Vec::new();
    let mut check = |view: &StateView<'_>, is_removed: bool| {
        for entry in view.config_entries(Kind::Invariant) {
            if let Some(invariant) = entry.value.document()
                && applies_to(invariant, &written)
            {
                breaches.extend(write.first_breach(invariant, is_removed));
            }
        }
    };
    check(&write.after, false);

    // A write of invariants alone may remove any assertion, even one that cannot be proven.
    let changes_rules = written.iter().any(|subject| !matches!(subject, Subject::Entry(Kind::Invariant, _)));
    if changes_rules {
        check(&write.before, true);
    }
    breaches
}

/// Whether an invariant can refuse a write. That of a namespace never refuses one that stays within other teams' namespaces.
fn applies_to(invariant: &Invariant, written: &[Subject]) -> bool {
    let Some(home) = invariant.namespace() else { return true };
    written.iter().any(|subject| {
        let Subject::Entry(_, name) = subject else { return true };
        [home, namespace::DEFAULT, "*"].contains(&namespace::split(name).0)
    })
}

/// The states before and after a write.
struct Write<'a> {
    before: StateView<'a>,
    after: StateView<'a>,
    default: DefaultPolicy,
}

impl Write<'_> {
    /// The first assertion of an invariant that the write breaks. With `is_removed`, `invariant` is the version before the
    /// write, and only the assertions that the write removes are checked.
    fn first_breach(&self, invariant: &Invariant, is_removed: bool) -> Option<Breach> {
        let Self { before, after, default } = self;
        let other_state = if is_removed { after } else { before };
        let other_entry = other_state.config_entry(Kind::Invariant, &invariant.name);
        let other_version = other_entry.as_ref().and_then(|entry| entry.value.document::<Invariant>());

        for (position, assertion) in invariant.assertions().enumerate() {
            // Whether the assertion exists both before and after the write.
            let is_kept = other_version.is_some_and(|other| other.assertions().any(|known| known == assertion));
            if is_removed && is_kept {
                continue;
            }

            let proof = if let Some(home) = invariant.namespace()
                && leaves_namespace(after, assertion, home)
            {
                // A proof would tell one team about the intentions of another, so such routes must not be introduced.
                if is_kept && leaves_namespace(before, assertion, home) {
                    continue;
                }
                let reason = format!("the routes of {} leave the namespace {home}", assertion.calls.to);
                Some(Proof::Unknown(Unknown::new(&reason)))
            } else {
                // Only an assertion that existed before can be excused by having been broken already.
                let baseline = (is_kept || is_removed).then_some(before);
                breach(baseline, after, *default, assertion)
            };
            if let Some(proof) = proof {
                return Some(Breach { invariant: invariant.name.clone(), position, is_removed, proof });
            }
        }
        None
    }
}

fn leaves_namespace(view: &StateView<'_>, assertion: Assertion<'_>, namespace: &str) -> bool {
    super::services_of(view, assertion.calls).iter().any(|service| service.namespace() != namespace)
}

/// The names of the invariants that the grants of a write pass only because of `ExceptGrants`.
#[must_use]
pub fn exceptions(before: &State, after: &State, default: DefaultPolicy) -> Vec<String> {
    let before = StateView::untracked(before);
    let after = StateView::untracked(after);
    let is_passed = |assertion: Assertion<'_>| {
        breach(Some(&before), &after, default, Assertion { except_grants: false, ..assertion }).is_some()
    };
    let passed = after
        .documents::<Invariant>()
        .filter(|invariant| invariant.except_grants && invariant.assertions().any(is_passed));
    passed.map(|invariant| invariant.name.clone()).collect()
}

/// Why an assertion is not proven in `after`, unless `before` had the same flaw.
fn breach(
    before: Option<&StateView<'_>>,
    after: &StateView<'_>,
    default: DefaultPolicy,
    assertion: Assertion<'_>,
) -> Option<Proof> {
    let prover = |view, ignored: &Ignored| Prover::new(view, default, assertion, ignored);
    let none = Ignored::new();
    if let Some(proof) = first_new(before.map(|before| prover(before, &none)), prover(after, &none)) {
        return Some(proof);
    }

    // Compare again without the existing grants. A grant that breaks the assertion excuses neither an intention nor
    // another grant, which can outlast it.
    let before = before?;
    let former = grants::names(before, |_| true);
    if former.is_empty() {
        return None;
    }
    first_new(Some(prover(before, &former)), prover(after, &grants::unchanged(before, after)))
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

    for caller in callers {
        let proof = match after.refute(&caller) {
            Ok(None) => continue,
            Ok(Some(example)) => Proof::Broken(Box::new(example)),
            Err(unknown) => Proof::Unknown(unknown),
        };
        let is_excused = before.as_mut().is_some_and(|before| before.excuses(&caller, &proof));
        if !is_excused {
            return Some(proof);
        }
    }
    after.opened_since(before.as_mut()?)
}
