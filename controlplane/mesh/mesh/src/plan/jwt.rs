//! The JSON Web Tokens that a service's sidecars verify: those of the `jwt-provider` entries that its intentions name.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_model::ServiceName;
use weft_model::config_entry::{JwtLocation, JwtProvider, KeySet, header_fault};
use weft_state::StateView;

use super::ListenerForm;
use crate::authz::jwt_providers;
use crate::call::Guard;
use crate::{Notice, restrictions};

/// The providers whose JWTs a sidecar verifies, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tokens(pub Vec<TokenProvider>);

/// An issuer of JWTs, and how these are verified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenProvider {
    pub name: String,
    /// Empty: any.
    pub issuer: String,
    /// A JWT has to be for one of these audiences; empty: for any.
    pub audiences: Vec<String>,
    /// The tolerated clock difference in seconds.
    pub clock_skew: u64,
    /// Where requests have the JWT; empty: in the header `authorization`, after `Bearer`.
    pub locations: Vec<TokenLocation>,
    /// Whether the application receives the header with the JWT.
    pub is_forwarded: bool,
    pub keys: VerificationKeys,
    /// The header in which the application receives the claims, and whether its value is padded.
    pub payload_header: Option<(String, bool)>,
    /// Claims, and the headers in which the application receives them.
    pub claim_headers: Vec<(String, String)>,
    /// The number of verified JWTs that a proxy remembers.
    pub cache_size: u32,
    /// Whether the settings are for the built-in proxy.
    pub is_for_built_in_proxy: bool,
}

/// The place of a JWT in a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TokenLocation {
    Header { name: String, prefix: String },
    QueryParameter(String),
    Cookie(String),
}

/// The JSON Web Key Set that verifies JWTs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VerificationKeys {
    Set(String),
    /// The path of a file on the machine of the proxy.
    File(String),
}

/// A JSON Web Key Set that verifies no token. Envoy rejects the settings of all providers, and goes on with their former
/// keys, if one set has no key that it can use. So this one has a public key whose private key nobody knows: it is the
/// SHA-256 hash of the text `weft: no keys`.
const NO_KEYS: &str = r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"dDXp82krijugoPcYwfCNBvN1m3l_RctBNUUgjAuA6cM"}]}"#;

impl Tokens {
    /// The providers that the intentions of a service name.
    pub(super) fn of(view: &StateView<'_>, service: &ServiceName, notices: &mut Vec<Notice>) -> Self {
        Self::named(view, jwt_providers(&Guard::stored(view, service)), notices)
    }

    /// The same providers for a proxy with this form of listeners.
    pub(super) fn for_form(mut self, form: ListenerForm) -> Self {
        for provider in &mut self.0 {
            provider.is_for_built_in_proxy = form == ListenerForm::BuiltInProxy;
        }
        self
    }

    /// The providers with these names, which are sorted.
    pub(super) fn named<'a>(
        view: &StateView<'_>,
        names: impl IntoIterator<Item = &'a str>,
        notices: &mut Vec<Notice>,
    ) -> Self {
        Self(names.into_iter().filter_map(|name| provider(view, name, notices)).collect())
    }

    /// The headers with claims, which a gateway's clients must not send on any route. A header that also carries tokens
    /// is not among them.
    pub(super) fn reserved_headers(&self) -> BTreeSet<String> {
        let mut reserved = BTreeSet::new();
        for provider in &self.0 {
            let of_claims = provider.claim_headers.iter().map(|(_, name)| name);
            let names = of_claims.chain(provider.payload_header.iter().map(|(name, _)| name));
            for name in names.filter(|name| header_fault(name, "").is_none()) {
                reserved.extend(header_spellings(&name.to_ascii_lowercase()));
            }
        }

        reserved.retain(|name| !self.0.iter().any(|provider| provider.reads_header(name)));
        reserved
    }
}

/// The names that many applications cannot tell from this one, because they read `x_user` as `x-user`. Envoy needs a list,
/// so only the first separators vary independently.
#[must_use]
pub fn header_spellings(name: &str) -> BTreeSet<String> {
    const VARIED_MAX: usize = 6;

    let mut names = vec![name.to_owned()];
    for (position, separator) in name.match_indices(['-', '_']).take(VARIED_MAX) {
        let mut others = names.clone();
        for other in &mut others {
            other.replace_range(position..=position, if separator == "-" { "_" } else { "-" });
        }
        names.extend(others);
    }
    names.extend([name.replace('-', "_"), name.replace('_', "-")]);
    names.into_iter().collect()
}

/// Reads a `jwt-provider` entry with its keys, and reports what is wrong with it.
fn provider(view: &StateView<'_>, name: &str, notices: &mut Vec<Notice>) -> Option<TokenProvider> {
    let mut report = |reason: String| notices.push(Notice::new(format!("jwt-provider {name}"), reason));
    let Some(provider) = view.jwt_provider(name) else {
        report("does not exist; requests that need its JWTs are refused".to_owned());
        return None;
    };

    let keys = match keys(view, &provider) {
        Ok((keys, None)) => keys,
        Ok((keys, Some(error))) => {
            report(format!("its keys cannot be renewed: {error}"));
            keys
        }
        Err(why) => {
            report(format!("has no keys; requests with its JWTs are refused: {why}"));
            // The proxy still removes the headers that only it may set.
            VerificationKeys::Set(NO_KEYS.to_owned())
        }
    };
    Some(TokenProvider::of(provider, keys))
}

/// The keys of a provider, and why newer ones cannot be fetched.
fn keys(view: &StateView<'_>, provider: &JwtProvider) -> Result<(VerificationKeys, Option<String>), String> {
    match &provider.key_set {
        Some(KeySet { local: Some(local), .. }) if !local.filename.is_empty() => {
            Ok((VerificationKeys::File(local.filename.clone()), None))
        }
        Some(KeySet { local: Some(local), .. }) => {
            let keys = local.decoded().ok_or("JSONWebKeySet.Local.JWKS is not a text in base64")?;
            Ok((usable(&keys).map_err(|why| format!("JSONWebKeySet.Local.JWKS {why}"))?, None))
        }
        Some(KeySet { remote: Some(remote), .. }) => {
            restrictions::check_issuer(remote)?;
            let fetched = view.jwt_keys(&provider.name).ok_or("the leader has not fetched them yet")?;
            let error = Some(fetched.error.clone()).filter(|error| !error.is_empty());
            if fetched.keys.is_empty() {
                return Err(error.unwrap_or_default());
            }
            Ok((usable(&fetched.keys).map_err(|why| format!("the fetched text {why}"))?, error))
        }
        _ => Err("JSONWebKeySet is missing".to_owned()),
    }
}

/// A key set that Envoy accepts even if it can use none of the keys in `text`: it also has the key of [`NO_KEYS`].
fn usable(text: &str) -> Result<VerificationKeys, &'static str> {
    const NO_SET: &str = "is not a JSON Web Key Set";
    let mut set: Value = serde_json::from_str(text).map_err(|_| NO_SET)?;

    let is_certificate = |pem: &Value| pem.as_str().is_some_and(|pem| pem.starts_with("-----BEGIN CERTIFICATE-----"));
    // Envoy also takes an object with certificates by key ID.
    if set.as_object().is_some_and(|by_id| !by_id.is_empty() && by_id.values().all(is_certificate)) {
        return Ok(VerificationKeys::Set(text.to_owned()));
    }

    let keys = set.get_mut("keys").and_then(Value::as_array_mut).ok_or(NO_SET)?;
    if keys.is_empty() {
        return Err("has no keys");
    }
    keys.extend(serde_json::from_str::<Value>(NO_KEYS).map(|mut set| set["keys"][0].take()));

    // Without `alg`, Envoy tries such a key for tokens of other algorithms, and refuses them for their signature's length.
    for key in keys.iter_mut().filter(|key| key["kty"] == "OKP" && key["alg"].as_str().is_none_or(str::is_empty)) {
        key["alg"] = "EdDSA".into();
    }
    Ok(VerificationKeys::Set(set.to_string()))
}

impl TokenProvider {
    /// Whether the provider looks for tokens in this header, whose name is in lower case.
    fn reads_header(&self, header: &str) -> bool {
        if self.locations.is_empty() {
            return header == "authorization";
        }
        self.locations.iter().any(|location| match location {
            TokenLocation::Header { name, .. } => name.eq_ignore_ascii_case(header),
            TokenLocation::Cookie(_) => header == "cookie",
            TokenLocation::QueryParameter(_) => false,
        })
    }

    fn of(provider: JwtProvider, keys: VerificationKeys) -> Self {
        let headers = provider.locations.iter().filter_map(|location| location.header.as_ref());
        Self {
            is_forwarded: headers.into_iter().any(|header| header.forward),
            locations: provider.locations.iter().filter_map(TokenLocation::of).collect(),
            name: provider.name,
            issuer: provider.issuer,
            audiences: provider.audiences,
            clock_skew: provider.clock_skew_seconds,
            keys,
            payload_header: provider
                .forwarding
                .map(|forwarding| (forwarding.header_name, forwarding.pad_forward_payload_header)),
            claim_headers: provider.claim_headers.into_iter().map(|mapping| (mapping.claim, mapping.header)).collect(),
            cache_size: provider.cache_config.map_or(0, |cache| cache.size),
            is_for_built_in_proxy: false,
        }
    }
}

impl TokenLocation {
    fn of(location: &JwtLocation) -> Option<Self> {
        if let Some(header) = &location.header {
            return Some(Self::Header { name: header.name.clone(), prefix: header.value_prefix.clone() });
        }
        let query = location.query_param.as_ref().map(|named| Self::QueryParameter(named.name.clone()));
        query.or_else(|| location.cookie.as_ref().map(|named| Self::Cookie(named.name.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_with_claims_are_reserved_in_each_spelling_unless_requests_need_them() {
        let reserved = |header: &str| {
            let mut provider = TokenProvider::of(JwtProvider::default(), VerificationKeys::Set(String::new()));
            provider.payload_header = Some((header.to_owned(), false));
            Vec::from_iter(Tokens(vec![provider]).reserved_headers())
        };

        assert_eq!(reserved("X-User_Id"), ["x-user-id", "x-user_id", "x_user-id", "x_user_id"]);
        assert_eq!(reserved(&"a-".repeat(100)).len(), 65);
        for kept in ["Authorization", "host", ":path", "a\nb"] {
            assert!(reserved(kept).is_empty(), "{kept}");
        }
    }
}
