//! The CA of a primary datacenter that has succeeded another one, by a promotion or from a snapshot.

use weft_model::Timestamp;
use weft_model::ca::{CaRoot, CaState};

use crate::cert::CertificateInfo;
use crate::error::CaError;
use crate::{intermediate, outside, rotation};

/// The largest number of roots that a primary has after it has learned some, and of cross-signed certificates of a root.
const ROOTS_MAX: usize = 32;
const CROSS_CERTS_MAX: usize = 8;

/// Whether the CA signs with an intermediate, because the key of its active root is in another datacenter.
#[must_use]
pub fn lacks_root_key(state: &CaState) -> bool {
    state.active_root().and_then(intermediate::of_root).is_some()
}

/// Whether a verifier that trusts only the former root accepts the leaves of this root.
#[must_use]
pub fn is_cross_signed(root: &CaRoot) -> bool {
    !outside::has_signed(root) && !root.intermediate_certs.is_empty()
}

/// When the certificate that signs leaves expires.
#[must_use]
pub fn signs_until(active: &CaRoot) -> Timestamp {
    intermediate::of_root(active).map_or(active.not_after, |intermediate| intermediate.not_after)
}

/// Gives the staged root the cross-signed certificates that the former primary has made.
///
/// # Errors
/// The first certificate is not a copy of the staged root from a trusted root.
pub fn with_cross_certs(state: &CaState, certificates: Vec<String>) -> Result<CaState, CaError> {
    let parse = |pem: &String| CertificateInfo::from_pem(pem).map_err(CaError::internal);
    let staged = rotation::staged(state).ok_or_else(|| CaError::internal("no root is staged"))?;
    let staged_info = parse(&staged.root_cert)?;
    let chain = certificates.iter().map(parse).collect::<Result<Vec<_>, _>>()?;

    let mut issuers = state.roots.iter().filter_map(|root| parse(&root.root_cert).ok());
    let starts_with_trusted_copy = chain.first().is_some_and(|copy| {
        copy.public_key == staged_info.public_key && issuers.any(|issuer| copy.is_issued_by(&issuer))
    });
    if chain.len() > CROSS_CERTS_MAX || !starts_with_trusted_copy {
        return Err(CaError::internal("the certificate is no cross-signed copy of the staged root"));
    }

    let mut next = state.clone();
    if let Some(root) = next.roots.iter_mut().find(|root| root.id == staged.id) {
        root.intermediate_certs = certificates;
    }
    Ok(next)
}

/// The roots of a CA without keys and intermediates, as a secondary tells them to a new primary.
#[must_use]
pub fn public_roots(state: &CaState) -> Vec<CaRoot> {
    state.roots.iter().filter_map(|root| intermediate::inactive(root).ok()).collect()
}

/// Adds those of a secondary's roots that are unknown and not older than the active one, as former roots: the lost primary
/// has made them, and valid leaves may depend on them. An older root was removed on purpose. `None` if there is none.
#[must_use]
pub fn with_later_roots(state: &CaState, secondary_roots: &[CaRoot], now: Timestamp) -> Option<CaState> {
    let active = state.active_root()?;

    let mut next = state.clone();
    for root in secondary_roots.iter().filter_map(|root| intermediate::inactive(root).ok()) {
        let is_later = |info: CertificateInfo| info.is_ca && info.id == root.id && info.not_before >= active.not_before;
        let has_room = next.roots.len() < ROOTS_MAX;
        let is_unknown = next.roots.iter().all(|known| known.id != root.id);
        if has_room && is_unknown && CertificateInfo::from_pem(&root.root_cert).is_ok_and(is_later) {
            let rotated_out_at = Some(root.rotated_out_at.map_or(now, |at| at.min(now)));
            next.roots.push(CaRoot { rotated_out_at, intermediate_certs: Vec::new(), ..root });
        }
    }

    (next != *state).then_some(next)
}
