//! Measures the compiled rules of a `service-intentions` entry without compiling them. Rules repeat the conditions of
//! earlier permissions, so they can be much larger than the entry.

use serde::Serialize;
use weft_model::config_entry::ServiceIntentions;
use weft_model::intention::{Action, Permission};

use super::{compile, condition, denial};

/// The size of a caller's identity in a rule, without its name.
const IDENTITY_BYTES: usize = 100;

/// Estimates the size of an entry's compiled rules from the JSON size of their conditions. Each source counts with the
/// default policy that makes its rules larger.
pub fn compiled_bytes(entry: &ServiceIntentions) -> usize {
    let token_bytes = entry.jwt.as_ref().map_or(0, json_bytes);
    let all_callers_bytes: usize = entry.sources.iter().map(|source| source.name.as_str().len() + IDENTITY_BYTES).sum();
    let destination_bytes = denial::escaped(entry.name.as_str()).len();

    let mut total = 0;
    for source in &entry.sources {
        // Permissions in audit mode are compiled too.
        let permissions: Vec<_> =
            source.permissions.iter().map(|permission| Permission { audit: false, ..permission.clone() }).collect();
        let sizes: Vec<_> = permissions.iter().map(json_bytes).collect();
        let name_bytes =
            destination_bytes + denial::escaped(source.name.as_str()).len() + denial::escaped(&source.peer).len();

        // The rules that decide. The enforced permissions alone may be split differently, so measure both lists.
        let rule_bytes =
            |listed| of_rules(&permissions, &sizes, listed).max(of_rules(&source.permissions, &sizes, listed));
        total += name_bytes + rule_bytes(Action::Allow).max(rule_bytes(Action::Deny));
        total += token_bytes * (permissions.len() + 1);

        // The named denials. Each denial of a wildcard lists the callers to which it does not apply.
        let caller_bytes =
            if source.name.is_wildcard() { all_callers_bytes } else { source.name.as_str().len() + IDENTITY_BYTES };
        for (position, excluded) in denial::exclusions(&permissions, entry.jwt.is_some()) {
            let excluded_bytes: usize = excluded.into_iter().map(|earlier| sizes[earlier]).sum();
            total += name_bytes + caller_bytes + sizes[position] + excluded_bytes;
        }
    }
    total
}

/// The size of the result of [`compile::rules`].
fn of_rules(permissions: &[Permission], sizes: &[usize], listed: Action) -> usize {
    let halves = compile::halves(permissions, listed);
    let mut flat = 0;
    let mut excluded = 0;
    for (permission, size) in
        halves.map_or(permissions, |(first, _)| first).iter().zip(sizes).filter(|(permission, _)| !permission.audit)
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
