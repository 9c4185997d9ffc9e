//! The grants that a proof leaves out.

use std::collections::BTreeSet;

use weft_model::config_entry::{Assertion, AssertionMode, Grant};
use weft_state::StateView;

/// The names of grants that count as absent.
pub(super) type Ignored = BTreeSet<String>;

/// The grants that an assertion is not about. `always` has to hold after the end of each.
pub(super) fn excepted(view: &StateView<'_>, assertion: Assertion<'_>) -> Ignored {
    names(view, |grant| {
        assertion.mode == AssertionMode::Always || (assertion.except_grants && !grant.reason.is_empty())
    })
}

/// The grants that a write leaves as they are. They would hide what the write does after their end.
pub(super) fn unchanged(before: &StateView<'_>, after: &StateView<'_>) -> Ignored {
    names(after, |grant| before.document(&grant.name) == Some(grant))
}

/// The grants to leave out when two states are compared: first the [`unchanged`] ones, and then none, because a write can
/// also route calls to or from a grant.
pub(super) fn variants([before, after]: &[StateView<'_>; 2]) -> Vec<Ignored> {
    let mut variants = vec![unchanged(before, after), Ignored::new()];
    variants.dedup();
    variants
}

pub(super) fn names(view: &StateView<'_>, selects: impl Fn(&Grant) -> bool) -> Ignored {
    view.documents::<Grant>().filter(|grant| selects(grant)).map(|grant| grant.name.clone()).collect()
}
