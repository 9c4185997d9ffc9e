//! TLS of the HTTPS and gRPC ports: the operator's certificates, and the verification of client certificates.
//!
//! ```text
//! TlsSettings ─files─> ServerConfig, replaced as a whole ─> handshake of each connection
//! ```
//!
//! New settings apply to new handshakes. Open connections stay unchanged.

mod handshake_queue;
mod https;
mod incoming;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use weft_net::pem_files::{self, Changed};
use weft_settings::{ListenerTls, TlsSettings, TlsVersion};

pub(crate) use https::Https;
pub(crate) use incoming::incoming;

/// How often the certificate files of the HTTPS and gRPC ports are checked for changes.
const REFRESH: Duration = Duration::from_secs(30);

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// The ALPN protocols of the HTTPS and gRPC ports, in order of preference.
const HTTPS: &[&[u8]] = &[b"h2", b"http/1.1"];
const GRPC: &[&[u8]] = &[b"h2"];

/// The TLS configuration of the HTTPS or the gRPC port.
pub(crate) struct TlsListener {
    /// The port's name in log lines and errors.
    name: &'static str,
    protocols: &'static [&'static [u8]],
    loaded: RwLock<Loaded>,
    /// The time limit for a TLS handshake.
    handshake_timeout: Duration,
}

struct Loaded {
    settings: TlsSettings,
    /// The modification times of the loaded certificate, key and CA files.
    read: Changed,
    server: Arc<ServerConfig>,
}

impl TlsListener {
    /// Reads the certificate, key and CA files of the HTTPS or gRPC port. Blocks.
    ///
    /// # Errors
    /// A file cannot be used. The error names the file and the reason.
    pub(crate) fn open(
        name: &'static str,
        protocols: &'static [&'static [u8]],
        settings: TlsSettings,
    ) -> anyhow::Result<Arc<Self>> {
        let loaded = load(settings, protocols).with_context(|| format!("the {name} port"))?;
        Ok(Arc::new(Self { name, protocols, loaded: RwLock::new(loaded), handshake_timeout: HANDSHAKE_MAX }))
    }

    /// Reads the certificate, key and CA files again if they have changed. Blocks.
    ///
    /// # Errors
    /// The new files cannot be used. The former ones stay in use.
    pub(crate) fn refresh(&self) -> anyhow::Result<()> {
        let settings = {
            let loaded = self.loaded.read();
            if loaded.read == changed(&loaded.settings) {
                return Ok(());
            }
            loaded.settings.clone()
        };
        self.change(settings)
    }

    /// Applies new TLS settings to this HTTPS or gRPC port. Blocks.
    ///
    /// # Errors
    /// The new files cannot be used. The former settings stay in use.
    pub(crate) fn change(&self, settings: TlsSettings) -> anyhow::Result<()> {
        self.adopt(self.prepare(settings)?);
        Ok(())
    }

    fn prepare(&self, settings: TlsSettings) -> anyhow::Result<Loaded> {
        load(settings, self.protocols).with_context(|| format!("the {} port", self.name))
    }

    fn adopt(&self, loaded: Loaded) {
        *self.loaded.write() = loaded;
        tracing::info!("loaded the certificates of the {} port", self.name);
    }

    /// The file of this port's certificate.
    pub(crate) fn certificate(&self) -> PathBuf {
        self.loaded.read().settings.cert.clone()
    }

    /// Reloads the certificate files periodically if they have changed.
    pub(crate) async fn keep_fresh(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REFRESH).await;
            let listener = Arc::clone(&self);
            let refreshed = weft_tasks::spawn_blocking(move || listener.refresh()).await;
            if let Err(error) = refreshed.unwrap_or_else(|error| Err(error.into())) {
                tracing::error!("cannot reload the certificates, keeping the former ones: {error:#}");
            }
        }
    }

    /// Performs the TLS handshake with a client.
    async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded.read().server));
        let late = || io::Error::new(io::ErrorKind::TimedOut, "the client did not complete the TLS handshake in time");
        match timeout(self.handshake_timeout, acceptor.accept(stream).into_fallible()).await.map_err(|_| late())? {
            Ok(stream) => Ok(stream),
            Err((error, mut stream)) => {
                weft_http::linger(&mut stream).await;
                Err(error)
            }
        }
    }
}

/// The TLS configurations of the HTTPS and gRPC ports.
#[derive(Clone, Default)]
pub(crate) struct TlsListeners {
    pub(crate) https: Option<Arc<TlsListener>>,
    pub(crate) grpc: Option<Arc<TlsListener>>,
}

impl TlsListeners {
    /// Loads the TLS configurations of the enabled HTTPS and gRPC ports.
    ///
    /// # Errors
    /// A certificate, key or CA file cannot be used. The error names the file and the reason.
    pub(crate) async fn open(tls: ListenerTls) -> anyhow::Result<Self> {
        tokio::task::spawn_blocking(move || Self::load(tls)).await?
    }

    /// Like [`Self::open`], but blocks.
    pub(crate) fn load(tls: ListenerTls) -> anyhow::Result<Self> {
        let https = tls.https.map(|settings| TlsListener::open("HTTPS", HTTPS, settings)).transpose()?;
        let grpc = tls.grpc.map(|settings| TlsListener::open("gRPC TLS", GRPC, settings)).transpose()?;
        Ok(Self { https, grpc })
    }

    /// Applies new TLS settings to the HTTPS and gRPC ports or, after an error, to none of them. Disabled ports stay
    /// disabled, and enabled ports without new settings keep their former ones. Blocks.
    ///
    /// # Errors
    /// A certificate, key or CA file cannot be used. The error names the file and the reason, and the former settings
    /// stay in use.
    pub(crate) fn change(&self, tls: &ListenerTls) -> anyhow::Result<()> {
        let pairs = [(&self.https, &tls.https), (&self.grpc, &tls.grpc)];
        let both = pairs.into_iter().filter_map(|(listener, settings)| Some((listener.as_ref()?, settings.as_ref()?)));
        let prepared = both.map(|(listener, settings)| Ok((listener, listener.prepare(settings.clone())?)));
        for (listener, loaded) in prepared.collect::<anyhow::Result<Vec<_>>>()? {
            listener.adopt(loaded);
        }
        Ok(())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Arc<TlsListener>> {
        [&self.https, &self.grpc].into_iter().flatten().cloned()
    }
}

fn changed(settings: &TlsSettings) -> Changed {
    let own = [settings.cert.as_path(), settings.key.as_path()];
    pem_files::changed(own.into_iter().chain(settings.clients_of.as_deref()))
}

/// Reads the certificate files of a listener, and builds its TLS configuration with the ALPN `protocols`.
fn load(settings: TlsSettings, protocols: &[&[u8]]) -> anyhow::Result<Loaded> {
    let read = changed(&settings);
    let certified = pem_files::certified(&settings.cert, &settings.key)?;

    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    if let Some(chosen) = &settings.suites {
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || chosen.contains(&suite.suite()));
    }
    let provider = Arc::new(provider);

    let versions: &[_] = match settings.min_version {
        TlsVersion::V1_2 => &[&TLS12, &TLS13],
        TlsVersion::V1_3 => &[&TLS13],
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(versions)?;
    let builder = match &settings.clients_of {
        None => builder.with_no_client_auth(),
        Some(ca) => builder.with_client_cert_verifier(clients(ca, provider)?),
    };

    let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    server.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    if settings.clients_of.is_some() {
        // No session resumption: a resumed session could outlive the client's certificate.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
    }

    Ok(Loaded { settings, read, server: Arc::new(server) })
}

/// Accepts only clients with a certificate of this CA.
fn clients(
    ca: &Path,
    provider: Arc<rustls::crypto::CryptoProvider>,
) -> anyhow::Result<Arc<dyn rustls::server::danger::ClientCertVerifier>> {
    let roots = Arc::new(pem_files::authorities(ca)?);
    Ok(WebPkiClientVerifier::builder_with_provider(roots, provider).build()?)
}
