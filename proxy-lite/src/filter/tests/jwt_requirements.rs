//! The JWTs of a request: where they are found, which provider verifies them, and what the application receives.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_proto::envoy::filter::http::jwt_authn::jwt_requirement::RequiresType;
use weft_proto::envoy::filter::http::jwt_authn::requirement_rule::RequirementType;
use weft_proto::envoy::filter::http::jwt_authn::{JwtAuthentication, JwtProvider};
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::google::protobuf::Empty;
use weft_proto::message;

use super::support::{
    Headers, any_of, changed, claim_header, from_header, jwt, optional_jwts, provider, required_jwts, requires,
    token_of,
};
use crate::filter::jwt::{ReservedHeaders, Tokens, ValidTokens};

const MISSING: &str = "Jwt is missing";
const MALFORMED: &str = "Jwt is not valid";
const UNKNOWN_ISSUER: &str = "Jwt issuer is not configured";

fn sidecar(providers: &[JwtProvider]) -> Tokens {
    Tokens::read(&optional_jwts(providers), &mut BTreeSet::new()).unwrap()
}

fn gateway(providers: &[JwtProvider]) -> Tokens {
    Tokens::read_requirements(&required_jwts(providers), &mut BTreeSet::new()).unwrap().remove("route").unwrap()
}

fn reading(name: &str, header: &str, prefix: &str) -> JwtProvider {
    message!(JwtProvider { from_headers: from_header(header, prefix), ..provider(name) })
}

fn everywhere(name: &str) -> JwtProvider {
    message!(JwtProvider {
        from_params: vec!["token".to_owned()],
        from_cookies: vec!["session".to_owned()],
        ..provider(name)
    })
}

fn token(issuer: &str, user: &str) -> String {
    jwt(&json!({"iss": issuer, "sub": user}))
}

fn verify(tokens: &Tokens, headers: &[(&str, &str)]) -> Result<ValidTokens, &'static str> {
    tokens.verify(&Headers(headers), 1000).map_err(|invalid| invalid.text)
}

/// The values of the claim headers, or the reason for the refusal.
fn users(tokens: &Tokens, headers: &[(&str, &str)]) -> String {
    match verify(tokens, headers) {
        Ok(valid) => valid.headers().map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(","),
        Err(reason) => reason.to_owned(),
    }
}

fn claim(valid: &ValidTokens, path: &str) -> Option<Value> {
    valid.claim(&path.split('.').map(str::to_owned).collect::<Vec<_>>()).cloned()
}

#[test]
fn only_a_route_with_providers_requires_a_token() {
    assert_eq!(users(&sidecar(&[provider("a"), provider("b")]), &[]), "");
    assert_eq!(users(&gateway(&[]), &[("x-token", "text")]), "");
    assert_eq!(users(&gateway(&[provider("a")]), &[]), MISSING);
}

#[test]
fn a_token_is_found_in_each_location() {
    let mut provider = everywhere("a");
    provider.from_headers.extend(from_header("Authorization", "Bearer"));
    let tokens = gateway(&[provider]);

    for (name, value, expected) in [
        ("x-token", "JWT", "ann"),
        ("x-token", "=JWT", MALFORMED),
        ("x-other", "JWT", MISSING),
        ("authorization", "Bearer JWT", "ann"),
        ("authorization", "a=1,Bearer=\"JWT", "ann"),
        ("authorization", "Bearer -JWT", MALFORMED),
        ("authorization", "Bearer _JWT", MALFORMED),
        ("authorization", "Bearer .JWT", MALFORMED),
        ("authorization", "Basic JWT", MISSING),
        (":path", "/?a=1&%74oken=JWT&token=text", "ann"),
        (":path", "/?token", MALFORMED),
        (":path", "/?tokens=JWT", MISSING),
        (":path", "/&token=JWT", MISSING),
        ("cookie", "a=1; session=JWT; session=text", "ann"),
        ("cookie", "sessions=JWT", MISSING),
    ] {
        assert_eq!(users(&tokens, &[(name, &value.replace("JWT", &token("a", "ann")))]), expected, "{name}: {value}");
    }
}

#[test]
fn each_line_of_a_header_is_a_token_except_in_authorization() {
    let ann = token("a", "ann");
    let bob = token("a", "bob");
    for read in [sidecar, gateway] {
        let tokens = read(&[provider("a")]);
        let valid = verify(&tokens, &[("x-token", &ann), ("x-token", &bob)]).unwrap();
        assert_eq!(claim(&valid, "a.sub"), Some(json!("ann")));
        assert_eq!(users(&tokens, &[("x-token", &ann), ("x-token", "text")]), MALFORMED);
        assert_eq!(users(&tokens, &[("x-token", "text"), ("x-token", &ann)]), MALFORMED);

        let tokens = read(&[reading("a", "authorization", "")]);
        assert_eq!(users(&tokens, &[("authorization", &ann), ("authorization", &bob)]), MALFORMED);
    }
}

#[test]
fn a_header_or_parameter_with_a_token_is_removed_unless_it_is_forwarded() {
    let token = token("a", "ann");
    let target = format!("/a?token={token}&b=1");
    let cookie = format!("session={token}");

    for read in [sidecar, gateway] {
        for forward in [false, true] {
            let tokens = read(&[message!(JwtProvider { forward, ..everywhere("a") })]);
            let valid = verify(&tokens, &[("x-token", &token), (":path", &target), ("cookie", &cookie)]).unwrap();

            assert_eq!(["X-Token", "cookie", "token"].map(|name| valid.removes(name)), [!forward, false, false]);
            assert_eq!(valid.target(&target).as_deref(), (!forward).then_some("/a?b=1"));
        }
    }
}

#[test]
fn claims_belong_to_the_provider_that_verified_them() {
    let token = jwt(&json!({"iss": "b", "address": {"country": "NZ"}}));
    let valid = verify(&sidecar(&[provider("a"), provider("b")]), &[("x-token", &token)]).unwrap();

    assert_eq!(claim(&valid, "b.address.country"), Some(json!("NZ")));
    assert!(claim(&valid, "b").is_some());
    for path in ["a", "a.iss", "b.sub", "b.address.city", "b.iss.b"] {
        assert_eq!(claim(&valid, path), None, "{path}");
    }
}

#[test]
fn a_token_in_a_shared_location_needs_one_provider_and_gets_its_refusal() {
    for read in [sidecar, gateway] {
        let tokens = read(&[provider("a"), provider("b"), provider("c")]);
        for issuer in ["a", "b", "c"] {
            assert_eq!(users(&tokens, &[("x-token", &token(issuer, "ann"))]), "ann");
            assert_eq!(users(&tokens, &[("x-token", &jwt(&json!({"iss": issuer, "exp": 1})))]), "Jwt is expired");
        }
        assert_eq!(users(&tokens, &[("x-token", &token("d", "ann"))]), UNKNOWN_ISSUER);
    }
}

#[test]
fn a_token_has_the_claims_of_each_provider_that_accepts_it() {
    let for_audience = |name: &str| {
        message!(JwtProvider { issuer: String::new(), audiences: vec![name.to_owned()], ..provider(name) })
    };
    let tokens = sidecar(&["a", "b"].map(for_audience));

    for audiences in [&["a"][..], &["b"], &["a", "b"]] {
        let token = jwt(&json!({"aud": audiences, "sub": "ann"}));
        assert_eq!(users(&tokens, &[("x-token", &token)]), "ann");

        let valid = verify(&tokens, &[("x-token", &token)]).unwrap();
        for name in ["a", "b"] {
            assert_eq!(claim(&valid, name).is_some(), audiences.contains(&name), "{name} in {audiences:?}");
        }
    }
}

#[test]
fn a_provider_that_removes_a_header_with_one_valid_token_hides_the_others() {
    let lines = [token("b", "bob"), token("a", "ann")];
    let headers = lines.each_ref().map(|token| ("x-token", token.as_str()));

    for (forward, expected) in [(false, UNKNOWN_ISSUER), (true, "ann,bob")] {
        let any_issuer = message!(JwtProvider { issuer: String::new(), ..provider("b") });
        let tokens = sidecar(&[message!(JwtProvider { forward, ..provider("a") }), any_issuer]);
        assert_eq!(users(&tokens, &headers), expected);
    }
}

#[test]
fn a_claim_header_comes_from_the_first_provider_with_a_valid_token() {
    let ann = token("a", "ann");
    let bob = token("b", "bob");
    for read in [sidecar, gateway] {
        let tokens = read(&[reading("a", "x-z", ""), reading("b", "x-b", "")]);
        assert_eq!(users(&tokens, &[("x-b", &bob), ("x-z", &ann)]), "ann");
        assert_eq!(users(&tokens, &[("x-b", &bob)]), "bob");
        assert_eq!(users(&tokens, &[("x-b", &ann)]), UNKNOWN_ISSUER);
    }

    let other_header =
        message!(JwtProvider { claim_to_headers: claim_header("sub", "x-agent"), ..reading("b", "x-b", "") });
    assert_eq!(users(&sidecar(&[provider("a"), other_header]), &[("x-b", &bob), ("x-token", &ann)]), "ann,bob");
}

#[test]
fn the_claims_of_a_provider_come_from_the_token_that_is_verified_last() {
    let tokens = sidecar(&[message!(JwtProvider { forward: true, ..everywhere("a") })]);
    let cookie = format!("session={}", token("a", "bob"));

    let valid = verify(&tokens, &[("x-token", &token("a", "ann")), ("cookie", &cookie)]).unwrap();
    assert_eq!(claim(&valid, "a.sub"), Some(json!("ann")));
}

#[test]
fn an_invalid_token_of_another_provider_refuses_a_request_only_at_a_sidecar() {
    let providers = [reading("a", "x-a", ""), provider("b")];
    let headers = [("x-a", "text"), ("x-token", &token("b", "bob"))];

    assert_eq!(users(&sidecar(&providers), &headers), MALFORMED);
    assert_eq!(users(&gateway(&providers), &headers), "bob");
}

#[test]
fn a_sidecar_reads_no_token_from_a_claim_header_or_a_removed_header() {
    let tokens = sidecar(&[reading("a", "x-token", "Bearer "), provider("b"), reading("c", "x-user", "")]);

    assert_eq!(users(&tokens, &[("x-token", &format!("Bearer {}", token("a", "ann")))]), "ann");
    assert_eq!(users(&tokens, &[("x-user", &token("c", "eve"))]), "");
}

#[test]
fn only_the_proxy_may_set_claim_headers() {
    for read in [sidecar, gateway] {
        let tokens = read(&[message!(JwtProvider { forward_payload_header: "x-claims".to_owned(), ..provider("a") })]);
        assert_eq!(["x-USER", "X-Claims", "x-token"].map(|name| tokens.owns(name)), [true, true, false]);
    }
}

#[test]
fn a_route_whose_provider_cannot_be_read_refuses_its_tokens() {
    let broken = || message!(JwtProvider { jwks_source_specifier: None, ..provider("a") });
    let mut faults = BTreeSet::new();
    let routes = Tokens::read_requirements(&required_jwts(&[broken()]), &mut faults).unwrap();

    assert_eq!(Vec::from_iter(faults), ["JWT provider a: only local_jwks is supported"]);
    assert_eq!(users(&routes["route"], &[("x-token", &token("a", "ann"))]), MISSING);
    assert!(routes["route"].owns("x-user"));
    assert_eq!(users(&gateway(&[broken(), provider("b")]), &[("x-token", &token("b", "bob"))]), "bob");
}

#[test]
fn a_gateway_reserves_claim_headers_unless_tokens_or_http_need_them() {
    let reserved = |provider, payload_header: &str| {
        let provider = message!(JwtProvider { forward_payload_header: payload_header.to_owned(), ..provider });
        ReservedHeaders::read(&required_jwts(&[provider]))
    };

    let headers = reserved(provider("a"), "x_claims");
    assert_eq!(["x-user", "X_USER", "X-Claims"].map(|name| headers.contains(name)), [true; 3]);
    assert_eq!(["x-role", "x-users", "x.user"].map(|name| headers.contains(name)), [false; 3]);

    assert!(reserved(provider("a"), "cookie").contains("cookie"));
    for name in ["cookie", "x-token", "Host", "content-length", "transfer-encoding", "connection", "upgrade", "te"] {
        assert!(!reserved(everywhere("a"), name).contains(name), "{name}");
    }
}

#[test]
fn a_sidecar_rejects_other_rules_than_optional_tokens_on_all_paths() {
    let valid = || optional_jwts(&[provider("a")]);
    let with = |change: fn(&mut JwtAuthentication)| changed(valid(), change);
    let requiring =
        |wanted| changed(valid(), |wire| wire.rules[0].requirement_type = Some(RequirementType::Requires(wanted)));
    let or_failed =
        any_of(vec![token_of(&provider("a")), requires(RequiresType::AllowMissingOrFailed(Empty::default()))]);
    let mut for_one_path = valid();
    for_one_path.rules[0].r#match.as_mut().unwrap().path_specifier = Some(PathSpecifier::Prefix("/a".to_owned()));

    for (wire, fault) in [
        (for_one_path, "the rule for JWTs has to match all paths"),
        (with(|wire| wire.rules.extend_from_within(..)), "expected one rule for JWTs"),
        (with(|wire| wire.rules[0].requirement_type = None), "the rule for JWTs has no requirement"),
        (with(|wire| wire.providers.clear()), "the JWT provider a is missing"),
        (with(|wire| wire.bypass_cors_preflight = true), "bypass_cors_preflight is not supported"),
        (requiring(token_of(&provider("a"))), "a JWT has to be optional"),
        (requiring(or_failed), "a JWT has to be optional"),
    ] {
        assert_eq!(Tokens::read(&wire, &mut BTreeSet::new()).unwrap_err(), fault);
    }
}

#[test]
fn a_gateway_rejects_other_requirements_than_known_providers() {
    for (requirement, fault) in [
        (
            requires(RequiresType::AllowMissing(Empty::default())),
            "a route can only require a JWT of one of some providers",
        ),
        (token_of(&provider("b")), "the JWT provider b is missing"),
    ] {
        let mut wire = required_jwts(&[provider("a")]);
        wire.requirement_map.insert("other".to_owned(), requirement);
        assert_eq!(Tokens::read_requirements(&wire, &mut BTreeSet::new()).unwrap_err(), fault);
    }
}
