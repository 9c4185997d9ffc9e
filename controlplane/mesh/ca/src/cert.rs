//! Parses X.509 certificates.

use rustls_pki_types::pem::SectionKind;
use weft_model::Timestamp;
use weft_names::{SpiffeError, SpiffeId};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Certificate;

use crate::id::{colon_hex, key_id, root_id};
use crate::key::KeySpec;
use crate::pem::{self, PemError};
use crate::signature;

/// Why a certificate cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error("not an X.509 certificate")]
    NotX509,
    #[error("trailing bytes after the certificate")]
    TrailingBytes,
    #[error("invalid basicConstraints extension")]
    BasicConstraints,
    #[error("invalid subjectAltName extension")]
    SubjectAltName,
}

/// Why a certificate does not identify a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("a CA certificate cannot identify a peer")]
    Authority,
    #[error("expected exactly one URI SAN, found {0}")]
    UriCount(usize),
    #[error(transparent)]
    Spiffe(#[from] SpiffeError),
}

/// The parsed fields of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The certificate itself, in DER.
    pub der: Vec<u8>,
    /// The certificate's id: the SHA-1 of its DER, as colon-separated hex.
    pub id: String,
    /// The low 64 bits of the certificate's serial number, as Consul shows it.
    pub serial_number: u64,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// Whether this is a CA certificate, whose key may sign other certificates.
    pub is_ca: bool,
    /// The path length constraint; `None` when the certificate has none.
    pub path_len: Option<u32>,
    /// The certificate's subject key id extension, or else the id that this CA derives from the public key.
    pub key_id: Vec<u8>,
    /// The type and size of the public key; `None` when this CA does not support them.
    pub key_spec: Option<KeySpec>,
    /// The public key as SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    /// The subject's name in DER.
    pub subject: Vec<u8>,
    /// The issuer's name in DER.
    pub issuer: Vec<u8>,
    /// All URI SANs.
    pub uris: Vec<String>,
}

impl CertificateInfo {
    /// Parses one certificate in PEM.
    pub fn from_pem(text: &str) -> Result<Self, CertificateError> {
        Self::from_der(&pem::decode_one(text, SectionKind::Certificate)?)
    }

    /// Parses one certificate in DER; trailing bytes are refused.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        let certificate = parse(der)?;
        let constraints = certificate.basic_constraints().map_err(|_| CertificateError::BasicConstraints)?;
        let public_key = certificate.public_key().raw.to_vec();
        Ok(Self {
            der: der.to_vec(),
            id: root_id(der),
            serial_number: low_bits(certificate.raw_serial()),
            not_before: seconds(certificate.validity().not_before.timestamp()),
            not_after: seconds(certificate.validity().not_after.timestamp()),
            is_ca: constraints.as_ref().is_some_and(|extension| extension.value.ca),
            path_len: constraints.and_then(|extension| extension.value.path_len_constraint),
            key_id: subject_key_id(&certificate).unwrap_or_else(|| key_id(&public_key)),
            key_spec: KeySpec::of_public_key(&public_key),
            public_key,
            subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().as_raw().to_vec(),
            uris: uris(&certificate)?,
        })
    }

    /// The subject key id as colon-separated hex.
    #[must_use]
    pub fn signing_key_id(&self) -> String {
        colon_hex(&self.key_id)
    }

    /// Whether `now` is within the certificate's validity period.
    #[must_use]
    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        self.not_before <= now && now <= self.not_after
    }

    /// Whether subject and issuer are equal and the certificate is signed by its own key.
    #[must_use]
    pub fn is_self_signed(&self) -> bool {
        self.subject == self.issuer && signature::is_signed_by(&self.der, &self.public_key)
    }

    /// Whether `issuer` signed this certificate: the names match and the signature verifies.
    #[must_use]
    pub fn is_issued_by(&self, issuer: &Self) -> bool {
        self.issuer == issuer.subject && signature::is_signed_by(&self.der, &issuer.public_key)
    }

    /// The peer's identity: the certificate's only URI SAN, in canonical form. CA certificates have no identity. The
    /// caller must verify the certificate chain.
    pub fn identity(&self) -> Result<SpiffeId, IdentityError> {
        if self.is_ca {
            return Err(IdentityError::Authority);
        }
        match self.uris.as_slice() {
            [uri] => Ok(uri.parse()?),
            uris => Err(IdentityError::UriCount(uris.len())),
        }
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(CertificateError::TrailingBytes),
        Err(_) => Err(CertificateError::NotX509),
    }
}

fn seconds(since_epoch: i64) -> Timestamp {
    Timestamp(since_epoch.saturating_mul(1_000_000_000))
}

fn low_bits(serial: &[u8]) -> u64 {
    serial.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

fn subject_key_id(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    certificate.iter_extensions().find_map(|extension| {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            return Some(id.0.to_vec());
        }
        None
    })
}

fn uris(certificate: &X509Certificate<'_>) -> Result<Vec<String>, CertificateError> {
    let names = certificate.subject_alternative_name().map_err(|_| CertificateError::SubjectAltName)?;
    let uri = |name: &GeneralName<'_>| if let GeneralName::URI(uri) = name { Some((*uri).to_owned()) } else { None };
    Ok(names.map(|names| names.value.general_names.iter().filter_map(uri).collect()).unwrap_or_default())
}
