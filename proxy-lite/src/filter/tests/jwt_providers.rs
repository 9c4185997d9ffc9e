//! One JWT provider: its keys, the tokens that it accepts, and the headers with their claims.

use std::collections::BTreeSet;
use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::filter::http::jwt_authn::JwtProvider;
use weft_proto::message;

use super::support::{Headers, JWT_SECRET, claim_header, jwks, jwt, local_jwks, optional_jwts, provider, signed};
use crate::filter::jwt::Tokens;

const NOW: i64 = 1000;

fn any_issuer() -> JwtProvider {
    message!(JwtProvider { issuer: String::new(), ..provider("a") })
}

fn read(provider: JwtProvider) -> Tokens {
    Tokens::read(&optional_jwts(&[provider]), &mut BTreeSet::new()).unwrap()
}

/// `valid`, or the status and the text of the refusal.
fn decision(tokens: &Tokens, token: &str, now: i64) -> String {
    match tokens.verify(&Headers(&[("x-token", token)]), now) {
        Ok(_) => "valid".to_owned(),
        Err(invalid) => format!("{} {}", invalid.status, invalid.text),
    }
}

fn headers(provider: JwtProvider, claims: &Value) -> Vec<(String, String)> {
    read(provider).verify(&Headers(&[("x-token", &jwt(claims))]), NOW).unwrap().headers().cloned().collect()
}

#[test]
fn the_first_failing_check_determines_the_refusal() {
    let tokens =
        read(message!(JwtProvider { audiences: vec!["api".to_owned()], require_expiration: true, ..provider("a") }));
    let valid = json!({"iss": "a", "aud": "api", "exp": NOW});
    assert_eq!(decision(&tokens, &jwt(&valid), NOW), "valid");

    for (claims, refusal) in [
        (json!({"exp": 1}), "401 Jwt issuer is not configured"),
        (json!({"iss": "b", "exp": 1}), "401 Jwt issuer is not configured"),
        (json!({"iss": "a", "exp": 1}), "401 Jwt is expired"),
        (json!({"iss": "a"}), "403 Audiences in Jwt are not allowed"),
        (json!({"iss": "a", "aud": "api"}), "401 Jwt is missing the expiration claim"),
        (json!({"iss": "a", "aud": "api", "exp": 0}), "401 Jwt is missing the expiration claim"),
        (valid, "401 Jwt verification fails"),
    ] {
        let token = signed(&json!({"alg": "HS256"}), &claims, "another secret");
        assert_eq!(decision(&tokens, &token, NOW), refusal, "{claims}");
    }
}

#[test]
fn a_malformed_token_is_refused_even_with_a_valid_signature() {
    let tokens = read(any_issuer());
    let with_header = |header| signed(&header, &json!({"iss": "b", "aud": "c", "iat": 0}), JWT_SECRET);
    let valid = with_header(json!({"alg": "HS256", "kid": "1"}));
    assert_eq!(decision(&tokens, &valid, NOW), "valid");

    let mut malformed = vec![
        "text".to_owned(),
        format!("{}.", valid.rsplit_once('.').unwrap().0),
        with_header(json!({"alg": "none"})),
        with_header(json!({"alg": "HS256", "kid": null})),
    ];
    malformed.extend(["iss", "sub", "aud", "jti"].map(|name| jwt(&json!({name: 1}))));
    for time in [json!("1"), json!(-1), json!(1e20)] {
        malformed.extend(["iat", "nbf", "exp"].map(|name| jwt(&json!({name: time}))));
    }

    for token in malformed {
        assert_eq!(decision(&tokens, &token, NOW), "401 Jwt is not valid", "{token}");
    }
}

#[test]
fn the_clock_skew_widens_the_period_of_new_and_of_cached_tokens() {
    let token = jwt(&json!({"nbf": 1000, "exp": 2000}));
    for (clock_skew_seconds, skew) in [(0, 60), (5, 5)] {
        let fresh = || read(message!(JwtProvider { clock_skew_seconds, ..any_issuer() }));
        let cached = fresh();
        assert_eq!(decision(&cached, &token, 1500), "valid");

        for (now, expected) in [
            (999 - skew, "401 Jwt not yet valid"),
            (1000 - skew, "valid"),
            (2000 + skew, "valid"),
            (2001 + skew, "401 Jwt is expired"),
        ] {
            assert_eq!([decision(&fresh(), &token, now), decision(&cached, &token, now)], [expected; 2], "{now}");
        }
    }
}

#[test]
fn audiences_are_compared_without_an_http_scheme_and_a_last_slash() {
    let tokens =
        read(message!(JwtProvider { audiences: vec!["api".to_owned(), "https://web/".to_owned()], ..any_issuer() }));
    let decide = |audience: Value| decision(&tokens, &jwt(&json!({"aud": audience})), NOW);

    assert_eq!([json!("api"), json!("http://api/"), json!("web"), json!(["db", "api"])].map(decide), ["valid"; 4]);
    for audience in [json!("db"), json!("API"), json!("ftp://api"), json!("api//"), json!([])] {
        assert_eq!(decide(audience), "403 Audiences in Jwt are not allowed");
    }
}

#[test]
fn a_claim_of_each_type_becomes_a_header() {
    let nested = || message!(JwtProvider { claim_to_headers: claim_header("user.role", "X-Role"), ..any_issuer() });
    for (role, text) in [
        (json!("ops"), "ops"),
        (json!(false), "false"),
        (json!(7), "7"),
        (json!(1.5), "1.500000"),
        (json!(-7), "-7.000000"),
        (json!(["<a>"]), &STANDARD.encode(r#"["\u003ca\u003e"]"#)),
        (json!({"a": 1}), &STANDARD.encode(r#"{"a":1}"#)),
    ] {
        assert_eq!(headers(nested(), &json!({"user": {"role": role}})), [("x-role".to_owned(), text.to_owned())]);
    }

    for user in [json!({"role": null}), json!({"role": ""}), json!({}), json!("role")] {
        assert!(headers(nested(), &json!({"user": user})).is_empty(), "{user}");
    }

    let two_lines = jwt(&json!({"user": {"role": "dev\r\nx-role: ops"}}));
    assert_eq!(decision(&read(nested()), &two_lines, NOW), "503 a claim is not a valid header value");
}

#[test]
fn the_payload_is_forwarded_with_or_without_padding() {
    for (pad_forward_payload_header, encoding) in [(true, URL_SAFE), (false, URL_SAFE_NO_PAD)] {
        for claims in [json!({"a": 1}), json!({"a": 12}), json!({"a": 123})] {
            let provider = message!(JwtProvider {
                forward_payload_header: "X-Claims".to_owned(),
                pad_forward_payload_header,
                ..any_issuer()
            });
            assert_eq!(headers(provider, &claims), [("x-claims".to_owned(), encoding.encode(claims.to_string()))]);
        }
    }
}

#[test]
fn unusable_keys_refuse_all_tokens_and_are_a_fault_if_they_are_in_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("jwks.json").display().to_string();
    let fault = format!("JWT provider a: {path}: expected a JWKS with a supported key");

    for (keys, is_usable) in [(jwks(), true), ("text".to_owned(), false), (r#"{"keys": []}"#.to_owned(), false)] {
        fs::write(&path, &keys).unwrap();
        for (source, is_fault) in [
            (Specifier::InlineString(keys.clone()), false),
            (Specifier::InlineBytes(keys.into_bytes()), false),
            (Specifier::Filename(path.clone()), !is_usable),
        ] {
            let wire =
                optional_jwts(&[message!(JwtProvider { jwks_source_specifier: local_jwks(source), ..any_issuer() })]);
            let mut faults = BTreeSet::new();
            let tokens = Tokens::read(&wire, &mut faults).unwrap();

            let expected = if is_usable { "valid" } else { "401 Jwt verification fails" };
            assert_eq!(decision(&tokens, &jwt(&json!({})), NOW), expected);
            assert_eq!(faults.first(), is_fault.then_some(&fault));
        }
    }
}

#[test]
fn unsupported_providers_are_rejected() {
    let with_keys = |jwks_source_specifier| message!(JwtProvider { jwks_source_specifier, ..provider("a") });
    for (provider, reason) in [
        (with_keys(None), "only local_jwks is supported"),
        (with_keys(local_jwks(Specifier::EnvironmentVariable("KEYS".to_owned()))), "local_jwks has no keys"),
        (
            message!(JwtProvider { forward_payload_header: "a b".to_owned(), ..provider("a") }),
            r#""a b" is not the name of a header"#,
        ),
        (message!(JwtProvider { subjects: Some(Default::default()), ..provider("a") }), "subjects is not supported"),
    ] {
        let fault = Tokens::read(&optional_jwts(&[provider]), &mut BTreeSet::new()).unwrap_err();
        assert_eq!(fault, format!("JWT provider a: {reason}"));
    }
}

#[test]
fn debug_output_has_the_issuer_but_no_token_or_key() {
    let tokens = read(provider("okta"));
    let token = jwt(&json!({"iss": "okta"}));
    assert_eq!(decision(&tokens, &token, NOW), "valid");

    let output = format!("{tokens:?}");
    assert!(output.contains(r#"issuer: "okta""#), "{output}");
    for secret in
        [token, JWT_SECRET.to_owned(), URL_SAFE_NO_PAD.encode(JWT_SECRET), format!("{:?}", JWT_SECRET.as_bytes())]
    {
        assert!(!output.contains(&secret), "{output}");
    }
}
