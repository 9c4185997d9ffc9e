//! Which callers may connect, and which rule refuses the others.

use serde_json::json;
use weft_mesh::authz::{Principal, compile};
use weft_model::ServiceName;

use super::support::*;

#[test]
fn a_wildcard_replaces_the_admitted_callers_that_it_includes() {
    let service = |name: &str| Principal::Service(name.into());
    let any_but = |name: &str, other: &str| Principal::AnyBut(name.into(), vec![other.into()]);
    for (allowed, denied, expected) in [
        ("web *", "job", vec![any_but("*", "job")]),
        ("team/web *", "job team/job", vec![service("team/web"), any_but("*", "job")]),
        ("web team/web */*", "team/job team/*", vec![service("team/web"), any_but("*/*", "team/*")]),
        ("team/* */*", "team/job", vec![any_but("*/*", "team/job")]),
    ] {
        let allows = allowed.split(' ').map(|name| json!({"Name": name, "Action": "allow"}));
        let denies = denied.split(' ').map(|name| json!({"Name": name, "Action": "deny"}));
        let compiled = compile(&intentions(allows.chain(denies).collect()), TCP_DENY, OWN);
        assert_eq!(compiled.admitted, expected, "{allowed}");
    }
}

#[test]
fn only_a_caller_whose_calls_are_all_denied_has_a_single_denying_rule() {
    let sources = json!([
        {"Name": "web", "Action": "allow"},
        {"Name": "job", "Permissions": [on_prefix("deny", "/admin"), on_prefix("allow", "/")]},
        {"Name": "a~b", "Action": "deny"},
        {"Name": "team/*", "Action": "deny"},
    ]);
    let compiled = compile(&intentions(sources), HTTP_DENY, OWN);

    for (domain, caller, expected) in [
        (OWN, "web", None),
        (OWN, "job", None),
        (OWN, "a~b", Some("a%7Eb~api@7")),
        (OWN, "team/web", Some("team/*~api@7")),
        (OWN, "other", Some("default")),
        ("east.consul", "web", Some("default")),
        ("east.consul", "team/web", Some("default")),
    ] {
        assert_eq!(compiled.rule_that_denies(domain, &caller.into()), expected, "{domain} {caller}");
    }
    assert_eq!(Vec::from_iter(compiled.callers_without_denials().map(ServiceName::as_str)), ["web"]);
}
