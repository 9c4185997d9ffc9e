//! The TLS client of health checks.

use std::sync::OnceLock;

use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use weft_net::dial;
use weft_net::tls::{self, Trust};
use weft_settings::checks::Certificates;

/// The TLS options of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TlsOptions {
    /// The name that the server's certificate must have; empty: the host in the check's address.
    pub(super) server_name: String,
    pub(super) skip_verify: bool,
}

/// The TLS client configurations of health checks. Each is created when the first check needs it.
pub(super) struct Tls {
    certificates: Certificates,
    verifying: OnceLock<Result<ClientConfig, String>>,
    trusting: OnceLock<Result<ClientConfig, String>>,
}

impl Tls {
    pub(super) fn new(certificates: Certificates) -> Self {
        Self { certificates, verifying: OnceLock::new(), trusting: OnceLock::new() }
    }

    /// Performs the TLS handshake with `address`. `protocol` is offered by ALPN unless it is empty.
    ///
    /// # Errors
    /// The certificate files or the server name are invalid, or the handshake failed.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        address: &str,
        tls_options: &TlsOptions,
        protocol: &str,
    ) -> Result<TlsStream<TcpStream>, String> {
        let host = dial::split(address).map_or(address, |(host, _)| host);
        let name = if tls_options.server_name.is_empty() { host } else { &tls_options.server_name };
        Ok(tls::connect(stream, self.config(tls_options.skip_verify)?, name, protocol).await?)
    }

    pub(super) fn config(&self, skip_verify: bool) -> Result<ClientConfig, String> {
        let place = if skip_verify { &self.trusting } else { &self.verifying };
        let made = place
            .get_or_init(|| client_config(&self.certificates, skip_verify).map_err(|error| format!("tls: {error:#}")));
        made.clone()
    }
}

fn client_config(certificates: &Certificates, skip_verify: bool) -> anyhow::Result<ClientConfig> {
    let own = certificates.own.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
    let trust = if skip_verify { Trust::Anyone } else { Trust::of(certificates.ca.as_deref()) };
    tls::config(trust, own)
}
