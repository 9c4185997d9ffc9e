//! Which requests a permission matches. In doubt, one that denies matches and one that allows does not.

use serde_json::{Value, json};
use weft_mesh::authz::{Expr, compile, evaluate_denials};
use weft_mesh::request::Request;

use super::support::*;
use crate::support::with;

const YES: [bool; 2] = [true, true];
const NO: [bool; 2] = [false, false];
const IN_DOUBT: [bool; 2] = [false, true];

/// Whether a permission with these conditions matches if it allows, and if it denies.
fn matches(conditions: &Value, request: &Request) -> [bool; 2] {
    let is_allowed = |action: &str, terms| {
        let permission = with(conditions.clone(), "Action", json!(action));
        allows(&[of_web(json!([permission]))], terms, "web", Some(request))
    };
    [is_allowed("allow", HTTP_DENY), !is_allowed("deny", HTTP_ALLOW)]
}

#[test]
fn a_header_with_several_values_or_other_than_ascii_is_in_doubt() {
    for (form, wanted, line, expected) in [
        ("Exact", "ab", "ab", YES),
        ("Exact", "ab", "AB", NO),
        ("Exact", "ab", "x,ab", IN_DOUBT),
        ("Exact", "ab", "ab,x", IN_DOUBT),
        ("Exact", "ab", "x, \tab \t,y", IN_DOUBT),
        ("Exact", "ab", "x,  ab   ,y", IN_DOUBT),
        ("Exact", "ab", " ab,x", NO),
        ("Exact", "ab", "x,ab ", NO),
        ("Exact", "ab", "x,  ,,abc", NO),
        ("Exact", "ab", "é", IN_DOUBT),
        ("Exact", " ab", "x, ab ,y", IN_DOUBT),
        ("Exact", "a,b", "x,a,b,y", IN_DOUBT),
        ("Exact", "é", "é", YES),
        ("Exact", "é", "e", NO),
        ("Prefix", "ab", "abc", YES),
        ("Prefix", "ab", "x, abc", IN_DOUBT),
        ("Prefix", "ab", "cab", NO),
        ("Suffix", "ab", "cab", YES),
        ("Suffix", "ab", "cab, x", IN_DOUBT),
        ("Suffix", "ab", "abc", NO),
        ("Contains", "ab", "éabc", YES),
        ("Contains", "ab", "é", NO),
        ("Regex", "a+", "aa", YES),
        ("Regex", "a+", "b,aa", IN_DOUBT),
        ("Regex", "a+", "aab", NO),
    ] {
        let request = Request { headers: vec![("x-role".into(), line.into())], ..get("/") };
        let conditions =
            |invert: bool| json!({"HTTP": {"Header": [{"Name": "X-Role", form: wanted, "Invert": invert}]}});

        assert_eq!(matches(&conditions(false), &request), expected, "{form} {wanted:?} {line:?}");
        assert_eq!(
            matches(&conditions(true), &request),
            [!expected[1], !expected[0]],
            "not {form} {wanted:?} {line:?}"
        );
    }
}

#[test]
fn ignoring_case_applies_to_each_value_of_a_header() {
    let conditions = json!({"HTTP": {"Header": [{"Name": "x-role", "Exact": "a.B", "IgnoreCase": true}]}});
    for (line, expected) in [("A.b", YES), ("x, A.b", IN_DOUBT), ("x, a-b", NO)] {
        let request = Request { headers: vec![("x-role".into(), line.into())], ..get("/") };
        assert_eq!(matches(&conditions, &request), expected, "{line}");
    }
}

#[test]
fn a_method_in_another_case_is_in_doubt() {
    for (method, expected) in [("PUT", YES), ("put", IN_DOUBT), ("GET", NO)] {
        let request = Request { method: method.into(), ..get("/") };
        assert_eq!(matches(&json!({"HTTP": {"Methods": ["POST", "PUT"]}}), &request), expected, "{method}");
    }
}

#[test]
fn a_permission_without_conditions_is_in_doubt() {
    assert_eq!(matches(&json!({}), &get("/")), IN_DOUBT);
}

#[test]
fn an_unsupported_regular_expression_is_in_doubt_and_gets_a_notice() {
    let uses = |pattern: &str| {
        let of_header = |invert: bool| json!({"Header": [{"Name": "x", "Regex": pattern, "Invert": invert}]});
        [json!({"PathRegex": pattern}), of_header(false), of_header(true)]
    };
    let compiled = |http| compile(&[of_web(json!([{"Action": "allow", "HTTP": http}]))], HTTP_DENY, OWN);

    for http in uses("(?=a)") {
        assert_eq!(matches(&json!({"HTTP": http}), &get("/")), IN_DOUBT, "{http}");
        assert_notice(&compiled(http), "intention web => api", "do not support the regular expression \"(?=a)\"");
    }
    for http in uses("a+") {
        assert_eq!(compiled(http).notices, []);
    }
}

#[test]
fn a_token_needs_all_claims_of_one_provider() {
    let claims = json!([{"Path": ["user", "role"], "Value": "admin"}, {"Path": ["aud"], "Value": "api"}]);
    let conditions = json!({"JWT": {"Providers": [{"Name": "okta", "VerifyClaims": claims}, {"Name": "dex"}]}});
    for (provider, payload, expected) in [
        ("okta", json!({"user": {"role": "admin"}, "aud": ["db", "api"]}), YES),
        ("okta", json!({"user": {"role": "admin"}, "aud": ["db"]}), NO),
        ("okta", json!({"user": {"role": "guest"}, "aud": "api"}), NO),
        ("okta", json!({"role": "admin", "aud": "api"}), NO),
        ("dex", json!({}), YES),
        ("other", json!({}), NO),
    ] {
        let request = Request { tokens: [(provider.to_owned(), payload)].into(), ..get("/") };
        assert_eq!(matches(&conditions, &request), expected, "{request:?}");
    }
}

#[test]
fn the_token_of_an_intention_is_needed_under_both_default_policies() {
    for terms in [HTTP_DENY, HTTP_ALLOW] {
        for rule in [json!("allow"), json!([on_prefix("allow", "/")])] {
            let intentions = [needing_token(of_web(rule))];
            assert!(allows(&intentions, terms, "web", Some(&get_with_token("/"))));
            assert!(!allows(&intentions, terms, "web", Some(&get("/"))));
            assert!(!allows(&intentions, terms, "web", None));
            assert_eq!(evaluate_denials(&compile(&intentions, terms, OWN), &id("web"), &get("/")), Some("web~api@7"));
        }
    }
}

#[test]
fn an_intention_that_needs_http_denies_tcp_connections() {
    for (intention, reason) in [
        (needing_token(of_web(json!("allow"))), "a JWT needs an HTTP protocol"),
        (of_web(json!([on_prefix("allow", "/")])), "permissions need an HTTP protocol, but the service uses tcp"),
    ] {
        let intentions = [intention];
        for terms in [TCP_DENY, TCP_ALLOW] {
            let compiled = compile(&intentions, terms, OWN);
            assert!(!allows(&intentions, terms, "web", Some(&get_with_token("/"))));
            assert_eq!(compiled.rule_that_denies(OWN, &"web".into()), Some("web~api@7"));
            assert_notice(&compiled, "intention web => api", reason);
        }
    }
}

/// Envoy rejects an empty list of conditions.
#[test]
fn a_permission_that_matches_everything_has_a_constant_rule_and_hides_later_ones() {
    let intentions = [of_web(json!([{"Action": "deny"}, on_prefix("allow", "/")]))];
    assert_eq!(compile(&intentions, HTTP_ALLOW, OWN).layer7[0].rules, [Expr::Always(true)]);
    assert_eq!(compile(&intentions, HTTP_DENY, OWN).layer7, []);
}
