//! Auth methods: verify the identity of a client with an external system.

mod jwks;
mod jwt;
mod kubernetes;
mod method_config;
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
pub(super) use storage::stored;
use weft_host::now;

fn check(method: &AuthMethod) -> Result<(), String> {
    method_config::check_spellings(&method.config)?;
    match method.kind.as_str() {
        "kubernetes" => KubernetesConfig::read(&method.config).map(drop),
        _ => JwtConfig::read(&method.config).map(drop),
    }
}

/// The variables that the binding rules of an auth method can use.
pub(super) fn variables(method: &AuthMethod) -> Verified {
    match method.kind.as_str() {
        "kubernetes" => kubernetes::variables(),
        _ => JwtConfig::read(&method.config).map(|settings| settings.variables()).unwrap_or_default(),
    }
}

/// Verifies the bearer token of a login and returns the variables for binding rules.
pub(super) async fn verify(keys: &Keyring, method: &AuthMethod, bearer: &Secret) -> Result<Verified, LoginError> {
    let open = keys.open_method(method);
    let method = open.map_err(|error| LoginError::Failed(format!("auth method {}: {error}", method.name)))?;
    match method.kind.as_str() {
        "kubernetes" => {
            let settings = KubernetesConfig::read(&method.config).map_err(LoginError::Failed)?;
            kubernetes::verify(&settings, bearer).await
        }
        _ => {
            let settings = JwtConfig::read(&method.config).map_err(LoginError::Failed)?;
            let signers = jwks::of(&settings.source).await?;
            jwt::verify(&settings, &signers, bearer, now())
        }
    }
}
