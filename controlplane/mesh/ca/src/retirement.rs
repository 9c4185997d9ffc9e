//! The steps by which a CA gives up its roots, and with them possibly its trust domain. The leader takes each step when all
//! proxies have the previous one.

use std::time::Duration;

use weft_model::Timestamp;
use weft_model::ca::{CaRoot, CaState};
use weft_model::retirement::{DomainChange, Retirement, Stage};
use weft_names::TrustDomain;

use crate::cert::CertificateInfo;
use crate::config;
use crate::error::CaError;
use crate::rotation::{self, MakeKey, PlanInputs};

/// How long a finished retirement is remembered. This exceeds Envoy's default drain time of ten minutes.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// Stages the first root of a new trust domain, and begins to retire all others. No previous root cross-signs it, because
/// the former federation would then accept its leaves.
///
/// # Errors
/// The stored configuration is invalid, or the root cannot be generated.
pub fn with_new_domain(
    state: &CaState,
    domain: &TrustDomain,
    drain: Duration,
    inputs: &PlanInputs,
    make_key: MakeKey<'_>,
) -> Result<CaState, CaError> {
    let mut next = state.clone();
    // The federation may use the same mount of Vault, so the new root is always a generated one.
    if state.config.is_vault() {
        next.config = config::default_config();
    }
    let checked = rotation::without_operator_root(&next)?;

    for root in next.roots.iter_mut().filter(|root| root.is_staged()) {
        root.rotated_out_at = Some(inputs.now);
    }
    next.roots.push(rotation::new_root(domain, &checked.settings, inputs, make_key)?);
    next.config = checked.config;
    next.retirement = Some(Retirement {
        roots: state.roots.iter().map(|root| root.id.clone()).collect(),
        domain_change: Some(DomainChange { from: state.trust_domain.clone(), to: domain.to_string() }),
        since: inputs.now,
        drain,
        ..Retirement::default()
    });
    Ok(next)
}

/// A new certificate for the same key would still vouch for the intermediate of the detached datacenter.
pub(crate) fn check_successor(state: &CaState, successor: &CaRoot) -> Result<(), CaError> {
    let Some(retirement) = state.retiring() else { return Ok(()) };
    let key = |root: &CaRoot| CertificateInfo::from_pem(&root.root_cert).ok().map(|info| info.public_key);
    for root in state.roots.iter().filter(|root| retirement.roots.contains(&root.id)) {
        if key(root) == key(successor) {
            return Err(CaError::RetiringKey);
        }
    }
    Ok(())
}

/// Whether a retirement cannot continue before a new root is staged.
#[must_use]
pub fn lacks_successor(state: &CaState) -> bool {
    state.signs_with_retiring_root() && rotation::staged(state).is_none()
}

/// Whether the first root of a new trust domain is too young to sign. Programs without a proxy acknowledge no roots, and
/// this one is not cross-signed.
#[must_use]
pub fn delays_activation(state: &CaState, now: Timestamp) -> bool {
    let is_young = |retirement: &Retirement| !has_lasted(retirement, retirement.drain, now);
    state.domain_change().is_some() && state.retiring().is_some_and(is_young)
}

/// Whether the stage has lasted this long. A clock that was set back ends the wait.
#[must_use]
pub fn has_lasted(retirement: &Retirement, time: Duration, now: Timestamp) -> bool {
    now.since(retirement.since).max(retirement.since.since(now)) >= time
}

/// The CA in the next stage of its retirement; `None` if that is not due.
///
/// # Errors
/// A stored certificate is invalid.
pub fn advance(state: &CaState, now: Timestamp) -> Result<Option<CaState>, CaError> {
    let Some(retirement) = &state.retirement else { return Ok(None) };
    if state.signs_with_retiring_root() {
        return Ok(None);
    }

    let mut next = state.clone();
    let stage = match retirement.stage {
        Stage::Renewing => {
            state.leaf_domain().clone_into(&mut next.trust_domain);
            Some(Stage::Renaming)
        }
        Stage::Renaming => Some(Stage::Draining),
        Stage::Draining if has_lasted(retirement, retirement.drain, now) => {
            next = rotation::distrust(state, &|root| retirement.roots.contains(&root.id))?;
            Some(Stage::Distrusting)
        }
        Stage::Distrusting => Some(Stage::Done),
        Stage::Done if has_lasted(retirement, REMEMBERED, now) => None,
        Stage::Draining | Stage::Done => return Ok(None),
    };
    next.retirement = stage.map(|stage| Retirement { stage, since: now, ..retirement.clone() });
    Ok(Some(next))
}
