//! Measures the compiled rules of a `service-intentions` entry without compiling them. Rules repeat the conditions of
//! earlier permissions, so they can be much larger than the entry.

use serde::Serialize;
use weft_model::config_entry::ServiceIntentions;
use weft_model::intention::{Action, Permission};

use super::{compile, condition, denial};

/// The size of a caller's identity in a rule, without its name.
const IDENTITY_BYTES: usize = 100;

/// The size of all conditions in the rules as JSON, with the default policy that makes them larger.
pub(crate) fn compiled_bytes(entry: &ServiceIntentions) -> usize {
    let token = entry.jwt.as_ref().map_or(0, json_bytes);
    let mut total = 0;
    let all_callers: usize = entry.sources.iter().map(|source| source.name.as_str().len() + IDENTITY_BYTES).sum();
    let destination = denial::escaped(entry.name.as_str()).len();
    for source in &entry.sources {
        // Permissions in audit mode are compiled too.
        let permissions: Vec<_> =
            source.permissions.iter().map(|one| Permission { audit: false, ..one.clone() }).collect();
        let sizes: Vec<_> = permissions.iter().map(json_bytes).collect();
        // The enforced permissions alone may be split otherwise.
        let of_both =
            |listed| of_rules(&permissions, &sizes, listed).max(of_rules(&source.permissions, &sizes, listed));
        let [allowing, denying] = [Action::Allow, Action::Deny].map(of_both);
        let name = destination + denial::escaped(source.name.as_str()).len() + denial::escaped(&source.peer).len();
        // Each denial of the wildcard lists the callers to which it does not apply.
        let callers = if source.name.is_wildcard() { all_callers } else { source.name.as_str().len() + IDENTITY_BYTES };
        for (position, excluded) in denial::exclusions(&permissions, entry.jwt.is_some()) {
            total +=
                name + callers + sizes[position] + excluded.into_iter().map(|earlier| sizes[earlier]).sum::<usize>();
        }
        total += name + allowing.max(denying) + token * (permissions.len() + 1);
    }
    total
}

/// The size of the result of [`compile::rules`].
fn of_rules(permissions: &[Permission], sizes: &[usize], listed: Action) -> usize {
    let halves = compile::halves(permissions, listed);
    let mut flat = 0;
    let mut excluded = 0;
    for (permission, size) in
        halves.map_or(permissions, |(first, _)| first).iter().zip(sizes).filter(|(one, _)| !one.audit)
    {
        if condition::action(permission) == listed { flat += size + excluded } else { excluded += size }
    }
    halves.map_or(flat, |(first, second)| {
        of_rules(first, sizes, listed) + excluded + of_rules(second, &sizes[first.len()..], listed)
    })
}

fn json_bytes(value: &impl Serialize) -> usize {
    weft_codec::json::to_vec(value).map_or(0, |json| json.len())
}
