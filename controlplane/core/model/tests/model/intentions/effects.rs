//! What an intention enforces: its precedence, audit mode, and the denial that it implies for other namespaces.

use std::time::Duration;

use weft_model::Timestamp;
use weft_model::config_entry::{ServiceIntentions, Source};
use weft_model::intention::Action::{Allow, Deny};
use weft_model::intention::{Action, DefaultPolicy, GrantId, Intention, JwtRequirement, Legacy, Permission, Rule};

fn stored(source: Source, destination: &str) -> Intention {
    let mut entry =
        ServiceIntentions { name: destination.into(), sources: vec![source], ..ServiceIntentions::default() };
    entry.normalize();
    entry.intentions(3, 7).next().unwrap()
}

fn intention(source: &str, destination: &str, action: Action) -> Intention {
    stored(Source { name: source.into(), action: Some(action), ..Source::default() }, destination)
}

fn permissions(audits: &[bool]) -> Vec<Permission> {
    audits.iter().map(|&audit| Permission { action: Some(Allow), audit, ..Permission::default() }).collect()
}

fn grant() -> GrantId {
    GrantId { name: "incident".into(), end: Timestamp(0).plus(Duration::from_millis(86_401_500)) }
}

#[test]
fn the_destination_counts_more_than_the_source() {
    for (destination, expected) in [("a/db", [9, 8, 7]), ("a/*", [6, 5, 4]), ("*/*", [3, 2, 1])] {
        assert_eq!(["web", "*", "*/*"].map(|source| intention(source, destination, Allow).precedence), expected);
    }
}

#[test]
fn actions_have_consuls_names() {
    assert_eq!([Allow, Deny].map(Action::as_str), ["allow", "deny"]);
    assert_eq!([DefaultPolicy::Allow, DefaultPolicy::Deny].map(DefaultPolicy::as_str), ["allow", "deny"]);
}

#[test]
fn a_source_without_a_rule_is_denied() {
    assert_eq!(Source::default().rule(), Rule::Action(Deny));
}

#[test]
fn a_denial_for_a_wildcard_extends_to_all_namespaces() {
    for (source, destination, wide_source, wide_destination) in
        [("*", "db", "*/*", "db"), ("web", "*", "web", "*/*"), ("*", "*", "*/*", "*/*")]
    {
        let denial = intention(source, destination, Deny);
        let implied = denial.implied().unwrap();

        assert_eq!((implied.source.as_str(), implied.destination.as_str()), (wide_source, wide_destination));
        assert!(implied.is_implied());
        assert!(!denial.is_implied());
        assert!(!intention(wide_source, wide_destination, Deny).is_implied());
    }
}

#[test]
fn exact_names_namespaces_and_plain_allows_imply_nothing() {
    for (source, destination, action) in [
        ("web", "db", Deny),
        ("*", "db", Allow),
        ("web", "*", Allow),
        ("*", "a/db", Deny),
        ("a/web", "*", Deny),
        ("*/*", "*", Deny),
    ] {
        assert_eq!(intention(source, destination, action).implied(), None, "{source} => {destination}");
    }
}

#[test]
fn a_conditional_allow_implies_a_plain_denial_that_is_enforced_with_it() {
    let allow = Intention {
        source_peer: "east".into(),
        legacy: Some(Legacy::default()),
        grant: Some(Box::new(grant())),
        ..intention("*", "db", Allow)
    };

    for (restricting, is_audit) in [
        (Intention { jwt: Some(JwtRequirement::default()), ..allow.clone() }, false),
        (Intention { rule: Rule::Permissions(permissions(&[false, true])), ..allow.clone() }, false),
        (Intention { rule: Rule::Permissions(permissions(&[true])), ..allow.clone() }, true),
        (Intention { rule: Rule::Permissions(permissions(&[false])), is_audit: true, ..allow }, true),
    ] {
        let expected = Intention {
            source_peer: "east".into(),
            is_audit,
            description: "implied by the intention * => db".into(),
            precedence: 8,
            ..intention("*/*", "db", Deny)
        };
        assert_eq!(restricting.implied(), Some(expected));
    }
}

#[test]
fn an_intention_is_enforced_unless_all_of_it_is_in_audit_mode() {
    for (action, audit, permissions, is_enforced, has_audit) in [
        (Some(Deny), false, Vec::new(), true, false),
        (Some(Deny), true, Vec::new(), false, true),
        (Some(Deny), false, permissions(&[true]), true, false),
        (None, false, Vec::new(), true, false),
        (None, false, permissions(&[false]), true, false),
        (None, true, permissions(&[false]), false, true),
        (None, false, permissions(&[true, false]), true, true),
        (None, false, permissions(&[true, true]), false, true),
    ] {
        let source = Source { name: "web".into(), action, audit, permissions, ..Source::default() };
        assert_eq!(source.is_enforced(), is_enforced, "{source:?}");

        let intention = stored(source, "db");
        assert_eq!((intention.is_enforced(), intention.has_audit()), (is_enforced, has_audit), "{intention:?}");

        let enforced = intention.without_audit();
        assert!(enforced.is_enforced() && !enforced.has_audit(), "{enforced:?}");
    }
}

#[test]
fn permissions_and_jwts_allow_single_requests() {
    for (rule, jwt, is_by_request) in [
        (Rule::Action(Allow), None, false),
        (Rule::Action(Allow), Some(JwtRequirement::default()), true),
        (Rule::Permissions(permissions(&[false])), None, true),
    ] {
        let mut allow = Intention { rule, jwt, ..intention("web", "db", Allow) };
        assert_eq!(allow.needs_http(), is_by_request, "{allow:?}");
        assert!(!allow.is_partial_grant());

        allow.grant = Some(Box::new(grant()));
        assert_eq!(allow.is_partial_grant(), is_by_request, "{allow:?}");
    }

    let denial = Intention { jwt: Some(JwtRequirement::default()), ..intention("web", "db", Deny) };
    assert!(!denial.needs_http());
}

#[test]
fn the_end_of_a_grant_is_shown_in_whole_seconds() {
    assert_eq!(grant().until(), "1970-01-02T00:00:01Z");
}
