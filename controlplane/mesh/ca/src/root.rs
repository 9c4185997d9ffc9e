//! Creates root certificates: generated ones, and ones imported from the operator.

use std::time::Duration;

use weft_model::Timestamp;
use weft_model::ca::{CaRoot, PrivateKeyPem};
use weft_names::{SpiffeId, TrustDomain};
use x509_parser::extensions::ParsedExtension;

use crate::cert::{self, CertificateError, CertificateInfo};
use crate::error::CaError;
use crate::id::key_id;
use crate::issue::{self, Authority, BACK_DATE, Template, Usage};
use crate::key::CaKey;
use crate::pem;

/// The name that Consul shows for every root of the built-in CA provider.
pub const ROOT_NAME: &str = "Consul CA Root Cert";

/// Why a certificate cannot serve as a CA of the mesh.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnfitAuthority {
    #[error(transparent)]
    Unreadable(#[from] CertificateError),
    #[error("is not a CA certificate")]
    NotCa,
    #[error("is not self-signed with a supported signature")]
    NotSelfSigned,
    #[error("has a key of an unsupported kind (ec 256, 384, 521 or rsa 2048, 3072, 4096)")]
    KeyType,
    #[error("has expired")]
    Expired,
    #[error("is not valid yet")]
    NotValidYet,
    #[error("its KeyUsage does not allow signing certificates")]
    KeyUsage,
    #[error("its ExtendedKeyUsage leaves out client or server authentication")]
    ExtendedKeyUsage,
    #[error("has name constraints")]
    NameConstraints,
    #[error("has a malformed extension")]
    MalformedExtension,
    #[error("has an unknown critical extension {oid}")]
    UnknownCriticalExtension { oid: String },
}

/// The parameters of a generated root certificate, besides its key.
#[derive(Clone, Debug)]
pub struct RootParams<'a> {
    pub trust_domain: &'a TrustDomain,
    /// Eight random characters in the root's common name, which tell successive roots apart.
    pub tag: &'a str,
    /// Must not be zero.
    pub serial_number: u64,
    /// The proposer's time.
    pub now: Timestamp,
    pub ttl: Duration,
}

/// Creates a self-signed root for `key`. The root is not active yet.
///
/// # Errors
/// The certificate cannot be encoded.
pub fn generate(params: &RootParams<'_>, key: &CaKey) -> Result<CaRoot, CaError> {
    let name = issue::common_name(&format!("pri-{}.consul.ca.{}.consul", params.tag, params.trust_domain.short()));
    self_signed(params, &Authority { name, key_id: key_id(&key.public_key()), key })
}

/// Creates a self-signed root with the name and the key of `authority`. The root is not active yet.
pub(crate) fn self_signed(params: &RootParams<'_>, authority: &Authority<'_>) -> Result<CaRoot, CaError> {
    let template = Template {
        serial_number: params.serial_number,
        subject: authority.name.clone(),
        not_before: params.now.minus(BACK_DATE),
        not_after: params.now.plus(params.ttl),
        usage: Usage::Authority { path_len: None },
        uri: SpiffeId::signing(params.trust_domain.clone()).to_string(),
        dns_names: &[],
        ip_addresses: &[],
        key_id: authority.key_id.clone(),
        public_key: authority.key.public_key(),
    };
    let info = CertificateInfo::from_der(&issue::issue(&template, authority)?).map_err(CaError::internal)?;
    Ok(describe(&info, authority.key, params.trust_domain))
}

/// Imports the operator's root if key and certificate can serve as one. The root is not active yet.
///
/// # Errors
/// [`CaError::Material`], which names the faulty configuration key.
pub fn import(
    key: &PrivateKeyPem,
    certificate: &str,
    trust_domain: &TrustDomain,
    now: Timestamp,
) -> Result<CaRoot, CaError> {
    let key = read_operator_key(key)?;
    let info = read_operator_root(certificate, now).map_err(|reason| CaError::material("RootCert", reason))?;
    if info.public_key != key.public_key() {
        return Err(CaError::material("PrivateKey", "does not belong to RootCert"));
    }
    Ok(describe(&info, &key, trust_domain))
}

/// Parses the operator's `RootCert`, and checks that it can be a root.
fn read_operator_root(certificate: &str, now: Timestamp) -> Result<CertificateInfo, UnfitAuthority> {
    let info = CertificateInfo::from_pem(certificate)?;
    check_authority(&info, now)?;
    if !info.is_self_signed() {
        return Err(UnfitAuthority::NotSelfSigned);
    }
    check_extensions(&info.der)?;
    Ok(info)
}

/// Parses the operator's `PrivateKey` from the CA configuration.
///
/// # Errors
/// [`CaError::Material`] when the key is not usable.
pub fn read_operator_key(key: &PrivateKeyPem) -> Result<CaKey, CaError> {
    CaKey::from_pem(key).map_err(|reason| CaError::material("PrivateKey", reason))
}

fn describe(info: &CertificateInfo, key: &CaKey, trust_domain: &TrustDomain) -> CaRoot {
    CaRoot {
        id: info.id.clone(),
        name: ROOT_NAME.into(),
        serial_number: info.serial_number,
        signing_key_id: info.signing_key_id(),
        external_trust_domain: trust_domain.cluster_id().to_owned(),
        not_before: info.not_before,
        not_after: info.not_after,
        root_cert: pem::encode(pem::CERTIFICATE, &info.der),
        signing_key: key.private_pem().clone(),
        intermediate_certs: vec![],
        active: false,
        private_key_type: key.spec().key_type().to_owned(),
        private_key_bits: key.spec().bits(),
        rotated_out_at: None,
    }
}

pub(crate) fn check_authority(info: &CertificateInfo, now: Timestamp) -> Result<(), UnfitAuthority> {
    if !info.is_ca {
        return Err(UnfitAuthority::NotCa);
    }
    if info.key_spec.is_none() {
        return Err(UnfitAuthority::KeyType);
    }
    if now > info.not_after {
        return Err(UnfitAuthority::Expired);
    }
    if now < info.not_before {
        return Err(UnfitAuthority::NotValidYet);
    }
    Ok(())
}

/// Refuses an operator's root with extensions that would make every leaf below it unusable.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other extensions do not limit leaves")]
pub(crate) fn check_extensions(der: &[u8]) -> Result<(), UnfitAuthority> {
    for extension in cert::parse(der)?.iter_extensions() {
        match extension.parsed_extension() {
            ParsedExtension::KeyUsage(usage) if !usage.key_cert_sign() => {
                return Err(UnfitAuthority::KeyUsage);
            }
            ParsedExtension::ExtendedKeyUsage(usage) if !(usage.any || usage.client_auth && usage.server_auth) => {
                return Err(UnfitAuthority::ExtendedKeyUsage);
            }
            // TLS verifiers written in Rust refuse every URI SAN below a name constraint.
            ParsedExtension::NameConstraints(_) => return Err(UnfitAuthority::NameConstraints),
            ParsedExtension::ParseError { .. } => return Err(UnfitAuthority::MalformedExtension),
            ParsedExtension::UnsupportedExtension { oid } if extension.critical => {
                return Err(UnfitAuthority::UnknownCriticalExtension { oid: oid.to_string() });
            }
            _ => {}
        }
    }
    Ok(())
}
