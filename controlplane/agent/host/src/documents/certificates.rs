//! Checks the certificates in config entries.

use weft_ca::CaKey;
use weft_ca::cert::CertificateInfo;
use weft_model::ca::PrivateKeyPem;
use weft_model::config_entry::{ApiGateway, InlineCertificate};

/// Why a certificate or key in a config entry cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("{field}: {reason}")]
    Unreadable { field: String, reason: String },
    #[error(
        "PrivateKey: expected one unencrypted key, RSA with 2048, 3072 or 4096 bits or ECDSA with P-256, P-384 or P-521"
    )]
    UnsupportedKey,
    #[error("PrivateKey: the key does not belong to the first certificate in Certificate")]
    KeyMismatch,
}

impl CertificateError {
    fn unreadable(field: &str, reason: impl std::fmt::Display) -> Self {
        Self::Unreadable { field: field.to_owned(), reason: reason.to_string() }
    }
}

/// Checks that a gateway can serve TLS with an inline certificate.
pub fn check_certificate(entry: &InlineCertificate) -> Result<(), CertificateError> {
    let certificate = leaf(entry)?;
    let key = CaKey::from_pem(&PrivateKeyPem(entry.private_key.reveal().to_owned()))
        .map_err(|_| CertificateError::UnsupportedKey)?;
    if key.public_key() == certificate.public_key { Ok(()) } else { Err(CertificateError::KeyMismatch) }
}

/// The first certificate of an entry.
pub fn leaf(entry: &InlineCertificate) -> Result<CertificateInfo, CertificateError> {
    let leaf = entry.certificate.split_inclusive("-----END CERTIFICATE-----").next().unwrap_or_default();
    CertificateInfo::from_pem(leaf).map_err(|why| CertificateError::unreadable("Certificate", why))
}

/// Checks that Envoy can read the CA certificates of a gateway. It would reject their listener or cluster.
pub fn check_authorities(gateway: &ApiGateway) -> Result<(), CertificateError> {
    for (position, listener) in gateway.listeners.iter().enumerate() {
        let field = format!("Listeners[{position}].TLS.ClientCACertificates");
        check_ca_bundle(&field, &listener.tls.client_ca_certificates)?;
    }
    for (position, backend) in gateway.tls_backends.iter().enumerate() {
        check_ca_bundle(&format!("TLSBackends[{position}].CACertificates"), &backend.ca_certificates)?;
    }
    Ok(())
}

/// Checks that each block of a PEM bundle is a readable certificate. The error names `field`.
fn check_ca_bundle(field: &str, pem: &str) -> Result<(), CertificateError> {
    const END: &str = "-----END CERTIFICATE-----";

    let unindented: String = pem.lines().flat_map(|line| [line.trim(), "\n"]).collect();
    for block in unindented.split_inclusive(END).filter(|block| block.contains("-----")) {
        CertificateInfo::from_pem(block).map_err(|why| CertificateError::unreadable(field, why))?;
    }
    Ok(())
}
