//! The CA of a secondary datacenter: the roots of the primary, and an intermediate certificate with a key of its own.
//!
//! ```text
//! roots of the primary ─follow─> CaState ─wanted─> public key ─sign, in the primary─> certificate ─install─> CaState
//! ```
//!
//! In a secondary, the active root holds the key of the intermediate, and lists the intermediate before its cross-signed
//! certificates. That is the order in which the chain of a leaf needs them.

use weft_model::ca::{CaConfig, CaRoot, CaState, PrivateKeyPem};
use weft_model::{Datacenter, Timestamp};
use weft_names::{SpiffeId, TrustDomain};

use crate::cert::CertificateInfo;
use crate::config;
use crate::cross_sign::CrossSignParams;
use crate::error::CaError;
use crate::id::key_id;
use crate::issue::{self, Authority, BACK_DATE, Template, Usage};
use crate::key::{CaKey, KeySpec};
use crate::pem;

/// The intermediate certificate that signs leaves in the place of a root; `None` if the root's own key does.
#[must_use]
pub fn of_root(root: &CaRoot) -> Option<CertificateInfo> {
    let first = CertificateInfo::from_pem(root.intermediate_certs.first()?).ok()?;
    let root_info = CertificateInfo::from_pem(&root.root_cert).ok()?;
    // A cross-signed certificate has the root's key.
    (first.public_key != root_info.public_key && first.signing_key_id() == root.signing_key_id).then_some(first)
}

/// The configuration of a secondary's CA, which has no root of its own.
///
/// # Errors
/// The configuration is not valid.
pub fn without_root(configured: &CaConfig) -> Result<CaConfig, CaError> {
    let mut wanted = configured.clone();
    wanted.config.retain(|key, _| !config::is_root_key(key));
    Ok(config::check(&wanted)?.config)
}

/// The CA of a secondary with the roots of the primary. The root that signs stays active until [`install`] replaces it.
///
/// # Errors
/// A certificate cannot be parsed.
pub fn follow(secondary: &CaState, primary: &CaState) -> Result<CaState, CaError> {
    let signing = if secondary.trust_domain == primary.trust_domain { secondary.active_root() } else { None };
    let mut roots = primary.roots.iter().map(inactive).collect::<Result<Vec<_>, _>>()?;

    if let Some(signing) = signing {
        if let Some(root) = roots.iter_mut().find(|root| root.id == signing.id) {
            // Keep the secondary's intermediate in front of the primary's chain.
            let intermediate = if of_root(signing).is_some() { signing.intermediate_certs.first() } else { None };
            let chain = intermediate.into_iter().chain(&root.intermediate_certs).cloned().collect();
            *root = CaRoot { intermediate_certs: chain, ..signing.clone() };
        } else {
            // The primary no longer lists this root, but the secondary still signs under it.
            roots.push(signing.clone());
        }
    }

    Ok(CaState {
        trust_domain: primary.trust_domain.clone(),
        config: without_root(&secondary.config)?,
        roots,
        request_key: None,
        revoked: primary.revoked.clone(),
        retirement: None,
    })
}

/// A root that signs nothing here: without a key, and without the intermediate of the datacenter that has listed it.
pub(crate) fn inactive(root: &CaRoot) -> Result<CaRoot, CaError> {
    let cross_signed = root.intermediate_certs.iter().skip(usize::from(of_root(root).is_some()));
    Ok(CaRoot {
        signing_key_id: parse(&root.root_cert)?.signing_key_id(),
        signing_key: PrivateKeyPem::default(),
        intermediate_certs: cross_signed.cloned().collect(),
        active: false,
        ..root.clone()
    })
}

/// Whether the certificate that signs leaves is not valid yet, as after the clock was set back.
#[must_use]
pub fn is_early(state: &CaState, now: Timestamp) -> bool {
    state.active_root().is_some_and(|active| now < of_root(active).map_or(active.not_before, |info| info.not_before))
}

/// Whether a secondary needs a new intermediate: it has none of the primary's active root, half of its life is over, or it
/// is not valid yet.
#[must_use]
pub fn is_wanted(own: &CaState, primary: &CaState, now: Timestamp) -> bool {
    let Some(wanted) = primary.active_root() else { return false };
    let Some(active) = own.active_root().filter(|active| active.id == wanted.id) else { return true };
    // An intermediate expires with its root at the latest, so a new one may last no longer.
    let renewable = of_root(active).filter(|info| info.not_after < active.not_after);
    renewable.is_some_and(|info| now >= info.not_before.plus(info.not_after.since(info.not_before) / 2))
        || (is_early(own, now) && active.not_before <= now)
}

/// Signs the intermediate of a secondary with a decrypted root of the primary. Returns PEM.
///
/// # Errors
/// The primary does not have the key of the root, the root allows no CA below it, or the public key is not usable.
pub fn sign(
    root: &CaRoot,
    trust_domain: &TrustDomain,
    datacenter: &Datacenter,
    public_key: &[u8],
    params: CrossSignParams,
) -> Result<String, CaError> {
    let info = parse(&root.root_cert)?;
    if of_root(root).is_some() {
        return Err(CaError::internal("the root of the new primary is still staged: see `weft connect ca rotation`"));
    }
    if info.path_len == Some(0) {
        let reason = "has a path length constraint that allows no intermediate for a secondary datacenter".to_owned();
        return Err(CaError::Material { field: "RootCert", reason });
    }
    if KeySpec::of_public_key(public_key).is_none() {
        return Err(CaError::internal("the key of the intermediate is of an unsupported kind"));
    }

    let label: String = datacenter.as_str().chars().take(32).collect();
    let template = Template {
        serial_number: params.serial_number,
        subject: issue::common_name(&format!("sec-{label}.consul.ca.{}.consul", trust_domain.short())),
        not_before: params.now.minus(BACK_DATE),
        not_after: params.now.plus(params.ttl).min(info.not_after),
        usage: Usage::Authority { path_len: Some(0) },
        uri: SpiffeId::signing(trust_domain.clone()).to_string(),
        dns_names: &[],
        ip_addresses: &[],
        public_key: public_key.to_vec(),
        key_id: key_id(public_key),
    };

    let key = CaKey::from_pem(&root.signing_key).map_err(CaError::internal)?;
    let authority = Authority { name: info.subject, key_id: info.key_id, key: &key };
    Ok(pem::encode(pem::CERTIFICATE, &issue::issue(&template, &authority)?))
}

/// The CA of a secondary in which a new intermediate signs. `key` is stored in clear text; the caller seals it.
///
/// # Errors
/// The certificate does not belong to `key`, or does not come from the primary's active root.
pub fn install(own: &CaState, primary: &CaState, key: &CaKey, certificate: &str) -> Result<CaState, CaError> {
    let info = parse(certificate)?;
    let wanted = primary.active_root().ok_or(CaError::NoActiveRoot)?;
    if info.public_key != key.public_key() || !info.is_issued_by(&parse(&wanted.root_cert)?) {
        return Err(CaError::internal("the intermediate does not come from the active root of the primary"));
    }
    let mut signing = CaRoot { signing_key: key.private_pem().clone(), active: true, ..inactive(wanted)? };
    signing.signing_key_id = info.signing_key_id();
    signing.intermediate_certs.insert(0, certificate.to_owned());
    follow(&CaState { trust_domain: primary.trust_domain.clone(), roots: vec![signing], ..own.clone() }, primary)
}

fn parse(certificate: &str) -> Result<CertificateInfo, CaError> {
    CertificateInfo::from_pem(certificate).map_err(CaError::internal)
}
