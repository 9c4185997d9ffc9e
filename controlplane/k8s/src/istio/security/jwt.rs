//! Converts a rule of a RequestAuthentication into a `JWTProvider`.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use crate::istio::Options;
use crate::istio::field::Field;
use crate::istio::output::{Output, label};
use crate::kubernetes::Key;

/// Envoy's default, which Istio keeps.
const CLOCK_SKEW_SECONDS: u64 = 60;

#[derive(PartialEq)]
pub(super) struct Provider<'a> {
    pub(super) name: String,
    pub(super) issuer: &'a str,
    /// The headers that the proxy sets from a token, in lower case.
    pub(super) headers: BTreeSet<String>,
    /// The headers in which the proxy looks for a token.
    pub(super) token_headers: Vec<&'a str>,
}

pub(super) fn provider<'a>(
    rule: &Field<'a>,
    position: usize,
    options: &Options,
    output: &mut Output,
) -> Option<Provider<'a>> {
    let issuer = rule.get("issuer").text().unwrap_or_default();
    if issuer.is_empty() {
        rule.get("issuer").report("expected an issuer");
    }

    let timeout_ms = rule.get("timeout").duration().map(|timeout| timeout.as_millis() as u64);
    let keys = match (rule.get("jwks").text(), rule.get("jwksUri").text()) {
        (Some(keys), _) => json!({"local": {"jwks": STANDARD.encode(keys)}}),
        (None, Some(uri)) => json!({"remote": {"uri": uri, "requestTimeoutMs": timeout_ms}}),
        (None, None) => {
            rule.get("jwksUri")
                .report("weft does not discover keys: copy jwks_uri from the issuer's OpenID configuration");
            Value::Null
        }
    };

    let payload_header = rule.get("outputPayloadToHeader").text();
    let mut headers: BTreeSet<_> = payload_header.into_iter().map(str::to_ascii_lowercase).collect();
    let mut claim_headers = Vec::new();
    for item in rule.get("outputClaimToHeaders").items() {
        let claim = item.get("claim").text();
        let header = item.get("header").text();
        claim_headers.push(json!({"claim": claim, "header": header}));
        headers.extend(header.map(str::to_ascii_lowercase));
    }
    let spec = json!({
        "issuer": issuer,
        "audiences": rule.get("audiences").texts(),
        "jsonWebKeySet": keys,
        "locations": locations(rule),
        "forwarding": {"headerName": payload_header},
        "claimHeaders": claim_headers,
        "clockSkewSeconds": CLOCK_SKEW_SECONDS,
    });
    if !rule.is_converted() {
        return None;
    }

    let mut token_headers: Vec<_> =
        rule.get("fromHeaders").items().iter().filter_map(|item| item.get("name").text()).collect();
    if rule.get("fromCookies").is_set() {
        token_headers.push("cookie");
    }
    if token_headers.is_empty() {
        token_headers.push("authorization");
    }

    let name = label(&format!("{}-{}-{position}", rule.namespace(), rule.source.key.name));
    let added = output.add_entry(Kind::JwtProvider, &Key::new(&options.weft_namespace, &name), spec);
    added.map(|name| Provider { name, issuer, headers, token_headers }).map_err(|why| rule.report(&why)).ok()
}

fn locations(rule: &Field<'_>) -> Vec<Value> {
    let forward = rule.get("forwardOriginalToken").flag();
    let header = |name: Option<&str>, prefix: Option<&str>| json!({"header": {"name": name, "valuePrefix": prefix, "forward": forward}});

    let mut locations = Vec::new();
    for item in rule.get("fromHeaders").items() {
        locations.push(header(item.get("name").text(), item.get("prefix").text()));
    }
    if forward == Some(true) && locations.is_empty() && rule.get("fromParams").is_set() {
        rule.get("forwardOriginalToken").report("weft forwards a token in the query only if fromHeaders is set too");
    }
    for (list, location) in [("fromParams", "queryParam"), ("fromCookies", "cookie")] {
        for name in rule.get(list).texts() {
            locations.push(json!({location: {"name": name}}));
        }
    }

    if locations.is_empty() {
        return vec![header(Some("Authorization"), Some("Bearer ")), json!({"queryParam": {"name": "access_token"}})];
    }
    locations
}
