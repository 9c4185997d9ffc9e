//! A gRPC server refuses the calls that depend on a condition that it cannot check.

use serde_json::json;
use weft_mesh::authz::{Authorization, Expr, Terms, compile, evaluate};
use weft_model::intention::{Action, Intention};

use super::support::*;

#[test]
fn conditions_on_ordinary_metadata_and_the_authority_stay() {
    for name in ["x-role", "x_role.2", "host"] {
        let intention = of_web(json!([on_header("deny", json!({"Name": name, "Exact": "a"}))]));
        let compiled = compile(&[intention], HTTP_ALLOW, OWN);
        assert_eq!(compiled.for_grpc(&"api".into()), compiled, "{name}");
    }
}

#[test]
fn a_header_that_grpc_hides_always_denies_and_never_allows() {
    for name in [":scheme", "grpc-timeout", "te", "content-type", "trace-bin", "x!role"] {
        for (action, terms) in [("allow", HTTP_DENY), ("deny", HTTP_ALLOW)] {
            for header in [json!({"Name": name, "Exact": "a"}), json!({"Name": name, "Present": true, "Invert": true})]
            {
                let adapted = adapted(of_web(json!([on_header(action, header)])), terms);
                assert_eq!(adapted.layer7[0].rules, [Expr::Always(action == "deny")], "{action} {name}");
                assert_notice(&adapted, "intentions of api", &format!("cannot check the header {name};"));
            }
        }
    }
}

#[test]
fn the_method_of_every_call_is_post() {
    for (methods, matches) in [(["GET", "POST"], true), (["GET", "PUT"], false)] {
        let adapted = adapted(of_web(json!([{"Action": "allow", "HTTP": {"Methods": methods}}])), HTTP_DENY);
        assert_eq!(adapted.layer7[0].rules, [Expr::Always(matches)]);
        assert_eq!(adapted.notices, []);
    }
}

#[test]
fn a_call_that_needs_a_token_is_refused() {
    let action = |rules: &Authorization| evaluate(rules, &id("web"), Some(&get_with_token("/")));
    for (intention, terms) in [
        (of_web(json!("allow")), HTTP_DENY),
        (of_web(json!("allow")), HTTP_ALLOW),
        (grant("web", json!([])), HTTP_DENY),
    ] {
        assert_eq!(action(&adapted(intention.clone(), terms)), Action::Allow);

        let adapted = adapted(needing_token(intention), terms);
        assert_eq!(action(&adapted), Action::Deny);
        assert_notice(&adapted, "intentions of api", "cannot check JWTs");
    }
}

#[test]
fn a_server_gets_neither_peers_nor_audit_rules() {
    let plain = compile(&[], HTTP_DENY, OWN);
    let full = Authorization {
        peer_domains: vec!["east.consul".into()],
        audit: Some(plain.clone().into()),
        trial: Some(9),
        ..plain.clone()
    };

    let adapted = full.for_grpc(&"api".into());
    assert_notice(&adapted, "intentions of api", "cannot check the certificates of cluster peers");
    assert_eq!(Authorization { notices: Vec::new(), ..adapted }, plain);
}

fn adapted(intention: Intention, terms: Terms) -> Authorization {
    compile(&[intention], terms, OWN).for_grpc(&"api".into())
}
