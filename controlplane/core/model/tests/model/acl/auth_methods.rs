//! Which auth methods and binding rules are valid, and how long the tokens of a login last.

use std::time::Duration;

use weft_model::GoDuration;
use weft_model::acl::{AuthMethod, AuthMethodError, BindingRule, BindingRuleError};
use weft_model::feature::{LEVEL, LONG_TOKENS, SINGLE_SIGN_ON};

fn seconds(count: u64) -> GoDuration {
    GoDuration(Duration::from_secs(count))
}

fn method(kind: &str, ttl: u64) -> AuthMethod {
    AuthMethod { name: "ci".into(), kind: kind.into(), max_token_ttl: seconds(ttl), ..AuthMethod::default() }
}

#[test]
fn only_a_login_with_a_browser_expires_by_default() {
    for (kind, ttl, expected) in [
        ("jwt", 0, None),
        ("kubernetes", 0, None),
        ("oidc", 0, Some(8 * 3600)),
        ("jwt", 90, Some(90)),
        ("oidc", 90, Some(90)),
    ] {
        assert_eq!(method(kind, ttl).token_ttl(), expected.map(Duration::from_secs), "{kind} {ttl}");
    }
}

#[test]
fn an_auth_method_needs_a_plain_name() {
    for (name, expected) in [
        ("a".repeat(128), Ok(())),
        ("a".repeat(129), Err(AuthMethodError::InvalidName)),
        ("a b".into(), Err(AuthMethodError::InvalidName)),
        (String::new(), Err(AuthMethodError::MissingName)),
    ] {
        assert_eq!(AuthMethod { name, ..method("jwt", 0) }.validate(LEVEL), expected);
    }
}

#[test]
fn an_auth_method_needs_a_kind_that_all_servers_know() {
    for (kind, level, expected) in [
        ("jwt", 0, Ok(())),
        ("kubernetes", 0, Ok(())),
        ("oidc", SINGLE_SIGN_ON - 1, Err(AuthMethodError::UnknownKind)),
        ("oidc", SINGLE_SIGN_ON, Ok(())),
        ("oidc", LEVEL, Ok(())),
        ("ldap", LEVEL, Err(AuthMethodError::UnknownKind)),
    ] {
        assert_eq!(method(kind, 0).validate(level), expected, "{kind} at level {level}");
    }
}

#[test]
fn the_ttl_is_at_least_a_minute_and_in_old_clusters_at_most_a_day() {
    for (ttl, level, expected) in [
        (59, LEVEL, Err(AuthMethodError::TtlTooShort { ttl: seconds(59), min: seconds(60) })),
        (60, LEVEL, Ok(())),
        (86_400, LONG_TOKENS - 1, Ok(())),
        (86_401, LONG_TOKENS - 1, Err(AuthMethodError::TtlTooLong { ttl: seconds(86_401), max: seconds(86_400) })),
        (86_401, LONG_TOKENS, Ok(())),
        (86_401, LEVEL, Ok(())),
    ] {
        assert_eq!(method("jwt", ttl).validate(level), expected, "{ttl}s at level {level}");
    }
}

#[test]
fn tokens_are_local_or_global() {
    for (locality, expected) in [("local", Ok(())), ("global", Ok(())), ("near", Err(AuthMethodError::UnknownLocality))]
    {
        assert_eq!(AuthMethod { token_locality: locality.into(), ..method("jwt", 0) }.validate(LEVEL), expected);
    }
}

#[test]
fn secrets_are_found_in_any_case_and_never_printed() {
    let mut method = method("oidc", 0);
    for (key, value) in [("Host", "example"), ("OIDCClientSecret", "first"), ("serviceaccountjwt", "second")] {
        method.config.insert(key.into(), value.into());
    }

    assert_eq!(method.secrets(), [("OIDCClientSecret", "first"), ("serviceaccountjwt", "second")]);
    assert_eq!(
        format!("{method:?}"),
        r#"AuthMethod { name: "ci", kind: "oidc", config: ["Host", "OIDCClientSecret", "serviceaccountjwt"] }"#
    );

    for (key, secret) in method.secrets_mut() {
        *secret = format!("sealed {key}");
    }
    assert_eq!(
        Vec::from_iter(method.config.values()),
        ["example", "sealed OIDCClientSecret", "sealed serviceaccountjwt"]
    );
}

#[test]
fn a_binding_rule_names_its_method_and_what_it_binds() {
    for (auth_method, bind_type, bind_name, bind_vars, expected) in [
        ("ci", "service", "web", None, Ok(())),
        ("ci", "templated-policy", "builtin/dns", None, Ok(())),
        ("ci", "templated-policy", "builtin/service", Some("web"), Ok(())),
        ("ci", "service", "web", Some("web"), Err(BindingRuleError::UnusedBindVars)),
        ("", "service", "web", None, Err(BindingRuleError::MissingField("AuthMethod"))),
        ("ci", "", "web", None, Err(BindingRuleError::MissingField("BindType"))),
        ("ci", "service", "", None, Err(BindingRuleError::MissingField("BindName"))),
        ("ci", "group", "web", None, Err(BindingRuleError::UnknownBindType("group".into()))),
    ] {
        let rule = BindingRule {
            auth_method: auth_method.into(),
            bind_type: bind_type.into(),
            bind_name: bind_name.into(),
            bind_vars: bind_vars.map(str::to_owned),
            ..BindingRule::default()
        };
        assert_eq!(rule.validate(), expected, "{rule:?}");
    }
}
