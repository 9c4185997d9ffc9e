//! A CA certificate from an outside CA, whose private key weft never sees.
//!
//! ```text
//! new key ─request─> CSR ─outside CA─> chain ─install─> staged root, whose leaves carry the chain
//! ```
//!
//! Proxies do not trust the outside root: every other CA below it could then issue identities of the mesh. They trust a
//! self-signed certificate with the name and the key of the signed one, which expires with the chain. A verifier
//! outside the mesh finds its way to the outside root through the chain that each leaf carries.

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyUsagePurpose, SanType};
use rustls_pki_types::pem::SectionKind;
use weft_model::ca::{CaRoot, CaState};
use weft_model::{GoDuration, Timestamp};
use weft_names::{SpiffeId, TrustDomain};

use crate::cert::{CertificateError, CertificateInfo};
use crate::error::CaError;
use crate::id::{colon_hex, key_id};
use crate::issue::{Authority, ia5};
use crate::key::CaKey;
use crate::pem::{self, PemError};
use crate::root::{self, RootParams, UnfitAuthority};
use crate::rotation::{self, Activation, PlanInputs};

/// The name of the roots that an outside CA has signed.
const ROOT_NAME: &str = "Intermediate of an outside CA";

/// The longest chain, with its root. Each TLS handshake in the mesh carries the chain.
pub(crate) const CHAIN_MAX: usize = 5;

/// Why the chain of an outside CA cannot be used. Certificates are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChainError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("expected only certificates, found a PEM block of type {0:?}")]
    OtherBlock(SectionKind),
    #[error(
        "expected 2 to {CHAIN_MAX} certificates in PEM, from the signed one to the root of the outside CA, found {0}"
    )]
    Length(usize),
    #[error("certificate {number}: {reason}")]
    Unreadable { number: usize, reason: CertificateError },
    #[error("the signed certificate must be the first one, but is number {number}")]
    Misordered { number: usize },
    #[error("no certificate has the key of the pending request")]
    OtherKey,
    #[error("certificate {number}: {reason}")]
    Unfit { number: usize, reason: UnfitAuthority },
    #[error("certificate {number}: its path length constraint allows fewer than {below} CAs below it")]
    PathLength { number: usize, below: usize },
    #[error("certificate {number}: is not signed by the next certificate with a supported signature")]
    Signature { number: usize },
}

/// Whether an outside CA has signed the key of this root.
#[must_use]
pub fn has_signed(root: &CaRoot) -> bool {
    root.name == ROOT_NAME
}

/// How many of a root's intermediates, from the first one, are the chain of an outside CA. Cross-signed certificates
/// follow, and the first of them is the second certificate for the root's key.
pub(crate) fn chain_len(root: &CaRoot) -> usize {
    if !has_signed(root) {
        return 0;
    }
    let key = |certificate: &String| CertificateInfo::from_pem(certificate).ok().map(|info| info.public_key);
    let root_key = key(&root.root_cert);
    let mut of_key = root.intermediate_certs.iter().enumerate().filter(|(_, certificate)| key(certificate) == root_key);
    of_key.nth(1).map_or(root.intermediate_certs.len(), |(position, _)| position)
}

/// Creates the request for a CA certificate with this key, in PEM.
///
/// # Errors
/// The request cannot be encoded.
pub fn request(trust_domain: &TrustDomain, key: &CaKey) -> Result<String, CaError> {
    // Each key gets a name of its own, because some verifiers choose an issuer by its name alone.
    let tag: String = colon_hex(&key_id(&key.public_key())).chars().filter(|digit| *digit != ':').take(8).collect();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("int-{tag}.consul.ca.{}.consul", trust_domain.short()));
    params.subject_alt_names = vec![SanType::URI(ia5(&SpiffeId::signing(trust_domain.clone()).to_string())?)];
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(pem::encode(pem::REQUEST, params.serialize_request(key.pair())?.der()))
}

/// Stages the root for a signed certificate. `chain` has this certificate, the intermediates of the outside CA, and its
/// root, in PEM. `state` must be decrypted.
///
/// # Errors
/// [`CaError::Chain`] names the faulty certificate. The active root may be unable to cross-sign.
pub fn install(state: &CaState, chain: &str, inputs: &PlanInputs) -> Result<CaState, CaError> {
    let no_request = || CaError::Chain("no request is pending: create one with \"weft connect ca request\"".to_owned());
    let key = CaKey::from_pem(state.request_key.as_ref().ok_or_else(no_request)?).map_err(CaError::internal)?;
    let chain = read_chain(chain).map_err(CaError::chain)?;
    check_chain(&chain, &key, inputs.now).map_err(CaError::chain)?;
    if !chain.last().is_some_and(CertificateInfo::is_self_signed) {
        let last = chain.len();
        return Err(CaError::Chain(format!("certificate {last}: is not self-signed: end the chain with the root")));
    }
    let successor = root_of(&state.trust_domain.parse()?, &chain, &key, inputs)?;
    let retention = rotation::retention(state)?;
    if successor.not_after.since(inputs.now) <= retention {
        return Err(CaError::Chain(format!("the chain ends within twice LeafCertTTL ({})", GoDuration(retention))));
    }
    let config = rotation::without_operator_root(state)?;
    Ok(CaState { request_key: None, ..rotation::add_successor(state, config, successor, Activation::Later, inputs)? })
}

/// The root for a chain that has passed [`check_chain`]. The root is not active yet.
pub(crate) fn root_of(
    trust_domain: &TrustDomain,
    chain: &[CertificateInfo],
    key: &CaKey,
    inputs: &PlanInputs,
) -> Result<CaRoot, CaError> {
    let ttl = chain.iter().map(|info| info.not_after.since(inputs.now)).min().unwrap_or_default();
    let params = RootParams { trust_domain, tag: &inputs.tag, serial_number: inputs.root_serial, now: inputs.now, ttl };
    let authority = Authority { name: chain[0].subject.clone(), key_id: chain[0].key_id.clone(), key };
    let without_root = &chain[..chain.len() - usize::from(chain.last().is_some_and(CertificateInfo::is_self_signed))];
    Ok(CaRoot {
        name: ROOT_NAME.to_owned(),
        // OpenSSL tries only the first certificate with the issuer's name, so these precede the cross-signed one.
        intermediate_certs: without_root.iter().map(|info| pem::encode(pem::CERTIFICATE, &info.der)).collect(),
        ..root::self_signed(&params, &authority)?
    })
}

/// Parses two or more certificates.
fn read_chain(text: &str) -> Result<Vec<CertificateInfo>, ChainError> {
    let sections = pem::decode_all(text)?;
    if let Some((kind, _)) = sections.iter().find(|(kind, _)| *kind != SectionKind::Certificate) {
        return Err(ChainError::OtherBlock(*kind));
    }
    if !(2..=CHAIN_MAX).contains(&sections.len()) {
        return Err(ChainError::Length(sections.len()));
    }

    let mut chain = Vec::new();
    for (number, (_, der)) in (1..).zip(&sections) {
        chain.push(CertificateInfo::from_der(der).map_err(|reason| ChainError::Unreadable { number, reason })?);
    }
    Ok(chain)
}

/// Checks that a verifier with the last certificate of `chain` would accept the leaves that `key` signs.
pub(crate) fn check_chain(chain: &[CertificateInfo], key: &CaKey, now: Timestamp) -> Result<(), ChainError> {
    match chain.iter().position(|info| info.public_key == key.public_key()) {
        Some(0) => {}
        Some(index) => return Err(ChainError::Misordered { number: index + 1 }),
        None => return Err(ChainError::OtherKey),
    }

    for (below, info) in chain.iter().enumerate() {
        let number = below + 1;
        root::check_authority(info, now).map_err(|reason| ChainError::Unfit { number, reason })?;
        root::check_extensions(&info.der).map_err(|reason| ChainError::Unfit { number, reason })?;
        if info.path_len.is_some_and(|limit| (limit as usize) < below) {
            return Err(ChainError::PathLength { number, below });
        }
        if chain.get(below + 1).is_some_and(|issuer| !info.is_issued_by(issuer)) {
            return Err(ChainError::Signature { number });
        }
    }
    Ok(())
}
