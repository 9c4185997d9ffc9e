//! An issuer of JWTs, and the verification of one token. All worker threads share the verified tokens.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use weft_base::recent::Recent;
use weft_jwt::{Key, Token};
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::filter::http::jwt_authn::JwtProvider;
use weft_proto::envoy::filter::http::jwt_authn::jwt_provider::JwksSourceSpecifier;

use super::InvalidToken;
use super::location::Location;
use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, read_file};

/// The number of verified tokens that are remembered.
const CACHE_MAX: usize = 1000;

const ALGORITHMS: [&str; 13] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "HS256", "HS384", "HS512", "EdDSA",
];

/// The numbers that Envoy can hold as whole numbers.
const UNSIGNED: std::ops::Range<f64> = 0.0..u64::MAX as f64;

/// An issuer of tokens. Debug output, which the admin interface shows, has neither tokens nor the material of keys.
pub(super) struct Provider {
    /// The name under which RBAC rules refer to the claims.
    payload: String,
    issuer: String,
    audiences: Vec<String>,
    requires_expiration: bool,
    /// The tolerated clock difference in seconds.
    skew: i64,
    pub(super) locations: BTreeSet<Location>,
    /// Whether the application receives the header or the query parameter with the token.
    pub(super) is_forwarded: bool,
    keys: Vec<Key>,
    payload_header: Option<(String, bool)>,
    claim_headers: Vec<(String, String)>,
    verified: Mutex<Recent<String, Arc<VerifiedToken>, CACHE_MAX>>,
}

/// A token whose signature and claims are valid.
pub(super) struct VerifiedToken {
    /// The name under which RBAC rules refer to the claims.
    pub(super) payload: String,
    pub(super) claims: Map<String, Value>,
    period: Period,
    /// The headers with claims for the application.
    pub(super) headers: Vec<(String, String)>,
}

/// The times in seconds since 1970 at which a token begins and ceases to be valid, with the clock difference.
#[derive(Clone, Copy)]
struct Period {
    from: Option<i64>,
    until: Option<i64>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider")
            .field("issuer", &self.issuer)
            .field("audiences", &self.audiences)
            .field("locations", &self.locations)
            .field("is_forwarded", &self.is_forwarded)
            .field("keys", &self.keys)
            .field("claim_headers", &self.claim_headers)
            .finish_non_exhaustive()
    }
}

impl Provider {
    /// Converts Envoy's `JwtProvider` message. A key file without a usable key is only added to `faults`.
    pub(super) fn read(name: &str, wire: &JwtProvider, faults: &mut BTreeSet<Fault>) -> Result<Self, Fault> {
        only!(
            wire,
            reads [
                issuer, audiences, require_expiration, clock_skew_seconds, jwks_source_specifier, from_headers,
                from_params, from_cookies, forward, forward_payload_header, pad_forward_payload_header,
                payload_in_metadata, claim_to_headers
            ],
            ignores [jwt_cache_config]
        );
        let keys = read_keys(name, wire, faults)?;

        // The places where a request may carry a token.
        let headers = wire.from_headers.iter().map(|header| Location::Header {
            name: header.name.to_ascii_lowercase(),
            prefix: header.value_prefix.clone(),
        });
        let parameters = wire.from_params.iter().cloned().map(Location::QueryParameter);
        let cookies = wire.from_cookies.iter().cloned().map(Location::Cookie);

        // The headers in which the application receives the whole payload, and single claims.
        let payload_header = match wire.forward_payload_header.as_str() {
            "" => None,
            name => Some((header_name(name)?, wire.pad_forward_payload_header)),
        };
        let mut claim_headers = Vec::new();
        for mapping in &wire.claim_to_headers {
            refuse!(mapping, claim_path);
            claim_headers.push((header_name(&mapping.header_name)?, mapping.claim_name.clone()));
        }

        Ok(Self {
            payload: wire.payload_in_metadata.clone(),
            issuer: wire.issuer.clone(),
            audiences: wire.audiences.clone(),
            requires_expiration: wire.require_expiration,
            skew: if wire.clock_skew_seconds == 0 { 60 } else { wire.clock_skew_seconds.into() },
            locations: headers.chain(parameters).chain(cookies).collect(),
            is_forwarded: wire.forward,
            keys,
            payload_header,
            claim_headers,
            verified: Mutex::default(),
        })
    }

    /// The headers in which the application receives claims.
    pub(super) fn own_headers(&self) -> impl Iterator<Item = &String> {
        self.payload_header.iter().map(|(name, _)| name).chain(self.claim_headers.iter().map(|(name, _)| name))
    }

    /// Verifies a token, or only its times if it was verified before.
    pub(super) fn check(&self, text: &str, now: i64) -> Result<Arc<VerifiedToken>, InvalidToken> {
        let known = self.verified.lock().get(text).cloned();
        if let Some(known) = known {
            return known.period.check(now).map(|()| known);
        }

        let token = Arc::new(self.verify(text, now)?);
        self.verified.lock().insert(text.to_owned(), Arc::clone(&token));
        Ok(token)
    }

    /// Checks a token's form, issuer, validity period, audience and signature, and derives the headers with its claims.
    /// The checks have Envoy's order, because the first one that fails determines the status.
    fn verify(&self, text: &str, now: i64) -> Result<VerifiedToken, InvalidToken> {
        let token = Token::parse(text).ok().filter(|token| is_well_formed(token) && !text.ends_with('.'));
        let token = token.ok_or(InvalidToken::unauthorized("Jwt is not valid"))?;
        if !self.issuer.is_empty() && token.issuer() != self.issuer {
            return Err(InvalidToken::UNKNOWN_ISSUER);
        }

        // The period is widened by the tolerated clock skew. An `exp` of 0 counts as none.
        let period = Period {
            from: token.time("nbf").map(|from| from.saturating_sub(self.skew)),
            until: token.time("exp").filter(|until| *until != 0).map(|until| until.saturating_add(self.skew)),
        };
        period.check(now)?;

        let is_allowed = |audience: &&str| self.audiences.iter().any(|allowed| bare(allowed) == bare(audience));
        if !self.audiences.is_empty() && !token.audiences().iter().any(is_allowed) {
            return Err(InvalidToken { status: 403, text: "Audiences in Jwt are not allowed" });
        }
        if self.requires_expiration && period.until.is_none() {
            return Err(InvalidToken::unauthorized("Jwt is missing the expiration claim"));
        }
        if !token.is_signed_by(&self.keys) {
            return Err(InvalidToken::UNKNOWN_KEY);
        }

        let headers = self.headers(text, &token.claims);
        if headers.iter().any(|(_, value)| HeaderValue::from_bytes(value.as_bytes()).is_err()) {
            return Err(InvalidToken { status: 503, text: "a claim is not a valid header value" });
        }
        Ok(VerifiedToken { payload: self.payload.clone(), claims: token.claims, period, headers })
    }

    /// The headers for the application with the claims of a token.
    fn headers(&self, text: &str, claims: &Map<String, Value>) -> Vec<(String, String)> {
        let mut headers = Vec::new();
        if let Some((name, is_padded)) = &self.payload_header {
            let payload = text.split('.').nth(1).unwrap_or_default();
            let padding = if *is_padded { payload.len().next_multiple_of(4) - payload.len() } else { 0 };
            headers.push((name.clone(), format!("{payload}{}", "=".repeat(padding))));
        }

        for (name, path) in &self.claim_headers {
            if let Some(value) = nested_claim(claims, path).map(header_value)
                && !value.is_empty()
            {
                headers.push((name.clone(), value));
            }
        }
        headers
    }
}

impl Period {
    fn check(self, now: i64) -> Result<(), InvalidToken> {
        if self.from.is_some_and(|from| now < from) {
            return Err(InvalidToken::unauthorized("Jwt not yet valid"));
        }
        if self.until.is_some_and(|until| now > until) {
            return Err(InvalidToken::unauthorized("Jwt is expired"));
        }
        Ok(())
    }
}

/// Reads a provider's JWKS. An invalid one yields no keys, so that only the tokens of this provider are refused.
fn read_keys(name: &str, wire: &JwtProvider, faults: &mut BTreeSet<Fault>) -> Result<Vec<Key>, Fault> {
    let Some(JwksSourceSpecifier::LocalJwks(source)) = &wire.jwks_source_specifier else {
        return Err("only local_jwks is supported".to_owned());
    };
    let jwks = match &source.specifier {
        Some(Specifier::InlineString(text)) => text.clone().into_bytes(),
        Some(Specifier::InlineBytes(bytes)) => bytes.clone(),
        Some(Specifier::Filename(path)) => read_file(path)?,
        Some(_) | None => return Err("local_jwks has no keys".to_owned()),
    };

    let keys = Key::read_set_as_envoy(&jwks).unwrap_or_else(|fault| {
        tracing::warn!(provider = name, "the keys of a JWT provider are not valid: {fault}");
        Vec::new()
    });
    if keys.is_empty()
        && let Some(Specifier::Filename(path)) = &source.specifier
    {
        faults.insert(format!("JWT provider {name}: {path}: expected a JWKS with a supported key"));
    }
    Ok(keys)
}

/// The claim at a path such as `address.country`.
fn nested_claim<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let mut names = path.split('.');
    let outermost = claims.get(names.next()?)?;
    names.try_fold(outermost, |claim, name| claim.get(name))
}

fn header_name(text: &str) -> Result<String, Fault> {
    let name = HeaderName::from_bytes(text.as_bytes()).map_err(|_| format!("{text:?} is not the name of a header"))?;
    Ok(name.as_str().to_owned())
}

/// Whether the algorithm is known, and the key ID and the registered claims have their types.
fn is_well_formed(token: &Token<'_>) -> bool {
    let is_in_range =
        |name: &&str| token.claims.get(*name).and_then(Value::as_f64).is_none_or(|time| UNSIGNED.contains(&time));
    ALGORITHMS.contains(&token.algorithm.as_str())
        && token.header.get("kid").is_none_or(Value::is_string)
        && !["iss", "sub", "aud", "jti", "iat", "nbf", "exp"].iter().any(|name| token.has_wrong_type(name))
        && ["iat", "nbf", "exp"].iter().all(is_in_range)
}

/// An audience without the parts that Envoy does not compare: the scheme of an HTTP URL, and a last slash.
fn bare(audience: &str) -> &str {
    let rest = audience.strip_prefix("http://").or_else(|| audience.strip_prefix("https://")).unwrap_or(audience);
    rest.strip_suffix('/').unwrap_or(rest)
}

/// The text of a claim in a header, as Envoy writes it. Empty: the header is left out.
fn header_value(claim: &Value) -> String {
    match claim {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => {
            let number = number.as_f64().unwrap_or_default();
            let decimals = if UNSIGNED.contains(&number) && number.fract() == 0.0 { 0 } else { 6 };
            format!("{number:.decimals$}")
        }
        Value::Array(_) | Value::Object(_) => {
            STANDARD.encode(claim.to_string().replace('<', "\\u003c").replace('>', "\\u003e"))
        }
    }
}
