//! The conversion of Consul Enterprise policies never allows more, and reports when it allows less.

use weft_model::acl::{AccessLevel, Authorizer, EnterpriseRules, Fallback, permission};

use super::rules;

const WEB: &str = r#"service "web" { policy = "write" }"#;
const KEY: &str = r#"key "k" { policy = "write" }"#;

#[test]
fn only_the_default_partition_keeps_its_rules() {
    for (partition, expected, is_reduced) in [("default", WEB, false), ("other", "", true)] {
        let converted = EnterpriseRules::parse(&format!("partition {partition:?} {{ {WEB} }}"), "default").unwrap();
        assert_eq!((converted.rules, converted.is_reduced), (rules(expected), is_reduced), "{partition}");
    }
}

#[test]
fn a_namespace_keeps_its_services_and_only_reads_nodes() {
    let node = |policy: &str| format!(r#"node_prefix "" {{ policy = "{policy}" }}"#);

    for (more, top_level, is_reduced) in [
        ("", "", false),
        (r#"policy = "write""#, "", false),
        (r#"identity "web" { policy = "write" }"#, "", false),
        (&node("read"), &node("read"), false),
        (&node("deny"), &node("deny"), false),
        (&node("write"), &node("read"), true),
        (KEY, "", true),
        (&format!("{KEY} {}", node("write")), &node("read"), true),
        (&format!(r#"{KEY} session "n" {{ policy = "write" }}"#), "", true),
        (r#"acl = "write""#, "", true),
        (r#"acl = "deny""#, "", true),
    ] {
        let expected = rules(&format!(r#"{top_level} namespace "a" {{ {WEB} }}"#));
        let in_namespace = EnterpriseRules::parse(&format!("{WEB} {more}"), "a").unwrap();
        let in_block = EnterpriseRules::parse(&format!(r#"namespace "a" {{ {WEB} {more} }}"#), "default").unwrap();

        for converted in [in_namespace, in_block] {
            assert_eq!((&converted.rules, converted.is_reduced), (&expected, is_reduced), "{more}");
        }
    }
}

#[test]
fn a_block_that_covers_default_keeps_its_keys_and_its_global_denials() {
    for block in [r#"namespace "default""#, r#"namespace_prefix "def""#] {
        for (more, top_level, is_reduced) in
            [(KEY, KEY, false), (r#"acl = "deny""#, r#"acl = "deny""#, false), (r#"acl = "write""#, "", true)]
        {
            let text = format!("{block} {{ {WEB} {more} }}");
            let converted = EnterpriseRules::parse(&text, "default").unwrap();

            let expected = rules(&format!("{top_level} {block} {{ {WEB} }}"));
            assert_eq!((converted.rules, converted.is_reduced), (expected, is_reduced), "{text}");
        }
    }
}

#[test]
fn a_prefix_block_restricts_the_keys_of_default_but_does_not_widen_them() {
    for (own, block, policy, may_write) in [
        ("read", r#"namespace_prefix """#, "write", false),
        ("write", r#"namespace_prefix """#, "read", true),
        ("write", r#"namespace_prefix """#, "deny", false),
        ("write", r#"namespace_prefix "team""#, "deny", true),
        ("read", r#"namespace "default""#, "write", true),
    ] {
        let text = format!(r#"key_prefix "" {{ policy = "{own}" }} {block} {{ key "k" {{ policy = "{policy}" }} }}"#);
        let token = Authorizer::new(EnterpriseRules::parse(&text, "default").unwrap().rules, Fallback::Deny);
        assert_eq!(token.allows(&permission::key("k", AccessLevel::Write)), may_write, "{text}");
    }
}

#[test]
fn rules_whose_meaning_would_be_lost_are_refused() {
    for (text, reason) in [
        (r#"namespace "a" { policy = "deny" }"#, r#"namespace: "a": policy: is not an ACL resource"#),
        (
            r#"namespace "a" { namespace "b" {} }"#,
            r#"namespace: "a": a namespace cannot have rules for other namespaces"#,
        ),
        (r#"namespace = "a""#, "namespace: must be a block with a label"),
        (r#"{"partition": {"a": 1}}"#, r#"partition: "a": must be a block"#),
        ("[]", "expected an object with ACL rules"),
    ] {
        assert_eq!(EnterpriseRules::parse(text, "default").err().unwrap().to_string(), reason);
    }
}
