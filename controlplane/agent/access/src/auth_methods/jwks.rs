//! The public keys that verify JWTs: configured, or fetched from a JWKS or OIDC discovery URL.

use serde::Deserialize;
use weft_host::access::LoginError;
use weft_jwt::Key;
use weft_net::fetch;

/// The source of the public keys that verify JWTs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeySource {
    /// Configured public keys or certificates in PEM.
    Given(Vec<String>),
    Jwks {
        url: String,
        ca: String,
    },
    Discovery {
        url: String,
        ca: String,
    },
}

/// The public keys that verify the tokens of an auth method.
#[derive(Debug, Default)]
pub(super) struct Signers {
    pub(super) keys: Vec<Key>,
    /// The issuer in the OIDC discovery document; `None` if the keys come from another source.
    pub(super) issuer: Option<String>,
}

/// Compares issuer URLs, ignoring a trailing slash.
pub(super) fn is_same_issuer(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Returns the current public keys that verify JWTs. They are fetched at each login, so that a revoked key is refused
/// at once.
pub(super) async fn of(source: &KeySource) -> Result<Signers, LoginError> {
    match source {
        KeySource::Given(pems) => {
            Ok(Signers { keys: pems.iter().filter_map(|pem| Key::from_pem(pem)).collect(), issuer: None })
        }
        KeySource::Jwks { url, ca } => {
            let text = fetch::get(url, ca).await.map_err(failed)?;
            Ok(Signers { keys: Key::read_set(&text).map_err(failed)?, issuer: None })
        }
        KeySource::Discovery { url, ca } => {
            let document = discover(url, ca).await.map_err(failed)?;
            document.signers(ca).await.map_err(failed)
        }
    }
}

/// Fetches the discovery document of an issuer.
pub(super) async fn discover(url: &str, ca: &str) -> Result<Discovery, String> {
    let issuer = url.trim_end_matches('/');
    let text = fetch::get(&format!("{issuer}/.well-known/openid-configuration"), ca).await?;
    let document: Discovery =
        weft_codec::json::from_slice(&text).map_err(|error| format!("error reading {issuer}: {error}"))?;

    if !is_same_issuer(&document.issuer, issuer) {
        return Err(format!("the discovery document of {issuer} has another issuer: {:?}", document.issuer));
    }
    if issuer.starts_with("https:") && !document.jwks_uri.starts_with("https:") {
        return Err(format!(
            "the discovery document of {issuer} has a jwks_uri that is not an https URL: {:?}",
            document.jwks_uri
        ));
    }
    Ok(document)
}

/// An OIDC discovery document. Issuers of tokens for workloads have no endpoints.
#[derive(Debug, Deserialize)]
pub(super) struct Discovery {
    pub(super) issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: Option<String>,
    pub(super) token_endpoint: Option<String>,
    pub(super) userinfo_endpoint: Option<String>,
    pub(super) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Discovery {
    /// Fetches the issuer's current keys.
    pub(super) async fn signers(&self, ca: &str) -> Result<Signers, String> {
        let text = fetch::get(&self.jwks_uri, ca).await?;
        let keys = Key::read_set(&text).map_err(|error| error.to_string())?;
        Ok(Signers { keys, issuer: Some(self.issuer.clone()) })
    }
}

fn failed(reason: impl Into<String>) -> LoginError {
    LoginError::Unavailable(reason.into())
}
