//! Changes of the CA's state: the first root, a new configuration, a root rotation, the removal of
//! old roots.
//!
//! Each function takes the current [`CaState`] and returns the next one. The caller proposes it as
//! [`Command::CaUpdate`](weft_model::Command::CaUpdate) together with the index at which the
//! current state was read. If another change was committed since, the command is refused and the
//! caller plans again.
//!
//! ```text
//! (no root) ─bootstrap─> active ─plan: successor─> inactive, trusted for 2 x LeafCertTTL ─prune─> removed
//!                staged ─activate─> active
//! ```

mod plan_inputs;

use std::collections::BTreeSet;
use std::time::Duration;

use weft_model::Timestamp;
use weft_model::ca::{CaConfig, CaRoot, CaSettings, CaState, PrivateKeyPem};
use weft_model::mutant::{self, Mutant};
use weft_names::TrustDomain;

use crate::cert::CertificateInfo;
use crate::config::{self, CheckedConfig, HIDDEN};
use crate::cross_sign::{CrossSignParams, cross_sign};
use crate::error::CaError;
use crate::key::{CaKey, KeySpec};
use crate::root::{self, RootParams};
use crate::seal::state::Decrypted;

pub use plan_inputs::PlanInputs;

/// How many cross-signed certificates of earlier root rotations a leaf's certificate chain carries, besides the one of
/// its own root.
const EARLIER_CROSS_CERTS_MAX: usize = 2;

/// When a new CA root starts to sign leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activation {
    /// The new root signs immediately. This is safe for a cross-signed root, because its leaves carry the
    /// chain to the old root.
    AtOnce,
    /// The new root signs once [`activate`] is called. Until then the new root is listed and trusted, and the
    /// old root signs.
    Later,
}

/// Generates a private key of the given type. Called at most once for each planned change of the CA.
pub type MakeKey<'a> = &'a mut dyn FnMut(KeySpec) -> Result<CaKey, CaError>;

/// The planned effect of a new CA configuration.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    /// The CA does not change, so there is nothing to propose.
    Unchanged,
    /// The CA's settings change, its roots stay.
    Reconfigure(CaState),
    /// The CA gets a new root.
    Rotate(CaState),
}

/// The first state of a cluster's CA: the trust domain and one active root. With Vault, the root comes later.
///
/// # Errors
/// The configuration, or a key or certificate in it, is not usable.
pub fn bootstrap(
    trust_domain: &TrustDomain,
    config: &CaConfig,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<CaState, CaError> {
    if config.is_vault() {
        return crate::vault::unsigned(trust_domain.to_string(), config, Vec::new());
    }
    let checked = config::check(config)?;
    let mut first = new_root(trust_domain, &checked.settings, inputs, make_key)?;
    first.active = true;
    Ok(CaState {
        trust_domain: trust_domain.to_string(),
        config: checked.config,
        roots: vec![first],
        request_key: None,
        revoked: Default::default(),
        retirement: None,
    })
}

/// Plans the change to a configuration of the built-in provider that a user has sent.
///
/// The root changes when the operator's key or certificate differs from the current root's, or when
/// the operator removes them from the configuration. As in Consul, another `PrivateKeyType` alone
/// takes effect with the next root.
///
/// # Errors
/// The configuration is not valid, or the old root cannot cross-sign the new one and
/// `ForceWithoutCrossSigning` is not set.
pub fn plan(
    state: &CaState,
    wanted: &CaConfig,
    activation: Activation,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<Plan, CaError> {
    let checked = config::check(wanted)?;
    if state.config.is_vault() {
        let next = if state.roots.is_empty() {
            bootstrap(&state.trust_domain.parse()?, wanted, inputs, make_key)
        } else {
            add_root(state, checked, activation, inputs, make_key)
        };
        return next.map(Plan::Rotate);
    }
    let present = state.newest_root().ok_or(CaError::NoActiveRoot)?;
    if keeps_root(&checked.settings, state, present)? {
        let next = CaState { config: checked.config, ..state.clone() };
        return Ok(if next == *state { Plan::Unchanged } else { Plan::Reconfigure(next) });
    }
    add_root(state, checked, activation, inputs, make_key).map(Plan::Rotate)
}

/// Plans a new generated root under the current configuration, because an operator asks for one or
/// the current root expires soon ([`is_root_ageing`]). The operator's key and certificate are
/// removed from the configuration, because they belong to the old root.
///
/// # Errors
/// As [`plan`].
pub fn rotate(
    state: &CaState,
    activation: Activation,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<CaState, CaError> {
    add_root(state, without_operator_root(state)?, activation, inputs, make_key)
}

/// The CA's configuration for a root that the operator has not provided.
pub(crate) fn without_operator_root(state: &CaState) -> Result<CheckedConfig, CaError> {
    let mut config = state.config.clone();
    config.config.retain(|key, _| !config::is_root_key(key));
    config::check(&config)
}

/// The root that [`activate`] would activate.
#[must_use]
pub fn staged(state: &CaState) -> Option<&CaRoot> {
    // A promoted secondary has only the public part of a root that its former primary has staged.
    state.roots.iter().find(|root| root.is_staged() && !root.signing_key.0.is_empty())
}

/// Activates a root planned with [`Activation::Later`]; `None` when no root is planned.
#[must_use]
pub fn activate(state: &CaState, now: Timestamp) -> Option<CaState> {
    let staged = staged(state)?;
    let mut next = state.clone();
    retire_active(&mut next.roots, now);
    next.roots.iter_mut().find(|root| root.id == staged.id)?.active = true;
    Some(next)
}

/// Marks the roots of a former primary datacenter as rotated out that never became active here. They stay trusted, because
/// they may have signed leaves there. `None` when there is none.
#[must_use]
pub fn retire_foreign(state: &CaState, now: Timestamp) -> Option<CaState> {
    let mut next = state.clone();
    let foreign = next.roots.iter_mut().filter(|root| root.is_staged() && root.signing_key.0.is_empty());
    foreign.for_each(|root| root.rotated_out_at = Some(now));
    (next != *state).then_some(next)
}

/// Removes the roots that were rotated out at least 2 x `LeafCertTTL` ago, because no valid leaf needs them. `None`
/// when no root can be removed.
///
/// # Errors
/// The stored state cannot be parsed.
pub fn prune(state: &CaState, now: Timestamp) -> Result<Option<CaState>, CaError> {
    let retention = retention(state)?;
    let is_needed = |root: &CaRoot| root.active || root.rotated_out_at.is_none_or(|at| now.since(at) < retention);
    let mut next = with_roots(state, &is_needed)?;
    next.revoked.retain(|_, revocation| revocation.until > now);
    Ok(Some(next).filter(|next| next.roots.len() < state.roots.len() || next.revoked.len() < state.revoked.len()))
}

/// Removes the former roots at once, and records them, so that no restore brings them back.
///
/// # Errors
/// A stored certificate is invalid.
pub fn distrust_former(state: &CaState) -> Result<CaState, CaError> {
    distrust(state, &|root| !root.active && root.rotated_out_at.is_some())
}

pub(crate) fn distrust(state: &CaState, is_former: &dyn Fn(&CaRoot) -> bool) -> Result<CaState, CaError> {
    let mut next = with_roots(state, &|root| !is_former(root))?;
    next.revoked.extend(state.roots.iter().filter(|root| is_former(root)).map(|root| {
        let services = BTreeSet::from([weft_names::namespace::ALL.into()]);
        (
            root.id.clone(),
            weft_model::ca::Revocation { services, subject: format!("root {}", root.id), until: root.not_after },
        )
    }));
    Ok(next)
}

fn with_roots(state: &CaState, is_needed: &dyn Fn(&CaRoot) -> bool) -> Result<CaState, CaError> {
    let (mut kept, gone): (Vec<_>, Vec<_>) = state.roots.iter().cloned().partition(is_needed);
    let gone = gone.iter().map(|root| parse_certificate(&root.root_cert)).collect::<Result<Vec<_>, _>>()?;
    for root in &mut kept {
        drop_cross_certs_by(root, &gone)?;
    }
    Ok(CaState { roots: kept, ..state.clone() })
}

/// How long a root stays trusted after it was rotated out: 2 x `LeafCertTTL`.
///
/// # Errors
/// The stored configuration cannot be parsed.
pub fn retention(state: &CaState) -> Result<Duration, CaError> {
    Ok(config::settings(&state.config)?.leaf_cert_ttl.0.saturating_mul(2))
}

/// Whether the active root should be replaced soon: less than a tenth of its lifetime is left, or
/// less than 2 x `LeafCertTTL`.
///
/// # Errors
/// The stored configuration cannot be parsed.
pub fn is_root_ageing(state: &CaState, now: Timestamp) -> Result<bool, CaError> {
    let active = state.active_root().ok_or(CaError::NoActiveRoot)?;
    let tenth = active.not_after.since(active.not_before) / 10;
    Ok(active.not_after.since(now) < tenth.max(retention(state)?))
}

/// Whether weft replaces its generated root now: the root [is ageing](is_root_ageing), or is not valid yet because the clock
/// was set back. A time that misses the root's validity by half of its lifetime is taken for a wrong clock.
///
/// # Errors
/// The stored configuration cannot be parsed.
pub fn is_replacement_due(state: &CaState, now: Timestamp) -> Result<bool, CaError> {
    if staged(state).is_some() || !replaces_itself(state) {
        return Ok(false);
    }
    let active = state.active_root().ok_or(CaError::NoActiveRoot)?;
    let missed_by = active.not_before.since(now).max(now.since(active.not_after));
    let is_plausible = missed_by < active.not_after.since(active.not_before) / 2;
    Ok(is_plausible && (now < active.not_before || is_root_ageing(state, now)?))
}

/// Whether the operator provided the current CA root, and so must replace it.
#[must_use]
pub fn has_operator_root(state: &CaState) -> bool {
    state.config.config.contains_key("PrivateKey")
}

/// Whether weft may replace the active root by a generated one before it expires. A root of the operator or of an outside CA
/// is replaced by the operator, and one from Vault by Vault.
#[must_use]
pub fn replaces_itself(state: &CaState) -> bool {
    !state.config.is_vault()
        && !has_operator_root(state)
        && !state.active_root().is_some_and(crate::outside::has_signed)
}

/// Whether the CA keeps its current root under these settings.
fn keeps_root(settings: &CaSettings, state: &CaState, present: &CaRoot) -> Result<bool, CaError> {
    let is_present = |certificate: &String| parse_certificate(certificate).is_ok_and(|info| info.id == present.id);
    Ok(match (&settings.private_key, &settings.root_cert) {
        // In a configuration, `HIDDEN` stands for the current root's key. The key itself is not read, because it may be
        // sealed with a key that this server does not have.
        (Some(key), certificate) if key.0 == HIDDEN => {
            if !certificate.as_ref().is_none_or(is_present) {
                let reason = "the stored key does not belong to the new RootCert: send both".to_owned();
                return Err(CaError::Material { field: "PrivateKey", reason });
            }
            true
        }
        (Some(key), None) => {
            let present = parse_certificate(&present.root_cert)?;
            root::read_operator_key(key)?.public_key() == present.public_key
        }
        // If the operator's root certificate is new, `root::import` checks later whether it belongs to the key.
        (Some(key), Some(certificate)) => {
            is_present(certificate)
                && root::read_operator_key(key)?.public_key() == parse_certificate(&present.root_cert)?.public_key
        }
        (None, _) => !has_operator_root(state),
    })
}

/// Adds a new root to the CA's state.
fn add_root(
    state: &CaState,
    checked: CheckedConfig,
    activation: Activation,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<CaState, CaError> {
    let successor = new_root(&state.trust_domain.parse()?, &checked.settings, inputs, make_key)?;
    add_successor(&without_lasting_roots(state, inputs.now), checked, successor, activation, inputs)
}

/// Begins the retention of the roots that are kept for Consul's sidecars, so that [`prune`] will remove them.
#[must_use]
pub fn without_lasting_roots(state: &CaState, now: Timestamp) -> Decrypted<CaState> {
    let mut next = state.clone();
    next.roots.iter_mut().for_each(|root| root.rotated_out_at = root.rotated_out_at.map(|at| at.min(now)));
    Decrypted::new(next)
}

/// Adds a root to the CA's state, and lets the active root cross-sign it.
pub(crate) fn add_successor(
    state: &CaState,
    CheckedConfig { config, settings, .. }: CheckedConfig,
    mut successor: CaRoot,
    activation: Activation,
    inputs: &PlanInputs,
) -> Result<CaState, CaError> {
    if state.domain_change().is_some() {
        return Err(CaError::TrustDomainChanges);
    }

    let trust_domain: TrustDomain = state.trust_domain.parse()?;
    let next_state = |config, roots| CaState {
        trust_domain: state.trust_domain.clone(),
        config,
        roots,
        request_key: state.request_key.clone(),
        revoked: state.revoked.clone(),
        retirement: state.retirement.clone(),
    };
    let active = state.active_root().ok_or(CaError::NoActiveRoot)?;

    // A staged root (not active yet) has signed nothing, so it can be removed.
    let mut roots: Vec<_> = state.roots.iter().filter(|root| !root.is_staged()).cloned().collect();
    if successor.id == active.id {
        return Ok(next_state(config, roots));
    }

    crate::retirement::check_successor(state, &successor)?;

    // A promoted secondary has only an intermediate of the active root, which cannot sign another CA.
    let has_only_intermediate = crate::intermediate::of_root(active).is_some();
    let has_expired = active.not_after <= inputs.now;
    // If Consul got the root from Vault, its key is still there.
    let lacks_key = state.config.is_vault() && !crate::vault::can_sign(state);
    let can_cross_sign = !has_only_intermediate && !has_expired && !lacks_key;
    if can_cross_sign && !config.force_without_cross_signing && !mutant::active(Mutant::RootWithoutCrossSigning) {
        for certificate in cross_certs(&successor, active, &trust_domain, &settings, inputs)? {
            if !successor.intermediate_certs.contains(&certificate) {
                successor.intermediate_certs.push(certificate);
            }
        }
    }

    // An operator's root that is imported again is listed once.
    roots.retain(|root| root.id != successor.id);
    if activation == Activation::AtOnce {
        retire_active(&mut roots, inputs.now);
        successor.active = true;
    }
    roots.push(successor);
    Ok(next_state(config, roots))
}

/// The certificates that link a new root to the decrypted active root, and that one to earlier roots.
///
/// # Errors
/// The active root cannot cross-sign.
pub fn cross_certs(
    successor: &CaRoot,
    active: &CaRoot,
    trust_domain: &TrustDomain,
    settings: &CaSettings,
    inputs: &PlanInputs,
) -> Result<Vec<String>, CaError> {
    let ttl = settings.intermediate_cert_ttl.0;
    let params = CrossSignParams { serial_number: inputs.cross_serial, now: inputs.now, ttl };
    let cross_signed = cross_sign(successor, active, trust_domain, params)?;
    Ok(std::iter::once(cross_signed).chain(earlier_cross_certs(active)).collect())
}

/// The cross-signed certificates that link the active root to earlier roots, for verifiers that are
/// more than one rotation behind. Only the newest are kept.
fn earlier_cross_certs(active: &CaRoot) -> impl Iterator<Item = String> {
    active.intermediate_certs.iter().skip(crate::outside::chain_len(active)).take(EARLIER_CROSS_CERTS_MAX).cloned()
}

/// Creates the root that the CA settings ask for: the operator's root, a generated certificate for the operator's key,
/// or a generated certificate and key.
pub(crate) fn new_root(
    trust_domain: &TrustDomain,
    settings: &CaSettings,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<CaRoot, CaError> {
    let key = match (&settings.private_key, &settings.root_cert) {
        (Some(key), Some(certificate)) => return root::import(key, certificate, trust_domain, inputs.now),
        (Some(key), None) => root::read_operator_key(key)?,
        (None, _) => make_key(config::key_spec(settings)?)?,
    };
    let params = RootParams {
        trust_domain,
        tag: &inputs.tag,
        serial_number: inputs.root_serial,
        now: inputs.now,
        ttl: settings.root_cert_ttl.0,
    };
    root::generate(&params, &key)
}

/// Marks the active root as rotated out and deletes its private key, which has no further use.
fn retire_active(roots: &mut [CaRoot], now: Timestamp) {
    for root in roots.iter_mut().filter(|root| root.active) {
        root.active = false;
        root.rotated_out_at = Some(now);
        root.signing_key = PrivateKeyPem::default();
    }
}

/// Removes those of a root's cross-signed certificates that any of `issuers` has signed.
fn drop_cross_certs_by(root: &mut CaRoot, issuers: &[CertificateInfo]) -> Result<(), CaError> {
    let mut kept = Vec::new();
    for copy in root.intermediate_certs.split_off(crate::outside::chain_len(root)) {
        let info = parse_certificate(&copy)?;
        if !issuers.iter().any(|issuer| info.is_issued_by(issuer)) {
            kept.push(copy);
        }
    }
    root.intermediate_certs.extend(kept);
    Ok(())
}

fn parse_certificate(certificate: &str) -> Result<CertificateInfo, CaError> {
    CertificateInfo::from_pem(certificate).map_err(CaError::internal)
}
