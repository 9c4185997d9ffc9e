//! What each templated policy grants.

use std::collections::BTreeSet;

use weft_model::acl::AccessLevel::{Read, Write};
use weft_model::acl::{Authorizer, Fallback, Rules, Template};

use super::rules;

const NODES: &str = r#"node_prefix "" { policy = "read" }"#;
const SERVICES: &str = r#"service_prefix "" { policy = "read" }"#;

#[test]
fn built_in_templates_grant_exactly_their_rules() {
    let web = r#"service "web" { policy = "write" } service "web-sidecar-proxy" { policy = "write" }"#;
    let nomad = r#"agent_prefix "" { policy = "read" } service_prefix "" { policy = "write" }"#;

    for (template, name, expected) in [
        ("builtin/service", "web", format!("{NODES} {SERVICES} {web}")),
        ("builtin/service", "a/web", format!(r#"{NODES} namespace "a" {{ {SERVICES} {web} }}"#)),
        ("builtin/node", "n1", format!(r#"{SERVICES} node "n1" {{ policy = "write" }}"#)),
        ("builtin/dns", "", format!(r#"{NODES} {SERVICES} query_prefix "" {{ policy = "read" }}"#)),
        (
            "builtin/api-gateway",
            "edge",
            format!(r#"{NODES} {SERVICES} mesh = "read" service "edge" {{ policy = "write" }}"#),
        ),
        ("builtin/nomad-client", "", format!("{NODES} {nomad}")),
        ("builtin/nomad-server", "", format!(r#"{NODES} {nomad} acl = "write""#)),
    ] {
        let template = Template::parse(template).unwrap();
        assert_eq!(template.rules(name), rules(&expected), "{template:?}");
        assert_eq!(template.needs_name(), !name.is_empty(), "{template:?}");
    }
}

#[test]
fn a_kubernetes_viewer_reads_one_namespace_and_the_nodes_of_its_cluster() {
    let expected = r#"
        node_prefix "east-node-" { policy = "read" }
        service_prefix "east_dc_1_shop_" { policy = "read" intentions = "read" }
        namespace "shop" { service_prefix "" { policy = "read" intentions = "read" } }
    "#;

    assert_eq!(Template::KubernetesViewer.rules("east_dc_1_shop"), rules(expected));
    assert_eq!(Template::KubernetesViewer.rules("shop"), Rules::default());
}

#[test]
fn the_proxy_and_tap_templates_mark_a_token_and_add_no_rules() {
    for (templates, is_for_proxy, tap_level) in [
        (&[][..], false, Write),
        (&[Template::Proxy], true, Write),
        (&[Template::Tap], false, Read),
        (&[Template::Proxy, Template::Tap], true, Read),
        (&[Template::Tap, Template::Tap, Template::Proxy, Template::Proxy], true, Read),
    ] {
        let mut merged = Rules::default();
        for template in templates {
            merged.merge(&template.rules(""));
        }
        assert_eq!(merged.to_string(), "");

        let token = Authorizer::new(merged, Fallback::Deny);
        assert_eq!((token.is_for_proxy(), token.tap_level()), (is_for_proxy, tap_level), "{templates:?}");
    }
}

#[test]
fn each_template_has_its_own_name_and_description() {
    let mut descriptions = BTreeSet::new();
    for template in Template::ALL.into_iter().chain([Template::Proxy, Template::Tap, Template::KubernetesViewer]) {
        assert_eq!(Template::parse(template.as_str()), Some(template));
        assert!(descriptions.insert(template.about()), "{template:?}");
    }
}
