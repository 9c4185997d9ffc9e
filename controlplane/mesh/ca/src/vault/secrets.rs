//! The credentials for Vault in a CA configuration: where they are, and which of them a request may use.
//!
//! The author of a configuration chooses the address that receives the credentials. So a request can refer to a stored
//! secret, or to a file of the server, only together with the endpoint for which that is meant.

use serde_json::Value;
use weft_model::ca::CaConfig;

use super::{Credentials, Param, VaultSettings};
use crate::config::keys::spelled;
use crate::config::{self, CheckedConfig, HIDDEN};
use crate::error::CaError;
use crate::seal::secret::is_sealed_text;

const SECRETS: [&str; 3] = ["Token", "secret_id", "jwt"];

/// Whether a key of the configuration, or a field of a login, holds a secret.
#[must_use]
pub fn is_secret(key: &str) -> bool {
    spelled(&SECRETS, key).is_some()
}

/// The secrets of a configuration, each with its canonical name.
pub fn of(config: &mut CaConfig) -> Vec<(&'static str, &mut String)> {
    config.config.iter_mut().flat_map(|(key, value)| below(key, value)).collect()
}

fn below<'a>(key: &str, value: &'a mut Value) -> Vec<(&'static str, &'a mut String)> {
    match value {
        Value::String(text) if !text.is_empty() => {
            spelled(&SECRETS, key).map(|name| (name, text)).into_iter().collect()
        }
        Value::Object(block) => block.iter_mut().flat_map(|(key, value)| below(key, value)).collect(),
        Value::Array(blocks) => blocks.iter_mut().flat_map(|block| below(key, block)).collect(),
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Checks the configuration of a request, and replaces each [`HIDDEN`] by the secret in `stored`, which is decrypted.
/// `local` is the configuration in the server's own files.
///
/// # Errors
/// The configuration is not valid, or refers to a secret or a file that is not meant for its endpoint.
pub fn resolve(wanted: &CaConfig, stored: &CaConfig, local: &CaConfig) -> Result<CheckedConfig, CaError> {
    let mut checked = config::check(wanted)?;
    let Some(vault) = &checked.vault else { return Ok(checked) };

    // A request must not make the server send arbitrary files to an endpoint of the sender's choice.
    let same_endpoint = |other| config::check(other).ok()?.vault.filter(|other| other.endpoint == vault.endpoint);
    let stored_vault = same_endpoint(stored);
    let local_vault = same_endpoint(local);
    let allowed_files: Vec<_> = stored_vault.iter().chain(&local_vault).flat_map(files).collect();
    if let Some(file) = files(vault).into_iter().find(|file| !allowed_files.contains(file)) {
        let reason = format!(
            "the file {file:?} is read only if connect.ca_config of this server names it too, with the same Address and \
             TLS settings"
        );
        return Err(CaError::Material { field: "AuthMethod.Params", reason });
    }

    // Likewise, stored secrets are reused only for the endpoint that they were stored for.
    let mut stored = if stored_vault.is_some() { stored.clone() } else { CaConfig::default() };
    let stored_secrets = of(&mut stored);
    for (field, secret) in of(&mut checked.config) {
        let refuse = |why: &str| CaError::Material { field, reason: format!("{why}: send the secret itself") };
        if secret == HIDDEN {
            let kept_secret = stored_secrets.iter().find(|(name, _)| *name == field);
            let (_, value) =
                kept_secret.ok_or_else(|| refuse("none is stored for this Address and these TLS settings"))?;
            secret.clone_from(value);
        }
        if is_sealed_text(secret) {
            return Err(refuse("is encrypted"));
        }
    }

    config::check(&checked.config)
}

fn files(settings: &VaultSettings) -> Vec<&String> {
    let Credentials::Login(login) = &settings.credentials else { return Vec::new() };
    login.fields.values().filter_map(|param| if let Param::File(file) = param { Some(file) } else { None }).collect()
}
