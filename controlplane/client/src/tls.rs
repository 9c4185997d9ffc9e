//! TLS to an agent: trusted CAs and client certificate, from flags and environment.

use std::path::PathBuf;
use std::sync::Arc;

use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use weft_net::tls::{self, Trust};

use crate::Address;
use crate::address::split;
use crate::connect_error::ConnectError;
use crate::env::Env;
use crate::failure::{Failure, plain_io};
use crate::flags::non_empty;

/// The flags for TLS connections to an agent with an `https://` address.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "HTTP API options")]
pub(crate) struct TlsFlags {
    /// CA certificate that verifies the agent's certificate [env: CONSUL_CACERT] [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Directory of CA certificates that verify the agent's certificate [env: CONSUL_CAPATH]
    #[arg(long, value_name = "DIR")]
    pub(crate) ca_path: Option<PathBuf>,
    /// Client certificate to send to the agent [env: CONSUL_CLIENT_CERT]
    #[arg(long, value_name = "FILE")]
    pub(crate) client_cert: Option<PathBuf>,
    /// Private key of the client certificate [env: CONSUL_CLIENT_KEY]
    #[arg(long, value_name = "FILE")]
    pub(crate) client_key: Option<PathBuf>,
    /// Expected name in the agent's certificate [env: CONSUL_TLS_SERVER_NAME] [default: the host of the address]
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
}

/// The settings for TLS connections to an agent, from flags and environment variables; flags win.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TlsSettings {
    /// The file or directory of trusted CA certificates; `None` means the system's CAs.
    pub ca: Option<PathBuf>,
    /// The files of the client certificate and of its private key.
    pub client_certificate: Option<(PathBuf, PathBuf)>,
    pub server_name: Option<String>,
}

/// A TLS client configuration whose certificates and key are loaded.
#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<rustls::ClientConfig>,
    server_name: Option<String>,
    /// Whether the TLS configuration has a client certificate.
    pub(super) has_client_certificate: bool,
}

impl TlsFlags {
    /// Merges the TLS flags with the environment variables; flags win.
    ///
    /// # Errors
    /// Only one of client certificate and client key was given.
    pub(crate) fn settings(&self, env: &Env) -> Result<TlsSettings, Failure> {
        let path = |flag: &Option<PathBuf>, name: &str| {
            flag.clone().filter(|path| !path.as_os_str().is_empty()).or_else(|| env.get(name).map(PathBuf::from))
        };

        let client_certificate = match (path(&self.client_cert, "CLIENT_CERT"), path(&self.client_key, "CLIENT_KEY")) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            (Some(_), None) => return Err(Failure::new("a client certificate needs its key: give --client-key")),
            (None, Some(_)) => return Err(Failure::new("a client key needs its certificate: give --client-cert")),
        };

        let server_name = non_empty(&self.tls_server_name).or_else(|| env.get("TLS_SERVER_NAME"));
        // As in Consul, the expected server name may be given with a port, which is ignored.
        let server_name = server_name.map(|name| split(name, 0).map_or_else(|| name.to_owned(), |(host, _)| host));

        Ok(TlsSettings {
            ca: path(&self.ca_file, "CACERT").or_else(|| path(&self.ca_path, "CAPATH")),
            client_certificate,
            server_name,
        })
    }
}

impl Tls {
    /// Loads the CA certificates, the client certificate and its private key.
    ///
    /// # Errors
    /// Names the file that cannot be used, and the reason.
    pub fn new(settings: &TlsSettings, env: &Env) -> Result<Self, Failure> {
        let trust = match env.switch("HTTP_SSL_VERIFY")? {
            Some(false) => Trust::Anyone,
            Some(true) | None => Trust::of(settings.ca.as_deref()),
        };
        let client_certificate =
            settings.client_certificate.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path()));
        let config = tls::config(trust, client_certificate).map_err(|error| Failure::new(format!("TLS: {error:#}")))?;
        Ok(Self {
            config: Arc::new(config),
            server_name: settings.server_name.clone(),
            has_client_certificate: client_certificate.is_some(),
        })
    }

    /// The TLS client configuration for rustls, for callers that open their own connection.
    pub fn config(&self) -> Arc<rustls::ClientConfig> {
        Arc::clone(&self.config)
    }

    /// Performs the TLS handshake with an agent over `stream`.
    ///
    /// # Errors
    /// Explains why the handshake failed.
    pub(super) async fn handshake(
        &self,
        stream: TcpStream,
        address: &Address,
        host: &str,
    ) -> Result<TlsStream<TcpStream>, ConnectError> {
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            ConnectError::new(format!("{name:?} is not a valid server name"), "Give one with --tls-server-name.")
        })?;
        let connected = TlsConnector::from(Arc::clone(&self.config)).connect(name, stream).await;
        connected.map_err(|error| match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(tls) => ConnectError::handshake_failed(address, tls, self.has_client_certificate),
            None => ConnectError::new(plain_io(&error), "The connection ended in the handshake: check the HTTPS port."),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_the_environment_and_a_file_over_a_directory() {
        let env = Env::from([
            ("CONSUL_CACERT", "ca"),
            ("CONSUL_CAPATH", "cas"),
            ("CONSUL_CLIENT_CERT", "cert"),
            ("WEFT_CLIENT_KEY", "key"),
            ("CONSUL_TLS_SERVER_NAME", "server.dc1.consul:8501"),
        ]);
        let settings = TlsFlags::default().settings(&env).unwrap();
        let client_certificate = Some(("cert".into(), "key".into()));
        let expected =
            TlsSettings { ca: Some("ca".into()), client_certificate, server_name: Some("server.dc1.consul".into()) };
        assert_eq!(settings, expected);
        let flags = TlsFlags { ca_path: Some("dir".into()), ..TlsFlags::default() };
        assert_eq!(flags.settings(&Env::from([("CONSUL_CAPATH", "cas")])).unwrap().ca, Some("dir".into()));
    }

    #[test]
    fn a_client_certificate_needs_its_key() {
        for (name, missing) in [("CONSUL_CLIENT_CERT", "--client-key"), ("CONSUL_CLIENT_KEY", "--client-cert")] {
            let refused = TlsFlags::default().settings(&Env::from([(name, "file")])).unwrap_err();
            assert!(refused.message.contains(missing), "{refused}");
        }
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named() {
        let settings = TlsSettings { ca: Some("/no/such/ca.pem".into()), ..TlsSettings::default() };
        let refused = Tls::new(&settings, &Env::default()).unwrap_err();
        assert!(refused.message.contains("/no/such/ca.pem"), "{refused}");
        Tls::new(&settings, &Env::from([("CONSUL_HTTP_SSL_VERIFY", "false")])).unwrap();
        assert!(Tls::new(&settings, &Env::from([("CONSUL_HTTP_SSL_VERIFY", "maybe")])).is_err());
    }
}
