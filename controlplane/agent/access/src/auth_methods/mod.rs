//! Auth methods: verify the identity of a client with an external system.

mod jwks;
mod jwt;
mod kubernetes;
mod method_config;
pub(super) mod oidc;
mod storage;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use weft_ca::seal::Keyring;
use weft_host::access::{LoginError, Verified};
use weft_model::acl::AuthMethod;
use weft_model::secret::Secret;

use jwt::JwtConfig;
use kubernetes::KubernetesConfig;
use oidc::OidcConfig;
pub(super) use storage::stored;
use weft_host::now;

fn check(method: &AuthMethod) -> Result<(), String> {
    method_config::check_spellings(&method.config)?;
    match method.kind.as_str() {
        "kubernetes" => KubernetesConfig::read(&method.config).map(drop),
        "oidc" => OidcConfig::read(&method.config).map(drop),
        _ => JwtConfig::read(&method.config).map(drop),
    }
}

/// The variables that the binding rules of an auth method can use.
pub(super) fn variables(method: &AuthMethod) -> Verified {
    match method.kind.as_str() {
        "kubernetes" => kubernetes::variables(),
        "oidc" => OidcConfig::read(&method.config).map(|settings| settings.id_token.variables()).unwrap_or_default(),
        _ => JwtConfig::read(&method.config).map(|settings| settings.variables()).unwrap_or_default(),
    }
}

/// Verifies the bearer token of a login and returns the variables for binding rules.
pub(super) async fn verify(keys: &Keyring, method: &AuthMethod, bearer: &Secret) -> Result<Verified, LoginError> {
    let open = keys.open_method(method);
    let method = open.map_err(|error| LoginError::Unavailable(format!("auth method {}: {error}", method.name)))?;
    match method.kind.as_str() {
        "kubernetes" => {
            let settings = KubernetesConfig::read(&method.config).map_err(LoginError::Unavailable)?;
            kubernetes::verify(&settings, bearer).await
        }
        // An ID token alone does not prove that its sender has just logged in.
        "oidc" => {
            Err(LoginError::Denied(format!("the auth method {} needs a browser, not a bearer token", method.name)))
        }
        _ => {
            let settings = JwtConfig::read(&method.config).map_err(LoginError::Unavailable)?;
            let signers = jwks::of(&settings.source).await?;
            jwt::verify(&settings, &signers, bearer, now())
        }
    }
}
