//! Which permissions follow from a token's rules, and how a refusal names the missing one.

use std::time::Duration;

use weft_model::acl::AccessLevel::{List, Read, Write};
use weft_model::acl::Fallback::{Allow, Deny, Off};
use weft_model::acl::{Authorizer, GlobalResource, NamedResource, Permission, permission};

use super::rules;

#[test]
fn imported_services_need_write_on_one_service_or_read_on_everything() {
    let services = r#"service_prefix "" { policy = "read" }"#;
    let nodes = r#"node_prefix "" { policy = "read" }"#;

    for (text, fallback, expected) in [
        ("", Deny, false),
        ("", Allow, true),
        ("", Off, true),
        (r#"service "web" { policy = "write" }"#, Deny, true),
        (r#"namespace "a" { service "web" { policy = "write" } }"#, Deny, true),
        (r#"node "n1" { policy = "write" }"#, Deny, false),
        (services, Deny, false),
        (nodes, Deny, false),
        (&format!("{services} {nodes}"), Deny, true),
        (&format!(r#"{services} {nodes} node "n1" {{ policy = "deny" }}"#), Deny, false),
    ] {
        assert_eq!(Authorizer::new(rules(text), fallback).reads_imported(), expected, "{text} {fallback:?}");
    }
}

#[test]
fn reading_one_intention_includes_the_wildcards_that_apply_with_it() {
    for (text, fallback, expected) in [
        ("", Deny, [false; 4]),
        ("", Allow, [true; 4]),
        (r#"service "web" { policy = "read" }"#, Deny, [true, true, false, false]),
        (r#"service "web" { policy = "write" intentions = "deny" }"#, Deny, [false; 4]),
        (r#"namespace "a" { service "web" { policy = "read" } }"#, Deny, [true, true, true, false]),
        (r#"namespace "a" { service "web" { policy = "deny" } }"#, Deny, [false; 4]),
        (r#"namespace_prefix "" { service "web" { policy = "read" } }"#, Deny, [true; 4]),
    ] {
        let token = Authorizer::new(rules(text), fallback);
        let allowed = ["*/*", "*", "a/*", "b/*"].map(|name| token.allows(&Permission::Intention(name.into(), Read)));
        assert_eq!(allowed, expected, "{text} {fallback:?}");
    }
}

#[test]
fn access_to_all_services_needs_every_namespace_without_exception() {
    let everywhere = r#"namespace_prefix "" { service_prefix "" { policy = "write" } }"#;

    for (text, fallback, expected) in [
        ("", Deny, false),
        ("", Allow, true),
        (everywhere, Deny, true),
        (r#"service_prefix "" { policy = "write" }"#, Deny, false),
        (r#"service "web" { policy = "read" }"#, Allow, false),
        (&format!(r#"{everywhere} namespace "a" {{ service "web" {{ policy = "read" }} }}"#), Deny, false),
    ] {
        let token = Authorizer::new(rules(text), fallback);
        assert_eq!(token.allows(&Permission::AllServices(Write)), expected, "{text} {fallback:?}");
    }
}

#[test]
fn the_most_specific_grant_rule_limits_the_duration() {
    let text = r#"
        grant_prefix "" { policy = "read" }
        grant_prefix "pay" { policy = "write" max = "1m" }
        grant "payroll" { policy = "write" }
        grant "db-secret" { policy = "deny" }
        service_prefix "db" { policy = "read" intentions = "write" }
    "#;
    let token = Authorizer::new(rules(text), Deny);

    for (service, wanted, seconds, expected) in [
        ("web", Read, 0, true),
        ("web", Write, 0, false),
        ("payments", Write, 60, true),
        ("payments", Write, 61, false),
        ("payroll", Write, 86_400, true),
        ("a/payroll", Read, 0, false),
        ("db", Write, 86_400, true),
        ("db-secret", Read, 0, false),
    ] {
        let need = Permission::Grant(service.into(), wanted, Duration::from_secs(seconds));
        assert_eq!(token.allows(&need), expected, "{need}");
    }
}

#[test]
fn of_two_grant_rules_the_higher_policy_wins_and_then_the_longer_duration() {
    let ascending = [r#""read""#, r#""write" max = "1m""#, r#""write" max = "1h""#, r#""write""#, r#""deny""#]
        .map(|policy| rules(&format!(r#"grant "web" {{ policy = {policy} }}"#)));

    for (first_rank, first) in ascending.iter().enumerate() {
        for (second_rank, second) in ascending.iter().enumerate() {
            let mut merged = first.clone();
            merged.merge(second);
            assert_eq!(merged, ascending[first_rank.max(second_rank)]);
        }
    }
}

#[test]
fn only_a_top_level_rule_for_every_name_denies_all_grants() {
    for (text, expected) in [
        (r#"grant_prefix "" { policy = "deny" }"#, true),
        (r#"grant_prefix "" { policy = "read" }"#, false),
        (r#"grant_prefix "pay" { policy = "deny" }"#, false),
        (r#"namespace "a" { grant_prefix "" { policy = "deny" } }"#, false),
    ] {
        assert_eq!(rules(text).denies_all_grants(), expected, "{text}");
    }
}

#[test]
fn a_permission_names_its_resource_and_access_level() {
    for (need, expected) in [
        (Permission::Global(GlobalResource::Mesh, Read), "'mesh:read'"),
        (permission::key("a", List), r#"'key:list' on "a""#),
        (permission::node("a", Read), r#"'node:read' on "a""#),
        (permission::session("a", Write), r#"'session:write' on "a""#),
        (Permission::LiteralService("a/b".into(), Read), r#"'service:read' on "a/b", which has no Namespace"#),
        (Permission::AllServices(Write), "'service:write' on all names of all namespaces"),
        (Permission::Prefix(NamedResource::Key, "a".into(), Read), r#"'key:read' on all names with prefix "a""#),
        (Permission::Any(NamedResource::Service, Write), "'service:write' on any name"),
        (Permission::Intention("a".into(), Read), r#"'intention:read' on "a""#),
        (Permission::Grant("a".into(), Read, Duration::ZERO), r#"'grant:read' on "a""#),
        (
            Permission::Grant("a".into(), Write, Duration::from_secs(30)),
            r#"'grant:write' on "a" with a max of at least 30s"#,
        ),
        (Permission::Snapshot, "'acl:write' for snapshots"),
    ] {
        assert_eq!(need.to_string(), expected);
    }
}
