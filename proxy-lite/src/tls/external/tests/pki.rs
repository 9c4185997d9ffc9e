//! Certificates for tests.

use std::sync::Arc;

use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use crate::tls::Roots;
use crate::tls::external::path::{Authorities, Role};

pub(super) const VALID: &str = "valid";

/// A certificate with its key.
pub(super) struct Issued {
    pub(super) certificate: Certificate,
    pub(super) issuer: Issuer<'static, KeyPair>,
}

impl Issued {
    pub(super) fn root(params: CertificateParams) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { certificate: params.self_signed(&key).unwrap(), issuer: Issuer::new(params, key) }
    }

    pub(super) fn issue(&self, params: CertificateParams) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { certificate: params.signed_by(&key, &self.issuer).unwrap(), issuer: Issuer::new(params, key) }
    }

    pub(super) fn pem(&self) -> String {
        self.certificate.pem()
    }
}

pub(super) fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

pub(super) fn ca(name: &str) -> CertificateParams {
    let mut params = named(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

pub(super) fn roots(pem: &str) -> Arc<Roots> {
    Roots::from_pem(pem.as_bytes()).unwrap().into()
}

/// [`VALID`], or why a server with these certificates is refused.
pub(super) fn verify(trusted: &str, leaf: &Issued, above: &[&Issued]) -> String {
    let above: Vec<_> = above.iter().map(|ca| ca.certificate.der().clone()).collect();
    match Authorities::new(roots(trusted)).verify(leaf.certificate.der(), &above, Role::Server, UnixTime::now()) {
        Ok(()) => VALID.to_owned(),
        Err(CertificateError::Other(reason)) => reason.to_string(),
        Err(error) => format!("{error:?}"),
    }
}

/// A DER value with this tag.
pub(super) fn tagged(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ ..128] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

pub(super) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    tagged(0x30, &parts.concat())
}

pub(super) fn oid(encoded: &[u8]) -> Vec<u8> {
    tagged(6, encoded)
}
