//! Vault as the CA provider: an [outside CA](crate::outside) that the servers ask by themselves. This module decides when
//! to ask, and what becomes of the answers. It sends no requests.
//!
//! ```text
//! CA of the root mount ─> Issuer ─┐
//! new key ─CSR─> Vault ───────────┴─> Signed ─configure, rotate or renew─> the next CaState
//! ```
//!
//! A CA may have nothing to sign with: a new cluster has no root, and Consul's roots come without keys. Its first
//! certificate from Vault is active at once. All states that these functions change must be decrypted.

mod issuer;
mod login;
pub mod secrets;
pub(crate) mod settings;

use weft_model::ca::{CaConfig, CaRoot, CaState};
use weft_model::{GoDuration, Timestamp};

use crate::cert::CertificateInfo;
use crate::config::{self, CheckedConfig};
use crate::error::CaError;
use crate::issue::BACK_DATE;
use crate::rotation::{self, Activation, PlanInputs};
use crate::{intermediate, outside, pem};

pub use issuer::{Issuer, Signed};
pub use login::{Login, Param};
pub use settings::{Credentials, Endpoint, VaultSettings};

/// A CA that waits for its first certificate from Vault. `roots` are those of Consul, without private keys; a new cluster
/// has none. The secrets of the configuration stay in clear text: the caller seals them.
///
/// # Errors
/// The configuration is not valid, or a root has no certificate.
pub fn unsigned(trust_domain: String, config: &CaConfig, mut roots: Vec<CaRoot>) -> Result<CaState, CaError> {
    for root in &mut roots {
        // If the root mount is an intermediate, Consul appends the CAs above it. They sign nothing in the mesh.
        let root_info = issuer::first_certificate(&root.root_cert).map_err(CaError::chain)?;
        root.root_cert = pem::encode(pem::CERTIFICATE, &root_info.der);
        root.signing_key_id = root_info.signing_key_id();
        root.intermediate_certs.clear();
    }
    Ok(CaState { trust_domain, config: config::check(config)?.config, roots, ..CaState::default() })
}

/// Whether the active root has a private key.
#[must_use]
pub fn can_sign(state: &CaState) -> bool {
    state.active_root().is_some_and(|root| !root.signing_key.0.is_empty())
}

/// When the CA needs its next certificate from Vault. `None` with another provider, and during a rotation.
///
/// # Errors
/// The stored configuration cannot be parsed.
pub fn due_at(state: &CaState) -> Result<Option<Timestamp>, CaError> {
    if !state.config.is_vault() || rotation::staged(state).is_some() {
        return Ok(None);
    }

    let signing_root = if can_sign(state) { state.active_root() } else { None };
    Ok(match signing_root {
        // A promoted secondary generates a root first, so that a promotion does not depend on Vault.
        Some(active) if intermediate::of_root(active).is_some() => None,
        Some(active) if outside::has_signed(active) => {
            // During the last 2 x `LeafCertTTL`, a rotation no longer waits for proxies.
            let start = active.not_before.plus(BACK_DATE);
            let end = active.not_after.minus(rotation::retention(state)?);
            Some(start.plus(end.since(start) / 2))
        }
        Some(_) | None => Some(Timestamp::default()),
    })
}

/// Whether Vault has to sign before this configuration is stored. That also proves that new credentials may sign.
#[must_use]
pub fn needs_signature(state: &CaState, wanted: &CheckedConfig) -> bool {
    !can_sign(state) || config::check(&state.config).ok().and_then(|stored| stored.vault) != wanted.vault
}

/// Plans the change to a configuration with Vault. The root stays if the same CA in Vault has signed it.
///
/// # Errors
/// As [`rotate`]; or `signed` is missing although the configuration [needs it](needs_signature).
pub fn configure(
    state: &CaState,
    wanted: CheckedConfig,
    signed: Option<&Signed>,
    inputs: &PlanInputs,
) -> Result<CaState, CaError> {
    let newest_root = rotation::staged(state).or_else(|| state.active_root());
    let current_cert =
        newest_root.filter(|root| outside::has_signed(root)).and_then(|root| root.intermediate_certs.first());
    let current_cert = current_cert.and_then(|certificate| CertificateInfo::from_pem(certificate).ok());

    match signed {
        // Vault has signed for the first time, or with a different CA.
        Some(signed) if !current_cert.is_some_and(|current_cert| signed.has_issuer_of(&current_cert)) => {
            install(&rotation::without_lasting_roots(state, inputs.now), wanted, signed, inputs)
        }
        None if needs_signature(state, &wanted) => {
            Err(CaError::internal("the configuration was changed by another request, try again"))
        }
        Some(_) | None => Ok(CaState { config: wanted.config, request_key: None, ..state.clone() }),
    }
}

/// Stages a certificate that an operator has asked for. Unlike [`renew`], this ends the trust in Consul's root.
///
/// # Errors
/// The certificate ends too soon, or the active root cannot cross-sign.
pub fn rotate(state: &CaState, signed: &Signed, inputs: &PlanInputs) -> Result<CaState, CaError> {
    renew(&rotation::without_lasting_roots(state, inputs.now), signed, inputs)
}

/// Adds the certificate that was [due](due_at).
///
/// # Errors
/// As [`rotate`].
pub fn renew(state: &CaState, signed: &Signed, inputs: &PlanInputs) -> Result<CaState, CaError> {
    install(state, config::check(&state.config)?, signed, inputs)
}

fn install(state: &CaState, checked: CheckedConfig, signed: &Signed, inputs: &PlanInputs) -> Result<CaState, CaError> {
    let root = outside::root_of(&state.trust_domain.parse()?, &signed.chain, &signed.key, inputs)?;

    // A shorter life would make renewals so frequent that former roots pile up.
    let life = root.not_after.since(inputs.now);
    let life_min = checked.settings.leaf_cert_ttl.0 * 5 / 2;
    if life < life_min {
        return Err(CaError::Chain(format!(
            "Vault's certificate lasts {}, less than 2.5 times LeafCertTTL ({}): raise max_lease_ttl of the mount at \
             RootPKIPath, or renew its CA",
            GoDuration::from_secs(life.as_secs()),
            GoDuration(life_min)
        )));
    }

    if can_sign(state) {
        let next = rotation::add_successor(state, checked, root, Activation::Later, inputs)?;
        return Ok(CaState { request_key: None, ..next });
    }

    let mut next = unsigned(state.trust_domain.clone(), &checked.config, state.roots.clone())?;
    let retention = rotation::retention(&next)?;
    for former in &mut next.roots {
        // Consul goes on signing below its active root for as long as machines move, so that root lasts until its end.
        if former.active {
            former.rotated_out_at = Some(former.not_after.minus(retention));
        } else if former.rotated_out_at.is_none() {
            former.rotated_out_at = Some(inputs.now);
        }
        former.active = false;
    }
    next.roots.push(CaRoot { active: true, ..root });
    Ok(next)
}
