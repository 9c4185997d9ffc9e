//! Which policies and roles are valid, and what the built-in policies grant.

use uuid::Uuid;
use weft_model::acl::{Policy, PolicyError, Role, RoleError, is_name, management, read_only};

use super::rules;

#[test]
fn a_name_has_only_letters_digits_hyphens_and_underscores() {
    for name in ["a", "-Z_9"] {
        assert!(is_name(name, 4), "{name}");
    }
    for name in ["", "abcde", "a b", "a/b", "é"] {
        assert!(!is_name(name, 4), "{name}");
    }
}

#[test]
fn the_name_of_a_policy_has_up_to_128_bytes() {
    for (length, expected) in [(0, Err(PolicyError::MissingName)), (128, Ok(())), (129, Err(PolicyError::InvalidName))]
    {
        let policy = Policy { name: "a".repeat(length), ..Policy::default() };
        assert_eq!(policy.validate_name(), expected);
        assert_eq!(policy.validate(), expected);
    }
}

#[test]
fn the_name_of_a_role_has_up_to_256_bytes() {
    for (length, expected) in [(0, Err(RoleError::MissingName)), (256, Ok(())), (257, Err(RoleError::InvalidName))] {
        assert_eq!(Role { name: "a".repeat(length), ..Role::default() }.validate_name(), expected);
    }
}

#[test]
fn a_policy_needs_valid_rules() {
    let policy = |text: &str| Policy { name: "ops".into(), rules: text.into(), ..Policy::default() };

    assert_eq!(policy(r#"acl = "read""#).validate(), Ok(()));
    assert_eq!(
        policy(r#"acl = "all""#).validate().unwrap_err().to_string(),
        r#"Failed to parse ACL rules: acl: policy must be one of read, write or deny, not "all""#
    );
}

#[test]
fn built_in_policies_cover_all_namespaces_but_show_consuls_rules() {
    for (id, name, access, granted) in
        [(1, "global-management", "write", management()), (2, "builtin/global-read-only", "read", read_only())]
    {
        let global =
            ["acl", "keyring", "mesh", "operator", "peering"].map(|resource| format!("{resource} = {access:?}"));
        let named = ["agent", "event", "key", "node", "query", "session"]
            .map(|resource| format!(r#"{resource}_prefix "" {{ policy = {access:?} }}"#));
        let services = format!(r#"service_prefix "" {{ policy = {access:?} intentions = {access:?} }}"#);
        let shown = format!("{} {} {services}", global.join(" "), named.join(" "));

        let policy = Policy::builtin_by_id(Uuid::from_u128(id)).unwrap();
        assert_eq!(policy.name, name);
        assert_eq!(rules(&policy.rules), rules(&shown));
        assert_eq!(granted, rules(&format!(r#"{shown} namespace_prefix "" {{ {services} }}"#)));
    }
    assert_eq!(Policy::builtin_by_id(Uuid::from_u128(3)), None);
}
