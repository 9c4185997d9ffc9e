//! Whether one service can take over the calls of another one, for canaries.

use std::collections::BTreeSet;

use weft_mesh::authz::space::{self, Budget, Unknown};
use weft_mesh::call::{Basis, Guard, Router};
use weft_model::ServiceName;
use weft_model::config_entry::{Grant, Protocol};
use weft_model::intention::DefaultPolicy;
use weft_state::StateView;

use super::text;

/// Why the service `new` cannot take over the calls of the service `old`.
#[derive(Debug, thiserror::Error)]
pub enum CallerMismatch {
    #[error("{new} lacks the port {port} of {old}")]
    MissingPort { old: ServiceName, new: ServiceName, port: String },
    #[error("it is not known whether {new} admits {caller} as {old} does: {why}")]
    Unknown { old: ServiceName, new: ServiceName, caller: String, why: Unknown },
    #[error("{new} refuses {caller}, which {old} admits (for example {call}): give {new} the intentions of {old}")]
    Refuses { old: ServiceName, new: ServiceName, caller: String, call: String },
    #[error("{new} admits {caller}, which {old} refuses (for example {call}): give {new} the intentions of {old}")]
    Admits { old: ServiceName, new: ServiceName, caller: String, call: String },
}

/// Checks that the service `new` decides about the calls for `called` as `old` does. It may admit further callers that have
/// nothing to do with `called`. The views are those of the states in which each service gets the calls.
pub(crate) fn same_callers(
    [before, after]: [&StateView<'_>; 2],
    default: DefaultPolicy,
    called: &str,
    [old, new]: [&ServiceName; 2],
) -> Result<(), CallerMismatch> {
    let declared = Router::new(before).declared().into_iter().filter(|call| call.to == called && call.uses_chain());
    let declared = declared.map(|call| call.from.service).collect();
    let is_granted = before.documents::<Grant>().next().is_some();
    let compare_rules = |has_grants: bool| {
        let was = Guard::of(before, default, (old, Basis::Registrations), &|_| has_grants);
        let is = Guard::of(after, default, (new, Basis::Registrations), &|_| has_grants);
        compare(&was, &is, &declared)
    };

    // The services must agree now, and after the end of all grants.
    compare_rules(true)?;
    if is_granted {
        compare_rules(false)?;
    }
    Ok(())
}

/// Checks that the new service has the ports of the old one, and decides alike about each caller. It may allow more
/// only to callers that the old rules do not name, and that have not `declared` an upstream or a route.
///
/// The services are the two versions of a canary. A guard holds the intentions and ports of one of them.
fn compare(old_guard: &Guard, new_guard: &Guard, declared: &BTreeSet<ServiceName>) -> Result<(), CallerMismatch> {
    let old = old_guard.service.clone();
    let new = new_guard.service.clone();
    if let Some(port) = old_guard.ports.names().find(|port| new_guard.ports.names().all(|other| other != *port)) {
        return Err(CallerMismatch::MissingPort { old, new, port: port.clone() });
    }

    let known = BTreeSet::from_iter(old_guard.callers());
    let mut budget = Budget::default();
    for caller in &known | &new_guard.callers().collect() {
        let old_policy = old_guard.policy(&caller, Protocol::Http);
        let new_policy = new_guard.policy(&caller, Protocol::Http);
        // Finds a request that the first policy allows and the second one denies.
        let mut difference = |allowing, denying| match space::difference(allowing, denying, &mut budget) {
            Ok(example) => Ok(example.map(|request| text::call(Some(&request)))),
            Err(why) => {
                Err(CallerMismatch::Unknown { old: old.clone(), new: new.clone(), caller: caller.to_string(), why })
            }
        };

        if let Some(call) = difference(old_policy, new_policy)? {
            return Err(CallerMismatch::Refuses { old, new, caller: caller.to_string(), call });
        }
        if (known.contains(&caller) || declared.contains(&caller.service))
            && let Some(call) = difference(new_policy, old_policy)?
        {
            return Err(CallerMismatch::Admits { old, new, caller: caller.to_string(), call });
        }
    }
    Ok(())
}
