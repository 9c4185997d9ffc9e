//! In a long list of permissions the first match still decides, although its rules share their exclusions.

use std::iter::repeat_n;

use serde_json::{Value, json};
use weft_mesh::authz::{Expr, Terms, compile, evaluate, evaluate_denials};
use weft_model::intention::{Action, Intention};

use super::support::*;

const UNGUARDED: Terms = Terms { guard_paths: false, ..HTTP_DENY };

#[test]
fn the_first_enforced_permission_that_matches_decides() {
    // A path matches the permission at its position, and those 21 and 42 places later.
    let path = |position: usize| format!("/{}/", position % 21);
    let action = |position: usize| [Action::Allow, Action::Deny][position % 2];
    let is_audit = |position: usize| [2, 3, 4, 5, 25, 26].contains(&position);
    let permissions = (0..63).map(|position| {
        let permission = on_prefix(action(position).as_str(), &path(position));
        if is_audit(position) { audited(permission) } else { permission }
    });
    let intentions = [of_web(permissions.collect())];

    for terms in [HTTP_DENY, HTTP_ALLOW] {
        let compiled = compile(&intentions, Terms { guard_paths: false, ..terms }, OWN);
        for start in 0..21 {
            let first = (start..63).step_by(21).find(|position| !is_audit(*position)).unwrap();
            let request = get(&path(start));
            assert_eq!(evaluate(&compiled, &id("web"), Some(&request)), action(first), "{start}");

            let rule = (action(first) == Action::Deny).then(|| format!("web~api#{first}@7"));
            assert_eq!(evaluate_denials(&compiled, &id("web"), &request), rule.as_deref());
        }
    }
}

#[test]
fn the_second_half_shares_one_rule_above_256_exclusions() {
    for (denying, allowing, rules) in [(16, 16, 16), (17, 16, 1), (8, 32, 32), (8, 34, 14)] {
        let intention = list(repeat_n("deny", denying).chain(repeat_n("allow", allowing)));
        assert_eq!(compile(&[intention], UNGUARDED, OWN).layer7[0].rules.len(), rules, "{denying} {allowing}");
    }
}

#[test]
fn a_half_that_allows_nothing_adds_no_rule() {
    let intention = list(repeat_n("allow", 17).chain(repeat_n("deny", 17)));
    assert_eq!(compile(&[intention], UNGUARDED, OWN).layer7[0].rules.len(), 17);
}

#[test]
fn permissions_in_audit_mode_need_no_exclusions() {
    let denying = repeat_n(audited(on_prefix("deny", "/a")), 20);
    let intention = of_web(denying.chain(repeat_n(on_prefix("allow", "/"), 20)).collect());
    assert_eq!(compile(&[intention], UNGUARDED, OWN).layer7[0].rules.len(), 20);
}

#[test]
fn denials_exclude_allowed_requests_up_to_1000_pairs_or_if_a_token_is_needed() {
    let with_allowing = |count| list(repeat_n("allow", count).chain(repeat_n("deny", 20)));
    for (intention, excludes) in
        [(with_allowing(50), true), (with_allowing(51), false), (needing_token(with_allowing(51)), true)]
    {
        let compiled = compile(&[intention], UNGUARDED, OWN);
        assert_eq!(matches!(compiled.denials[0].condition, Expr::All(_)), excludes);
    }
}

#[test]
fn positions_have_leading_zeros_in_lists_of_more_than_100() {
    for (count, name) in [(100, "web~api#2@7"), (101, "web~api#002@7"), (1000, "web~api#002@7")] {
        let mut permissions = vec![on_prefix("deny", "/a"); 2];
        permissions.resize(count, on_prefix("deny", "/"));

        let compiled = compile(&[of_web(json!(permissions))], UNGUARDED, OWN);
        assert_eq!(compiled.denials[2].name, name);
        if count <= 101 {
            assert_eq!(evaluate_denials(&compiled, &id("web"), &get("/b")), Some(name));
        }
    }
}

/// An intention with one path for each action.
fn list<'a>(actions: impl Iterator<Item = &'a str>) -> Intention {
    of_web(Value::from_iter(actions.enumerate().map(|(position, action)| on_prefix(action, &format!("/{position}/")))))
}
