//! Which targets of a leg get its calls now.

use weft_model::discovery_chain::Target;

/// What is known about each target of a leg, for one caller.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "all fields are functions")]
pub struct TargetStates<'a> {
    pub is_up: &'a dyn Fn(&Target) -> bool,
    /// Whether the target refuses the [handshake](super::Guard::refuses_handshake).
    pub refuses: &'a dyn Fn(&Target) -> bool,
    /// Whether the caller's proxy [lacks the endpoints](crate::plan::is_hidden_from) of the target.
    pub is_hidden: &'a dyn Fn(&Target) -> bool,
}

/// The targets that decide about the calls: the first one that is up, and the next one after each that refuses. A proxy
/// does not fail over from a hidden target. It skips a hidden failover target, which decides only if no other one is up.
#[must_use]
pub fn taken<'t>(targets: &[&'t Target], states: TargetStates<'_>) -> Vec<&'t Target> {
    let TargetStates { is_up, refuses, is_hidden } = states;
    if let Some(first) = targets.first().filter(|first| is_hidden(first)) {
        return vec![first];
    }
    let (mut hidden, known): (Vec<_>, Vec<_>) =
        targets.iter().copied().filter(|target| is_up(target)).partition(|target| is_hidden(target));
    if known.is_empty() {
        hidden.truncate(1);
        return hidden;
    }
    let mut goes_on = true;
    known
        .into_iter()
        .take_while(|target| std::mem::replace(&mut goes_on, target.is_guarded() && refuses(target)))
        .collect()
}
