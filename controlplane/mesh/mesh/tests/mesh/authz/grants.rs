//! A grant allows its requests before all intentions, and leaves the other requests to them.

use serde_json::json;
use weft_mesh::authz::{Principal, compile};

use super::support::*;

#[test]
fn a_grant_for_all_calls_overrides_a_denial_of_its_source() {
    for terms in [TCP_DENY, HTTP_DENY] {
        for (from, expected) in [("web", [true, false]), ("job", [false, true]), ("*", [true, true])] {
            let intentions = [grant(from, json!([])), of_web(json!("deny"))];
            assert_eq!(["web", "job"].map(|source| allows(&intentions, terms, source, None)), expected, "{from}");

            let compiled = compile(&intentions, terms, OWN);
            assert_eq!(["web", "job"].map(|source| compiled.rule_that_denies(OWN, &source.into()).is_none()), expected);
        }
    }
}

#[test]
fn a_partial_grant_allows_only_its_requests() {
    let for_paths = || grant("web", json!([on_prefix("allow", "/a"), on_prefix("allow", "/b")]));
    let requests = [get("/b"), get("/c"), get_with_token("/a"), get_with_token("/c")];
    for (grant, expected) in [
        (for_paths(), [true, false, true, false]),
        (needing_token(for_paths()), [false, false, true, false]),
        (needing_token(grant("web", json!([]))), [false, false, true, true]),
    ] {
        let intentions = [grant, of_web(json!("deny"))];
        assert_eq!(requests.each_ref().map(|request| allows(&intentions, HTTP_ALLOW, "web", Some(request))), expected);
        assert!(!allows(&intentions, HTTP_ALLOW, "web", None));
        assert!(!allows(&intentions, HTTP_DENY, "job", Some(&get_with_token("/a"))));

        let on_tcp = compile(&intentions, TCP_DENY, OWN);
        assert_eq!(on_tcp.grants, []);
        assert_eq!(on_tcp.admitted, []);
        assert_notice(&on_tcp, "grant api.1", "the grant allows no TCP connection");
    }
}

#[test]
fn the_source_of_a_grant_is_admitted_once() {
    for action in ["allow", "deny"] {
        let compiled = compile(&[grant("web", json!([])), of_web(json!(action))], TCP_DENY, OWN);
        assert_eq!(compiled.admitted, [Principal::Service("web".into())]);
        assert_eq!(compiled.notices, []);
    }
}

#[test]
fn the_headers_of_a_grant_do_not_change_the_listener() {
    let permissions = json!([on_header("allow", json!({"Name": "x-role", "Present": true}))]);
    assert!(compile(&[of_web(permissions.clone())], HTTP_DENY, OWN).refuse_underscores);
    assert!(!compile(&[grant("web", permissions)], HTTP_DENY, OWN).refuse_underscores);
}
