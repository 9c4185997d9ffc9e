//! TLS client configurations for checks and for the command line: trusted CAs and client certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use weft_tls_signatures::signature_methods;

use crate::pem_files;

/// The usual files with the system's trusted CA certificates.
const SYSTEM_ROOTS: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The server certificates that a client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust<'a> {
    /// Certificates from the CAs in this file or directory.
    Authorities(&'a Path),
    /// Certificates from the CAs that the system trusts.
    System,
    /// Any certificate.
    Anyone,
}

impl<'a> Trust<'a> {
    /// Accepts server certificates of the given CAs, or else those of the system.
    #[must_use]
    pub fn of(ca: Option<&'a Path>) -> Self {
        ca.map_or(Self::System, Self::Authorities)
    }
}

/// Creates a TLS client configuration; `own` is the client certificate and its key. Blocks.
///
/// # Errors
/// A certificate, key or CA file cannot be used.
pub fn config(trust: Trust<'_>, own: Option<(&Path, &Path)>) -> anyhow::Result<ClientConfig> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = match trust {
        Trust::Authorities(ca) => builder.with_root_certificates(pem_files::authorities(ca)?),
        Trust::System => builder.with_root_certificates(system()?),
        Trust::Anyone => builder.dangerous().with_custom_certificate_verifier(Arc::new(SkipVerification)),
    };
    let Some((cert, key)) = own else { return Ok(builder.with_no_client_auth()) };
    let certified = pem_files::certified(cert, key)?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}

/// Checks that a certificate and a key match. Blocks.
///
/// # Errors
/// The certificate or key file cannot be used.
pub fn check_pair(cert: &Path, key: &Path) -> anyhow::Result<()> {
    pem_files::certified(cert, key).map(drop)
}

/// The file with the CA certificates that this system trusts.
#[must_use]
pub fn system_roots() -> Option<PathBuf> {
    SYSTEM_ROOTS.into_iter().map(PathBuf::from).find(|path| path.is_file())
}

fn system() -> anyhow::Result<RootCertStore> {
    let file = system_roots().context("this system has no CA certificates: set a CA file")?;
    let found = CertificateDer::pem_file_iter(&file)?.collect::<Result<Vec<_>, _>>();
    let mut roots = RootCertStore::empty();
    // Skip certificates that rustls does not support: system lists may contain some.
    roots.add_parsable_certificates(found.with_context(|| file.display().to_string())?);
    Ok(roots)
}

/// Accepts any certificate, but still verifies that the server has its private key.
#[derive(Debug)]
struct SkipVerification;

impl ServerCertVerifier for SkipVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!(tls12: true);
}
