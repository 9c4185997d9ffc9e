//! Cross-signing: the old root signs a copy of the new root's certificate.
//!
//! The copy has the new root's name, key and key id, and the old root as issuer. Leaves of the new
//! root carry it as an intermediate, so that verifiers that trust only the old root accept them.

use std::time::Duration;

use weft_model::Timestamp;
use weft_model::ca::CaRoot;
use weft_names::{SpiffeId, TrustDomain};

use crate::cert::CertificateInfo;
use crate::error::CaError;
use crate::issue::{self, Authority, BACK_DATE, Template, Usage};
use crate::key::CaKey;
use crate::pem;
use crate::seal;

/// Serial number, time and lifetime of a cross-signed certificate.
#[derive(Clone, Copy, Debug)]
pub struct CrossSignParams {
    /// Must not be zero.
    pub serial_number: u64,
    /// The proposer's time.
    pub now: Timestamp,
    /// The certificate's lifetime: `IntermediateCertTTL` of the CA configuration.
    pub ttl: Duration,
}

/// A copy of the root certificate of `new`, signed by the root `old`, in PEM. The copy expires no later than either
/// root.
///
/// # Errors
/// [`CaError::CrossSigning`] when the old root has expired, has no private key, or has a path
/// length constraint that allows no CA below it.
pub fn cross_sign(
    new: &CaRoot,
    old: &CaRoot,
    trust_domain: &TrustDomain,
    params: CrossSignParams,
) -> Result<String, CaError> {
    let refuse = |reason: &str| CaError::CrossSigning(reason.to_owned());
    let old_info = CertificateInfo::from_pem(&old.root_cert).map_err(CaError::internal)?;
    let new_info = CertificateInfo::from_pem(&new.root_cert).map_err(CaError::internal)?;
    let old_key = CaKey::from_pem(&old.signing_key).map_err(|fault| {
        if seal::is_sealed(&old.signing_key) {
            refuse(&fault.to_string())
        } else {
            refuse("the old root's private key has been deleted")
        }
    })?;

    if old_info.not_after < params.now {
        return Err(refuse("the old root has expired"));
    }
    let path_len = path_len(old_info.path_len, new_info.path_len)
        .ok_or_else(|| refuse("the old root's path length constraint allows no CA below it"))?;

    let template = Template {
        serial_number: params.serial_number,
        subject: new_info.subject,
        not_before: params.now.minus(BACK_DATE),
        not_after: params.now.plus(params.ttl).min(old_info.not_after).min(new_info.not_after),
        usage: Usage::Authority { path_len },
        uri: SpiffeId::signing(trust_domain.clone()).to_string(),
        dns_names: &[],
        ip_addresses: &[],
        public_key: new_info.public_key,
        key_id: new_info.key_id,
    };
    let authority = Authority { name: old_info.subject, key_id: old_info.key_id, key: &old_key };
    Ok(pem::encode(pem::CERTIFICATE, &issue::issue(&template, &authority)?))
}

/// The path length constraint of the cross-signed certificate, within the limits of both roots. `None` when
/// the old root allows no CA below it.
fn path_len(old: Option<u32>, new: Option<u32>) -> Option<Option<u8>> {
    let below_old = match old {
        Some(0) => return None,
        Some(limit) => Some(limit - 1),
        None => None,
    };
    let limit = [below_old, new].into_iter().flatten().min();
    Some(limit.map(|limit| u8::try_from(limit).unwrap_or(u8::MAX)))
}
