//! TLS client configurations and handshakes: trusted CAs and client certificates.

use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, ensure};
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weft_base::signature_methods;

use crate::{pem_files, system_roots};

/// The server certificates that a client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust<'a> {
    /// Certificates from the CAs in this file or directory.
    Authorities(&'a Path),
    /// Certificates from the CAs in this PEM text.
    Pem(&'a str),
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
        Trust::Pem(text) => {
            builder.with_root_certificates(usable(CertificateDer::pem_slice_iter(text.as_bytes()).flatten())?)
        }
        Trust::System => {
            builder.with_root_certificates(usable(system_roots::load().map_err(|error| anyhow!("{error}: set a CA"))?)?)
        }
        Trust::Anyone => builder.dangerous().with_custom_certificate_verifier(Arc::new(SkipVerification)),
    };
    let Some((cert, key)) = own else { return Ok(builder.with_no_client_auth()) };
    let certified = pem_files::certified(cert, key)?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}

/// [`config`] without a client certificate, for tasks of a runtime. The system's CAs are read on a blocking thread, and
/// for each call, so that a change of them needs no restart.
///
/// # Errors
/// No CA certificate can be used.
pub async fn client(trust: Trust<'_>) -> anyhow::Result<ClientConfig> {
    if trust != Trust::System {
        return config(trust, None);
    }
    weft_tasks::spawn_blocking(|| config(Trust::System, None)).await?
}

/// Performs the TLS handshake with a server whose certificate must have `name`. `protocol` is offered by ALPN unless it
/// is empty.
///
/// # Errors
/// The name is invalid, or the handshake failed.
pub async fn connect(
    stream: TcpStream,
    mut config: ClientConfig,
    name: &str,
    protocol: &str,
) -> Result<TlsStream<TcpStream>, HandshakeError> {
    if !protocol.is_empty() {
        config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    }
    let name = ServerName::try_from(name.to_owned())
        .map_err(|error| HandshakeError::InvalidName { name: name.to_owned(), error })?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(HandshakeError::Failed)
}

/// Skips the CA certificates that rustls does not support: bundles may contain some.
fn usable<'a>(certificates: impl IntoIterator<Item = CertificateDer<'a>>) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    ensure!(!roots.is_empty(), "no usable CA certificate found");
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

/// Why a TLS connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("{name:?}: {error}")]
    InvalidName { name: String, error: rustls::pki_types::InvalidDnsNameError },
    #[error("tls: {0}")]
    Failed(std::io::Error),
}

weft_model::into_message!(HandshakeError);
