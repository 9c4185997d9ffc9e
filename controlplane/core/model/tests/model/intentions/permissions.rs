//! Which permissions of L7 intentions are valid.

use serde_json::{Value, json};
use weft_model::config_entry::ConfigEntry;

use super::{assert_fault, entry, jwt};

fn with_permission(permission: Value) -> ConfigEntry {
    entry("service-intentions", json!({"Name": "db", "Sources": [{"Name": "web", "Permissions": [permission]}]}))
}

#[test]
fn a_permission_needs_an_action_and_a_condition() {
    for (permission, reason) in [
        (json!({"Action": "deny", "HTTP": {"PathExact": "/"}, "Audit": true}), None),
        (json!({"Action": "allow", "JWT": jwt("staff")}), None),
        (json!({"Action": "allow", "JWT": jwt("staff"), "HTTP": {}}), None),
        (json!({"Action": "allow", "JWT": jwt("staff"), "Audit": true}), Some("Audit cannot be combined with JWT")),
        (json!({"HTTP": {"PathExact": "/"}}), Some("Permissions[0].Action must be set to 'allow' or 'deny'")),
        (json!({"Action": "allow"}), Some("HTTP should not be empty")),
        (json!({"Action": "allow", "HTTP": {}}), Some("HTTP should not be empty")),
        (json!({"Action": "deny", "HTTP": {}}), Some("HTTP should not be empty")),
    ] {
        assert_fault(&with_permission(permission), reason);
    }
}

#[test]
fn a_misspelt_method_is_refused_only_where_it_would_let_requests_pass() {
    for (action, reason) in [("allow", None), ("deny", Some(r#"Methods[1] "PSOT" is not an HTTP method"#))] {
        assert_fault(&with_permission(json!({"Action": action, "HTTP": {"Methods": ["GET", "PSOT"]}})), reason);
    }
}

#[test]
fn paths_and_methods_are_checked_for_both_actions() {
    for (http, reason) in [
        (json!({"PathPrefix": "/a", "Methods": ["get", "PURGE"]}), None),
        (json!({"PathRegex": "a".repeat(1024)}), None),
        (json!({"PathRegex": "a".repeat(1025)}), Some("PathRegex is longer than 1024 bytes")),
        (json!({"PathRegex": "("}), Some("PathRegex is not a valid regular expression")),
        (json!({"PathExact": "a"}), Some("PathExact doesn't start with '/'")),
        (json!({"PathExact": "/a", "PathRegex": "/b"}), Some("at most one of PathExact, PathPrefix, or PathRegex")),
        (json!({"Methods": ["GET", "PUT", "get"]}), Some(r#"Methods contains "GET" more than once"#)),
    ] {
        for action in ["allow", "deny"] {
            assert_fault(&with_permission(json!({"Action": action, "HTTP": http})), reason);
        }
    }
}

#[test]
fn a_header_needs_a_name_and_exactly_one_matcher() {
    let one_matcher = Some("Header[0] should contain exactly one of");
    let only_texts = Some("Header[0].IgnoreCase should only be set with Exact, Prefix, Suffix, or Contains");

    for (header, reason) in [
        (json!({"Name": ":authority", "Present": true}), None),
        (json!({"Name": "X-B3", "Regex": "a+"}), None),
        (json!({"Name": "x", "Exact": "a", "IgnoreCase": true}), None),
        (json!({"Name": "x", "Prefix": "a", "IgnoreCase": true}), None),
        (json!({"Name": "x", "Suffix": "a", "IgnoreCase": true}), None),
        (json!({"Name": "x", "Contains": "a", "IgnoreCase": true}), None),
        (json!({"Name": "x", "Regex": "a", "IgnoreCase": true}), only_texts),
        (json!({"Name": "x", "Present": true, "IgnoreCase": true}), only_texts),
        (json!({"Name": "x"}), one_matcher),
        (json!({"Name": "x", "Present": true, "Exact": "a"}), one_matcher),
        (json!({"Name": "x", "Prefix": "a", "Suffix": "b"}), one_matcher),
        (json!({"Name": "x", "Regex": "("}), Some("Header[0].Regex is not a valid regular expression")),
        (json!({"Present": true}), Some("Header[0].Name is required")),
        (json!({"Name": "a b", "Present": true}), Some(r#"Header[0].Name "a b" is not a valid header name"#)),
    ] {
        assert_fault(&with_permission(json!({"Action": "deny", "HTTP": {"Header": [header]}})), reason);
    }
}

#[test]
fn a_jwt_requirement_names_its_providers_and_claims() {
    let claim =
        |path: &[&str]| json!({"Providers": [{"Name": "staff", "VerifyClaims": [{"Path": path, "Value": "a"}]}]});
    let no_claim = Some("JWT.Providers[0].VerifyClaims[0].Path must name a claim");

    for (requirement, reason) in [
        (claim(&["realm", "role"]), None),
        (claim(&["realm", ""]), no_claim),
        (claim(&[]), no_claim),
        (jwt(""), Some("JWT.Providers[0].Name is required")),
        (json!({"Providers": []}), Some("JWT.Providers must contain at least one provider")),
    ] {
        let for_all_sources =
            json!({"Name": "db", "Sources": [{"Name": "web", "Action": "allow"}], "JWT": requirement});
        assert_fault(&entry("service-intentions", for_all_sources), reason);
        assert_fault(&with_permission(json!({"Action": "allow", "JWT": requirement})), reason);
    }
}
