//! Revoked certificates.

use std::sync::Arc;

use weft_model::revocation::{RevocationOp, RevokedHolder};

use super::*;

#[test]
fn a_revoked_holder_is_refused_whichever_rule_allows_its_service() {
    for default in [Allow, Deny] {
        for entry in [
            intentions(json!([{"Name": "web", "Action": "allow"}])),
            intentions(json!([{"Name": "*", "Action": "allow"}])),
            intentions(json!([on_path("web", "allow"), on_path("job", "allow")])),
            grant("web"),
        ] {
            let rules = for_envoy(&authorization(default, [entry, revocation_of_web()]));
            assert!(held_by(2, OWN).passes(&rules), "{rules:?}");
            assert!(!held_by(1, OWN).passes(&rules), "{rules:?}");
        }
    }
}

#[test]
fn a_revocation_applies_only_in_its_trust_domain() {
    assert!(held_by(1, "east.consul").passes(&for_envoy(&authorization(Allow, [revocation_of_web()]))));
}

#[test]
fn a_revocation_changes_neither_the_rules_of_other_callers_nor_those_of_other_proxies() {
    let entry = || intentions(json!([on_path("job", "allow"), on_path("web", "allow")]));
    let before = authorization(Deny, [entry()]);
    let after = authorization(Deny, [entry(), revocation_of_web()]);

    let of_job = "consul-intentions-layer7-0";
    assert_eq!(for_envoy(&after).policies[of_job], for_envoy(&before).policies[of_job]);
    for form in [ListenerForm::BuiltInProxy, ListenerForm::Proxyless] {
        assert_eq!(rules(&after, form, RevokedSearch::Lua), rules(&before, form, RevokedSearch::Lua));
    }
}

#[test]
fn more_than_32_holders_are_grouped_by_up_to_four_digits() {
    // The holders are the multiples of a step.
    for (count, step, expected) in [
        (32, 1 << 56, vec![32]),
        (33, 1 << 56, vec![3, 16]),
        (33, 1 << 52, vec![1, 3, 16]),
        (33, 1 << 44, vec![1, 1, 1, 3, 16]),
        (33, 2, vec![1, 1, 1, 1, 33]),
    ] {
        let numbers = (0..count).map(|position: u64| position * step);
        let tree = search_by_rules(&Vec::from_iter(numbers.clone().map(holder)), 1);

        assert_eq!(widths(&tree), expected);
        for number in numbers {
            assert!(held_by(number, OWN).is(&tree), "{number:x}");
            assert!(!held_by(number + 1, OWN).is(&tree), "{number:x}");
        }
    }
}

#[test]
fn the_script_has_the_holders_as_one_lua_string() {
    let listed = [*b"\x001\n\r\"\\a\xff", *b"abcdefgh"].map(|bytes| holder(u64::from_be_bytes(bytes)));
    let script = search_script(&listed);
    assert!(script.starts_with(b"local holders = \"\\0001\\010\\013\\034\\092a\xffabcdefgh\"\n"));
    assert!(String::from_utf8_lossy(&script).contains("function envoy_match("));

    let sent = search_by_script(&listed).encode_to_vec();
    assert!(sent.windows(script.len()).any(|bytes| bytes == script));
    assert!(String::from_utf8_lossy(&sent).contains("envoy.string_matcher.lua"));
}

fn holder(short: u64) -> Holder {
    Holder::new(u128::from(short) << 64)
}

/// Revokes holder 1.
fn revocation_of_web() -> Command {
    let row = RevokedHolder { services: vec!["web".into()], until: Timestamp(1 << 60), ..RevokedHolder::default() };
    RevocationOp::Merge(vec![(holder(1), Arc::new(row))]).into()
}

fn held_by(short: u64, domain: &str) -> Call {
    let mut call = call("web", &[domain], "/a");
    call.names.push(format!("CN=web,OU={}", holder(short)));
    call
}

/// The number of alternatives on each level of the way to the first holder.
fn widths(tree: &Principal) -> Vec<usize> {
    match &tree.identifier {
        Some(principal::Identifier::OrIds(set)) => [vec![set.ids.len()], widths(&set.ids[0])].concat(),
        Some(principal::Identifier::AndIds(set)) => set.ids.iter().flat_map(widths).collect(),
        Some(_) | None => Vec::new(),
    }
}
