//! Parses and validates the CA configuration.
//!
//! All faults of a configuration are reported at once. The error messages are Consul's where Consul reports
//! the same fault.

pub(crate) mod faults;
pub(crate) mod keys;

use serde_json::Map;
use weft_model::ca::{CaConfig, CaSettings};
use weft_model::{Faults, GoDuration};

use crate::error::CaError;
use crate::key::KeySpec;
use crate::vault::{self, VaultSettings};

pub use faults::ConfigFaults;

/// The name of the built-in CA provider.
pub const PROVIDER: &str = "consul";
/// Replaces the private key in a stored or displayed CA configuration. The key itself is stored with its root and is
/// never returned; a configuration that is sent back with this value keeps the key.
pub const HIDDEN: &str = "hidden";

const LEAF_TTL_MIN: GoDuration = GoDuration::from_secs(3600);
const LEAF_TTL_MAX: GoDuration = GoDuration::from_secs(8760 * 3600);

/// A valid CA configuration with the canonical spelling of each setting's name, and the settings parsed from it.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckedConfig {
    /// The CA configuration as it will be stored: the private key, if any, is replaced by [`HIDDEN`]. The secrets for
    /// Vault are as given.
    pub config: CaConfig,
    /// The CA settings with defaults applied; the private key is as given in the configuration.
    pub settings: CaSettings,
    /// `None` with the built-in provider.
    pub vault: Option<VaultSettings>,
}

/// The CA configuration of a new cluster.
#[must_use]
pub fn default_config() -> CaConfig {
    let values = [
        ("IntermediateCertTTL", "8760h"),
        ("LeafCertTTL", "72h"),
        ("RootCertTTL", "87600h"),
        ("RotationPeriod", "2160h"),
    ];
    let config = values.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
    CaConfig { provider: PROVIDER.into(), config, force_without_cross_signing: false }
}

/// Reads and checks a CA configuration.
///
/// # Errors
/// [`CaError::UnknownProvider`], or [`CaError::Config`] with every fault.
pub fn check(config: &CaConfig) -> Result<CheckedConfig, CaError> {
    if config.provider != PROVIDER && !config.is_vault() {
        return Err(CaError::UnknownProvider(config.provider.clone()));
    }

    let mut faults = ConfigFaults::default();
    let mut settings = CaSettings::default();
    let mut stored = Map::new();
    for (key, value) in &config.config {
        if config.is_vault() && is_root_key(key) {
            if vault::settings::has_content(value) {
                faults.refused.say(format!("{key}: is a setting of the built-in provider: Vault has the root"));
            }
            continue;
        }

        let of_vault = if config.is_vault() { keys::spelled(&vault::settings::KEYS, key) } else { None };
        let Some(name) = of_vault.or_else(|| keys::canonical(key)) else {
            faults.unreadable.push(format!("invalid config key {key:?}"));
            continue;
        };
        if of_vault.is_none()
            && let Err(fault) = keys::set(&mut settings, name, value)
        {
            faults.unreadable.push(fault);
        }
        if stored.insert(name.to_owned(), value.clone()).is_some() {
            faults.unreadable.push(format!("config key {name:?} is given twice"));
        }
    }

    check_settings(&settings, &mut faults.refused);
    let vault = config.is_vault().then(|| vault::settings::read(&stored, &mut faults));
    if faults != ConfigFaults::default() {
        return Err(faults.into());
    }

    if settings.private_key.is_some() {
        stored.insert("PrivateKey".into(), HIDDEN.into());
    }
    Ok(CheckedConfig { config: CaConfig { config: stored, ..config.clone() }, settings, vault })
}

/// Whether a configuration key gives the CA an operator's root, however it is spelled.
pub(crate) fn is_root_key(key: &str) -> bool {
    matches!(keys::canonical(key), Some("PrivateKey" | "RootCert"))
}

/// The settings of a stored CA configuration.
///
/// # Errors
/// As [`check`]. Not expected: a configuration is checked before it is stored.
pub fn settings(stored: &CaConfig) -> Result<CaSettings, CaError> {
    check(stored).map(|checked| checked.settings)
}

/// The type of private key that the CA settings ask for.
///
/// # Errors
/// The settings did not pass [`check`].
pub fn key_spec(settings: &CaSettings) -> Result<KeySpec, CaError> {
    KeySpec::from_config(&settings.private_key_type, settings.private_key_bits).map_err(CaError::internal)
}

fn check_settings(settings: &CaSettings, faults: &mut Faults) {
    let CaSettings { leaf_cert_ttl: leaf, intermediate_cert_ttl: intermediate, root_cert_ttl: root, .. } = settings;
    if *leaf < LEAF_TTL_MIN {
        faults.say(format!("leaf cert TTL must be greater or equal than {LEAF_TTL_MIN}"));
    }
    if *leaf > LEAF_TTL_MAX {
        faults.say(format!("leaf cert TTL must be less than {LEAF_TTL_MAX}"));
    }

    let three_leaves = GoDuration(leaf.0.saturating_mul(3));
    if *intermediate < three_leaves {
        faults.say(format!("Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={three_leaves})."));
    }
    if root < intermediate {
        faults.say(format!(
            "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: {root}, \
             intermediate cert ttl: {intermediate}"
        ));
    }

    if let Err(fault) = KeySpec::from_config(&settings.private_key_type, settings.private_key_bits) {
        faults.say(fault.to_string());
    }
    if settings.csr_max_per_second < 0.0 {
        faults.add("CSRMaxPerSecond", "cannot be negative");
    }
    if settings.root_cert.is_some() && settings.private_key.is_none() {
        faults.say("must provide a private key when providing a root cert");
    }
}

#[cfg(test)]
mod tests;
