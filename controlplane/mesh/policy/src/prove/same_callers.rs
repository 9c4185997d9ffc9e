//! Whether one service can take over the calls of another one, for canaries.

use std::collections::BTreeSet;

use weft_mesh::authz::space::{self, Budget};
use weft_mesh::call::{Basis, Guard, Router};
use weft_model::ServiceName;
use weft_model::config_entry::{Grant, Protocol};
use weft_model::intention::DefaultPolicy;
use weft_state::StateView;

use super::text;

/// Checks that the service `new` decides about the calls for `called` as `old` does. It may admit further callers that have
/// nothing to do with `called`. The views are those of the states in which each service gets the calls.
pub(crate) fn same_callers(
    [before, after]: [&StateView<'_>; 2],
    default: DefaultPolicy,
    called: &str,
    [old, new]: [&ServiceName; 2],
) -> Result<(), String> {
    let declared = Router::new(before).declared().into_iter().filter(|call| call.to == called && call.uses_chain());
    let declared = declared.map(|call| call.from.service).collect();
    let is_granted = before.documents::<Grant>().next().is_some();
    // The services must agree now, and after the end of all grants.
    [true].into_iter().chain(is_granted.then_some(false)).try_for_each(|has_grants| {
        let was = Guard::of(before, default, (old, Basis::Registrations), &|_| has_grants);
        let is = Guard::of(after, default, (new, Basis::Registrations), &|_| has_grants);
        compare((old, &was), (new, &is), &declared)
    })
}

fn compare(
    (old, was): (&ServiceName, &Guard),
    (new, is): (&ServiceName, &Guard),
    declared: &BTreeSet<ServiceName>,
) -> Result<(), String> {
    if let Some(port) = was.ports.names().find(|port| is.ports.names().all(|other| other != *port)) {
        return Err(format!("{new} lacks the port {port} of {old}"));
    }
    let known = BTreeSet::from_iter(was.callers());
    let mut budget = Budget::default();
    for caller in &known | &is.callers().collect() {
        let [of_old, of_new] = [was, is].map(|guard| guard.policy(&caller, Protocol::Http));
        let mut difference = |allowing, denying| {
            let found = space::difference(allowing, denying, &mut budget);
            let found =
                found.map_err(|why| format!("it is not known whether {new} admits {caller} as {old} does: {why}"))?;
            Ok::<_, String>(found.map(|request| text::call(Some(&request))))
        };
        if let Some(call) = difference(of_old, of_new)? {
            return Err(format!(
                "{new} refuses {caller}, which {old} admits (for example {call}): give {new} the intentions of {old}"
            ));
        }
        if (known.contains(&caller) || declared.contains(&caller.service))
            && let Some(call) = difference(of_new, of_old)?
        {
            return Err(format!(
                "{new} admits {caller}, which {old} refuses (for example {call}): give {new} the intentions of {old}"
            ));
        }
    }
    Ok(())
}
