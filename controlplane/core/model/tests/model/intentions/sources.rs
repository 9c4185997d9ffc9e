//! The normalization, validation and feature level of `service-intentions`.

use serde_json::{Value, json};
use weft_model::config_entry::{ConfigEntry, ServiceIntentions};
use weft_model::feature::{DATACENTERS, ENTRY_ADDITIONS};

use super::{assert_fault, entry, jwt, level};

fn to(destination: &str, sources: Value) -> ConfigEntry {
    entry("service-intentions", json!({"Name": destination, "Sources": sources}))
}

fn allowing_with(field: &str, value: Value) -> ConfigEntry {
    let mut source = json!({"Name": "web", "Action": "allow"});
    source[field] = value;
    to("db", json!([source]))
}

#[test]
fn each_field_of_a_source_is_checked() {
    for (field, valid, invalid, reason) in [
        ("Name", "*", "web*", "wildcard character '*' cannot be used with partial values"),
        ("Name", "web", "", "is required"),
        ("Type", "consul", "ldap", "must be set to 'consul'"),
        ("Description", &"a".repeat(512), &"a".repeat(513), "cannot be longer than 512 bytes"),
        ("Peer", "east", "*", "cannot use wildcard '*' in peer"),
        ("Peer", "east", "East", r#""East" is not a valid peer name"#),
        ("SamenessGroup", "default", "all", r#""all" is not supported"#),
    ] {
        assert_fault(&allowing_with(field, valid.into()), None);
        assert_fault(&allowing_with(field, invalid.into()), Some(&format!("Sources[0].{field} {reason}")));
    }
}

#[test]
fn a_source_appears_once_with_either_an_action_or_permissions() {
    let permissions = json!([{"Action": "allow", "HTTP": {"PathExact": "/"}}]);
    let by_action = json!({"Name": "web", "Action": "allow"});
    let by_request = json!({"Name": "web", "Permissions": permissions});

    for (entry, reason) in [
        (to("*", json!([by_action])), None),
        (to("db", json!([by_request])), None),
        (to("db", json!([by_action, {"Name": "web", "Peer": "east", "Action": "deny"}])), None),
        (to("db", json!([by_action, by_request])), Some(r#"Sources[1] defines "web" more than once"#)),
        (to("db", json!([{"Name": "web"}])), Some("Action must be set to 'allow' or 'deny'")),
        (allowing_with("Permissions", permissions), Some("Action must be omitted if Permissions are specified")),
        (
            to("*", json!([by_request])),
            Some("Permissions cannot be specified on intentions with wildcarded destinations"),
        ),
        (to("db*", json!([by_action])), Some("Name wildcard character '*' cannot be used with partial values")),
        (to("", json!([by_action])), Some("Name is required")),
    ] {
        assert_fault(&entry, reason);
    }
}

#[test]
fn an_entry_lists_its_sources_by_precedence_and_all_its_providers() {
    let sources = json!([
        {"Name": "*", "Action": "deny", "Precedence": 99},
        {"Name": "web", "Permissions": [{"Action": "allow", "JWT": jwt("staff")}]},
    ]);
    let entry = entry("service-intentions", json!({"Name": "db", "Sources": sources, "JWT": jwt("company")}));
    let intentions = entry.document::<ServiceIntentions>().unwrap();

    assert_eq!(Vec::from_iter(intentions.names().map(ToString::to_string)), ["db", "web", "*"]);
    assert_eq!(Vec::from_iter(intentions.jwt_providers()), ["company", "staff"]);
}

#[test]
fn jwts_audit_mode_and_peers_need_their_feature_levels() {
    let permitting = |permission: Value| to("db", json!([{"Name": "web", "Permissions": [permission]}]));
    let with_jwt = json!({"Name": "db", "Sources": [{"Name": "web", "Action": "allow"}], "JWT": jwt("staff")});

    assert_eq!(level(permitting(json!({"Action": "allow", "HTTP": {"PathExact": "/"}}))), 0);
    assert_eq!(
        level(permitting(json!({"Action": "allow", "HTTP": {"PathExact": "/"}, "Audit": true}))),
        ENTRY_ADDITIONS
    );
    assert_eq!(level(permitting(json!({"Action": "allow", "JWT": jwt("staff")}))), ENTRY_ADDITIONS);
    assert_eq!(level(entry("service-intentions", with_jwt)), ENTRY_ADDITIONS);
    assert_eq!(level(allowing_with("Audit", true.into())), ENTRY_ADDITIONS);
    assert_eq!(level(allowing_with("Peer", "east".into())), DATACENTERS);
}
