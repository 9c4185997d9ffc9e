//! Accepts TLS from clients outside the mesh, with the certificate for the server name that they ask for.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::ClientCertificate;
use super::client_verifier::ClientVerifier;
use super::path::Authorities;
use super::{TlsInputs, Trust, wildcard};
use crate::inspect::client_hello;
use crate::tls::handshake::Opening;
use crate::tls::peer::dns;
use crate::tls::{HandshakeError, TlsStream, invalid_name, provider};

pub(crate) struct ExternalServer {
    pub(crate) inputs: TlsInputs,
    config: Arc<ServerConfig>,
    /// For the clients whose server name is not a host name.
    of_invalid_names: Arc<ServerConfig>,
    clients: Arc<dyn ClientCertVerifier>,
}

#[derive(Debug, Default)]
struct Certificates {
    all: Vec<Arc<CertifiedKey>>,
    by_name: HashMap<String, Vec<Arc<CertifiedKey>>>,
}

impl ExternalServer {
    /// Builds the TLS server for clients outside the mesh. It asks for client certificates only if the settings name
    /// CAs, and fails if those CAs could not be read.
    pub(crate) fn new(inputs: TlsInputs) -> anyhow::Result<Self> {
        let clients = match (&inputs.settings.trust, &inputs.roots) {
            (Trust::Anybody, _) => WebPkiClientVerifier::no_client_auth(),
            (Trust::Inline(_) | Trust::Secret(_), None) => anyhow::bail!("the CA certificates cannot be read"),
            (Trust::Inline(_) | Trust::Secret(_), Some(roots)) => Arc::new(ClientVerifier {
                authorities: Authorities::new(Arc::clone(roots)).with_depth_max(inputs.settings.depth_max),
                subjects: roots.store.subjects(),
            }),
        };

        let mut certificates = Certificates::default();
        for leaf in &inputs.leaves {
            certificates.add(leaf.certified().map_err(anyhow::Error::msg)?.into());
        }
        let certificates = Arc::new(certificates);

        let build = |provider: CryptoProvider| {
            let versions: Vec<_> = provider.cipher_suites.iter().map(|suite| suite.version()).collect();
            let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(&versions)?
                .with_client_cert_verifier(Arc::clone(&clients))
                .with_cert_resolver(certificates.clone());
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.alpn_protocols.clone_from(&inputs.settings.alpn);
            config.enable_secret_extraction = true;
            config.ignore_client_order = true;
            anyhow::Ok(config)
        };

        let mut config = build(provider(&inputs.settings.suites))?;
        // Resume sessions only without client certificates: a session would outlive its certificate's expiry.
        if inputs.roots.is_none() {
            config.ticketer = Ticketer::new()?;
        }
        // A second configuration serves clients whose SNI is not a host name. Envoy accepts them, but rustls does not.
        let of_invalid_names = Arc::new(build(invalid_name::provider(provider(&inputs.settings.suites)))?);
        Ok(Self { inputs, config: Arc::new(config), of_invalid_names, clients })
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> Result<TlsStream, HandshakeError> {
        let mut first = [0];
        // A client of another protocol would take an alert for an answer.
        if stream.peek(&mut first).await? > 0 && first != [client_hello::HANDSHAKE] {
            return Err(HandshakeError::Other("the client does not speak TLS".to_owned()));
        }
        let mut opening = Opening::read(stream).await?;
        opening.hides_name = opening.server_name.as_deref().is_some_and(|name| ServerName::try_from(name).is_err());
        let mut config = Arc::clone(if opening.hides_name { &self.of_invalid_names } else { &self.config });
        // rustls would refuse a client that offers none of the protocols. As with Envoy, the handshake then chooses none.
        let offered = client_hello::protocols(&opening.input);
        if !offered.is_empty() && !offered.iter().any(|protocol| config.alpn_protocols.contains(protocol)) {
            Arc::make_mut(&mut config).alpn_protocols.clear();
        }
        let (mut stream, chain) = opening.accept(config).await?;
        stream.session.client = chain.first().and_then(ClientCertificate::read).map(Arc::new);
        stream.external_chain = chain;
        Ok(stream.of_external_peer())
    }

    /// Whether a client with these certificates, which `former` has accepted, may stay connected.
    pub(crate) fn still_trusts(&self, chain: &[CertificateDer<'_>], former: &Self) -> bool {
        let Some(own) = &self.inputs.roots else { return true };
        let has_same_depth = former.inputs.settings.depth_max == self.inputs.settings.depth_max;
        (has_same_depth && former.inputs.roots.as_ref().is_some_and(|former| former.bundle == own.bundle))
            || matches!(chain, [leaf, above @ ..] if self.clients.verify_client_cert(leaf, above, UnixTime::now()).is_ok())
    }
}

impl Certificates {
    fn add(&mut self, key: Arc<CertifiedKey>) {
        if let Some((_, parsed)) = key.cert.first().and_then(|first| X509Certificate::from_der(first).ok()) {
            let names: Vec<_> = match parsed.subject_alternative_name() {
                Ok(Some(names)) => names.value.general_names.iter().filter_map(dns).collect(),
                Ok(None) | Err(_) => {
                    parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok()).collect()
                }
            };
            for name in names {
                self.by_name.entry(name.to_ascii_lowercase()).or_default().push(Arc::clone(&key));
            }
        }
        self.all.push(key);
    }
}

impl ResolvesServerCert for Certificates {
    /// As in Envoy, the exact name comes before a wildcard, and the first certificate is for all other names.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let exact = hello.server_name();
        let general = hello.server_name().and_then(wildcard);
        let named = [exact, general.as_deref()].into_iter().filter_map(|name| self.by_name.get(name?)).flatten();
        named
            .chain(&self.all)
            .find(|certified| certified.key.choose_scheme(hello.signature_schemes()).is_some())
            .cloned()
    }
}
