//! The estimated size of an entry counts each name and condition as often as the compiled rules repeat it.

use std::iter::repeat_n;

use serde_json::{Value, json};
use weft_mesh::authz::compiled_bytes;

use super::support::*;

const NAMES: usize = "api".len() + "web".len();
const IDENTITY: usize = 100 + "web".len();

#[test]
fn an_action_counts_with_its_escaped_names() {
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "a~b", "Peer": "east", "Action": "deny"}]);
    assert_eq!(compiled_bytes(&entry(sources)), NAMES + ["api", "a%7Eb", "east"].concat().len());
}

#[test]
fn a_permission_counts_again_in_each_rule_that_excludes_it() {
    let [allow, deny] = ["allow", "deny"].map(|action| on_prefix(action, "/"));
    let allow_bytes = bytes(&allow);
    let deny_bytes = bytes(&deny);
    let denial = NAMES + IDENTITY + deny_bytes;

    for (permissions, rules, denials) in [
        (json!([allow]), allow_bytes, 0),
        (json!([deny]), deny_bytes, denial),
        (json!([deny, allow, allow]), 2 * (allow_bytes + deny_bytes), denial),
        (json!([audited(deny.clone()), allow, allow]), 2 * (allow_bytes + deny_bytes), denial),
        (json!([allow, allow, deny]), deny_bytes + 2 * allow_bytes, denial + 2 * allow_bytes),
    ] {
        assert_eq!(estimate(&permissions), NAMES + rules + denials, "{permissions}");
    }
}

#[test]
fn the_second_half_of_a_long_list_excludes_the_first_half_once() {
    let allow = on_prefix("allow", "/");
    let deny = on_prefix("deny", "/admin");
    let permissions = Value::from_iter(
        [&allow, &deny, &allow]
            .into_iter()
            .zip([1, 3, 90])
            .flat_map(|(permission, count)| repeat_n(permission.clone(), count)),
    );

    // The first half has 43 permissions after those that deny.
    let rules = 91 * bytes(&allow) + (43 + 1) * 3 * bytes(&deny);
    let denials = 3 * (NAMES + IDENTITY + bytes(&deny) + bytes(&allow));
    assert_eq!(estimate(&permissions), NAMES + rules + denials);
}

#[test]
fn the_denial_of_a_wildcard_lists_all_sources() {
    let deny = on_prefix("deny", "/");
    let sources = json!([{"Name": "web", "Action": "allow"}, {"Name": "*", "Permissions": [deny]}]);

    let rule = "api*".len() + bytes(&deny);
    let denial = rule + IDENTITY + 100 + "*".len();
    assert_eq!(compiled_bytes(&entry(sources)), NAMES + rule + denial);
}

#[test]
fn a_token_counts_for_each_permission_and_for_its_denial() {
    let mut entry =
        entry(json!([{"Name": "web", "Permissions": [on_prefix("allow", "/a"), on_prefix("allow", "/b")]}]));
    let without_token = compiled_bytes(&entry);

    entry.jwt = serde_json::from_value(jwt("okta")).unwrap();
    assert_eq!(compiled_bytes(&entry), without_token + 3 * bytes(&jwt("okta")));
}

fn estimate(permissions: &Value) -> usize {
    compiled_bytes(&entry(json!([{"Name": "web", "Permissions": permissions}])))
}

fn bytes(value: &Value) -> usize {
    value.to_string().len()
}
