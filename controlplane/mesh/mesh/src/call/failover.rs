//! Which targets of a leg get its calls now.

use weft_model::discovery_chain::Target;

/// Which proxies of a caller [lack the endpoints](crate::plan::hidden_from) of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hidden {
    FromNone,
    FromSome,
    FromAll,
}

/// What is known about each target of a leg, for one caller.
#[derive(Clone, Copy)]
#[allow(missing_debug_implementations, reason = "all fields are functions")]
pub struct TargetStates<'a> {
    pub is_up: &'a dyn Fn(&Target) -> bool,
    /// Whether the target is up only as a [last resort](crate::last_resort).
    pub is_last_resort: &'a dyn Fn(&Target) -> bool,
    /// Whether the target refuses the [handshake](super::Guard::refuses_handshake).
    pub refuses: &'a dyn Fn(&Target) -> bool,
    pub hidden: &'a dyn Fn(&Target) -> Hidden,
}

/// The targets that decide about the calls of any proxy of the caller, in the order of the leg.
#[derive(Debug)]
pub struct Taken<'t> {
    pub targets: Vec<&'t Target>,
    /// Whether the isolated proxies take other targets than the remaining ones.
    pub depends_on_proxy: bool,
}

/// The targets that decide about the calls: the first one that is up, and the next one after each that refuses. A proxy
/// does not fail over from a hidden target. It skips a hidden failover target, which decides only if no other one is up.
#[must_use]
pub fn taken<'t>(targets: &[&'t Target], states: TargetStates<'_>) -> Taken<'t> {
    let isolated = taken_by_proxy(targets, states, &|target| (states.hidden)(target) != Hidden::FromNone);
    if targets.iter().all(|target| (states.hidden)(target) != Hidden::FromSome) {
        return Taken { targets: isolated, depends_on_proxy: false };
    }
    let others = taken_by_proxy(targets, states, &|target| (states.hidden)(target) == Hidden::FromAll);
    let is_taken = |target: &&Target| isolated.contains(target) || others.contains(target);
    Taken { targets: targets.iter().copied().filter(is_taken).collect(), depends_on_proxy: isolated != others }
}

/// The targets that one proxy tries, in order, until one accepts its handshake.
///
/// A target is hidden if the proxy is isolated and does not get its endpoints, because intentions deny the calls. The
/// proxy does not fail over from a hidden first target. It skips later ones, which decide only if no other one is up.
fn taken_by_proxy<'t>(
    targets: &[&'t Target],
    TargetStates { is_up, is_last_resort, refuses, .. }: TargetStates<'_>,
    is_hidden: &dyn Fn(&Target) -> bool,
) -> Vec<&'t Target> {
    if let Some(first) = targets.first().filter(|first| is_hidden(first)) {
        return vec![first];
    }

    let (mut hidden, mut known): (Vec<_>, Vec<_>) =
        targets.iter().copied().filter(|target| is_up(target)).partition(|target| is_hidden(target));
    if known.is_empty() {
        hidden.truncate(1);
        return hidden;
    }

    known.sort_by_key(|target| is_last_resort(target));

    let mut taken = Vec::new();
    for target in known {
        taken.push(target);
        // The intentions of this mesh apply only to guarded targets: not to peers, nor to plain backends.
        if !(target.is_guarded() && refuses(target)) {
            break;
        }
    }
    taken
}
