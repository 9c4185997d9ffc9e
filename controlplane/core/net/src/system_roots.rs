//! The CA certificates that the system trusts: those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if one of these variables is
//! set, else those in the distribution's usual places.

use anyhow::bail;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::CertificateDer;

/// The system's CA certificates; at least one. Files that cannot be read are skipped. Blocks.
pub(crate) fn load() -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let why = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        bail!("this system has no CA certificates{why}");
    }
    Ok(found.certs)
}

/// The system's CA certificates as one PEM text, for Envoy. Blocks.
///
/// # Errors
/// The system has no CA certificates.
pub fn bundle() -> anyhow::Result<String> {
    let blocks: Vec<_> = load()?.iter().map(|der| Pem::new("CERTIFICATE", der.to_vec())).collect();
    Ok(pem::encode_many_config(&blocks, EncodeConfig::new().set_line_ending(LineEnding::LF)))
}
