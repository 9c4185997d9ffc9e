//! A JSON Web Token (RFC 7519).

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Key, base64url};

/// The longest token that is parsed.
const BYTES_MAX: usize = 64 * 1024;

/// A parsed token. Its claims mean nothing before [`Token::is_signed_by`] has confirmed them.
#[derive(Debug)]
pub struct Token<'a> {
    /// The algorithm of the signature: `ES256`.
    pub algorithm: String,
    pub header: Map<String, Value>,
    pub claims: Map<String, Value>,
    key_id: Option<String>,
    message: &'a [u8],
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    #[serde(default)]
    crit: Vec<String>,
}

impl<'a> Token<'a> {
    /// Parses a token.
    ///
    /// # Errors
    /// The text is not a token that this crate can verify.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        if text.len() > BYTES_MAX {
            return Err("it is longer than 64 KiB");
        }
        let [header, claims, signature] = text.split('.').collect::<Vec<_>>()[..] else {
            return Err("expected three parts separated by dots");
        };
        // The signature covers the first two parts and the dot between them.
        let message = &text.as_bytes()[..header.len() + 1 + claims.len()];

        let part = |text: &str| base64url(text).ok_or("a part is not base64url");
        let header = object(&part(header)?).ok_or("the header is not valid")?;
        let Header { alg, kid, crit } = Header::deserialize(&header).map_err(|_| "the header is not valid")?;
        // No extension in the `crit` header of a JWT is supported, so a token with that header must be refused (RFC
        // 7515, 4.1.11).
        if !crit.is_empty() {
            return Err("critical extensions are not supported");
        }

        let claims = object(&part(claims)?).ok_or("the claims are not a JSON object")?;
        let key_id = kid.filter(|id| !id.is_empty());
        Ok(Self { algorithm: alg, header, claims, key_id, message, signature: part(signature)? })
    }

    /// Whether one of these keys has signed the token.
    #[must_use]
    pub fn is_signed_by(&self, keys: &[Key]) -> bool {
        let mut candidates = keys.iter().filter(|key| key.matches_id(self.key_id.as_deref()));
        candidates.any(|key| key.has_signed(&self.algorithm, self.message, &self.signature))
    }

    /// Whether the token has this registered claim with another type than RFC 7519, 4.1 gives it. The other functions take
    /// such a claim as absent.
    #[must_use]
    pub fn has_wrong_type(&self, claim: &str) -> bool {
        match (claim, self.claims.get(claim)) {
            (_, None) => false,
            ("iat" | "nbf" | "exp", Some(time)) => !time.is_number(),
            ("aud", Some(Value::Array(several))) => !several.iter().all(Value::is_string),
            (_, Some(text)) => !text.is_string(),
        }
    }

    /// The time in a claim, in seconds since 1970; `None`: the token does not have the claim.
    #[must_use]
    #[allow(clippy::cast_possible_truncation)]
    pub fn time(&self, claim: &str) -> Option<i64> {
        // A NumericDate may have a fraction (RFC 7519, 2).
        self.claims.get(claim).and_then(Value::as_f64).map(|seconds| seconds as i64)
    }

    /// The audiences for which the token was issued.
    #[must_use]
    pub fn audiences(&self) -> Vec<&str> {
        match self.claims.get("aud") {
            Some(Value::String(one)) => vec![one],
            Some(Value::Array(several)) => several.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        }
    }

    /// The issuer of the token; empty if the token does not name one.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.claims.get("iss").and_then(Value::as_str).unwrap_or_default()
    }
}

/// Parses a JSON object in which no name is repeated: readers would disagree about its value (RFC 7519, 4).
fn object(text: &[u8]) -> Option<Map<String, Value>> {
    let value: Value = serde_json::from_slice(text).ok()?;
    let mut colons = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for byte in text {
        colons += usize::from(*byte == b':' && !is_quoted);
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    let is_unique = colons == members(&value);
    if let Value::Object(object) = value { is_unique.then_some(object) } else { None }
}

/// The number of members of all objects in a value.
fn members(value: &Value) -> usize {
    match value {
        Value::Object(object) => object.len() + object.values().map(members).sum::<usize>(),
        Value::Array(items) => items.iter().map(members).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn repeated_names_are_refused() {
        assert!(super::object(br#"{"a": "\":\\", "b:": [{"a": 1}, {"a": 2}]}"#).is_some());
        for text in [r#"{"exp": 1, "exp": 2}"#, r#"{"a": [{"b": 1, "b": 1}]}"#, "[]"] {
            assert_eq!(super::object(text.as_bytes()), None, "{text}");
        }
    }
}
