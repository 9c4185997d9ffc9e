//! Mutual TLS: the certificate of this proxy, and the verification of its peers. `external/` has the TLS of gateways
//! with programs outside the mesh.

mod alpn;
mod certs_json;
mod der;
mod external;
mod fitness;
mod handshake;
mod handshake_error;
mod invalid_name;
mod peer;
mod pem;
mod probe;
mod records;
mod revoked;
mod secret;
mod stream;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod transport;
mod verifier;

use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CipherSuite, ClientConfig, ServerConfig};
use tokio::net::TcpStream;

pub(crate) use alpn::{HTTP_1, HTTP_2, TUNNELS};
pub(crate) use certs_json::certs_json;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) use external::fuzz;
pub(crate) use external::{ClientCertificate, ExternalClient, ExternalServer, ExternalTls, TlsInputs, Trust};
pub(crate) use fitness::Fitness;
pub(crate) use handshake::TlsSession;
pub(crate) use handshake_error::HandshakeError;
pub(crate) use peer::Peer;
pub(crate) use pem::{normalize as normalize_pem, percent_encoded as percent_encoded_pem};
pub(crate) use probe::{is_probe, verify_server};
pub(crate) use secret::{Leaf, Roots, SecretContent, SecretFiles};
pub(crate) use stream::TlsStream;
pub(crate) use transport::{OWN_LEAF, TlsSettings, Transport};

use crate::matcher::TextMatcher;
use alpn::accepted;
use verifier::ChainOnly;

/// A connection stops taking new requests at most this long before one of its certificates expires.
const LEAVE_BEFORE: Duration = Duration::from_secs(300);

/// The certificate of this proxy with a set of trusted roots, for mutual TLS. The connections of the proxy share it.
pub(crate) struct Identity {
    leaf: Arc<Leaf>,
    roots: Arc<Roots>,
    suites: Vec<CipherSuite>,
    /// The identity in the certificate of this proxy.
    pub(crate) own: Peer,
    /// The TLS settings of listeners: first for those that proxy TCP, then for those that speak HTTP.
    servers: [Arc<ServerConfig>; 2],
    client: Arc<ClientConfig>,
}

/// The certificates in use, each with its trusted roots. They are reused when other parts of the configuration change.
#[derive(Default)]
pub(crate) struct Identities(Vec<Arc<Identity>>);

impl Identities {
    /// The [`Identity`] with this certificate, these trusted roots and these cipher suites.
    ///
    /// # Errors
    /// The certificate or the roots cannot be used.
    pub(crate) fn of(
        &mut self,
        leaf: &Arc<Leaf>,
        roots: &Arc<Roots>,
        suites: &[CipherSuite],
    ) -> Result<Arc<Identity>, String> {
        self.0.retain(|known| Arc::strong_count(known) > 1);
        let is_it = |known: &&Arc<Identity>| {
            Arc::ptr_eq(&known.leaf, leaf) && Arc::ptr_eq(&known.roots, roots) && known.suites == suites
        };
        if let Some(known) = self.0.iter().find(is_it) {
            return Ok(Arc::clone(known));
        }
        let made = Identity::new(leaf, roots, suites).map_err(|error| format!("invalid certificate: {error:#}"))?;
        self.0.push(Arc::new(made));
        Ok(Arc::clone(&self.0[self.0.len() - 1]))
    }
}

impl Identity {
    /// Builds the server and client configurations for mutual TLS with this certificate and these roots.
    fn new(leaf: &Arc<Leaf>, roots: &Arc<Roots>, suites: &[CipherSuite]) -> anyhow::Result<Self> {
        let provider = Arc::new(provider(suites));
        let versions: Vec<_> = provider.cipher_suites.iter().map(|suite| suite.version()).collect();
        let chain = leaf.chain.clone();
        let key = leaf.key.clone_key();
        let algorithm = provider.key_provider.load_private_key(key.clone_key())?.algorithm();
        if !provider.cipher_suites.iter().any(|suite| suite.usable_for_signature_algorithm(algorithm)) {
            tracing::warn!("TLS handshakes will fail: none of the cipher suites {suites:?} is for {algorithm:?} keys");
        }

        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots.store), Arc::clone(&provider)).build()?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())?;
        // No TLS session resumption: it would accept a certificate that has expired, or whose root was removed.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.enable_secret_extraction = true;

        // This verifier only checks the chain. `connect` checks the endpoint's SPIFFE id after the handshake.
        let servers = Arc::new(ChainOnly::new(Arc::clone(&roots.store), &provider));
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)?
            .dangerous()
            .with_custom_certificate_verifier(servers)
            .with_client_auth_cert(chain, key)?;
        client.resumption = Resumption::disabled();
        client.enable_secret_extraction = true;

        let own = Peer::read(&leaf.chain).map_err(anyhow::Error::msg)?;
        Ok(Self {
            leaf: Arc::clone(leaf),
            roots: Arc::clone(roots),
            suites: suites.to_vec(),
            own,
            servers: [false, true].map(|is_http| {
                let mut server = server.clone();
                server.alpn_protocols = accepted(is_http);
                Arc::new(server)
            }),
            client: Arc::new(client),
        })
    }

    /// Whether the trusted roots are the same as those of `other`.
    pub(crate) fn has_roots_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.roots, &other.roots)
    }

    /// Whether a connected peer is still trusted.
    pub(crate) fn believes(&self, peer: &Peer) -> bool {
        !self.roots.has_revoked(peer) && self.is_signed_by_its_domain(peer)
    }

    /// Whether a peer that is no longer believed is a service of this mesh whose certificate was not revoked.
    pub(crate) fn is_only_outdated(&self, peer: &Peer) -> bool {
        use weft_names::spiffe::trust_domain_of;
        !self.roots.has_revoked(peer) && trust_domain_of(&peer.id) == trust_domain_of(&self.own.id)
    }

    /// Whether the certificate of a connected peer chains to a root of its trust domain. It does not matter whether
    /// the certificate has expired since the handshake.
    fn is_signed_by_its_domain(&self, peer: &Peer) -> bool {
        let Some((certificate, above)) = peer.chain.split_first() else { return false };
        let Some(roots) = self.roots.of_identity(&peer.id) else { return false };

        let time = peer.ends.map_or_else(SystemTime::now, |ends| ends.min(SystemTime::now()));
        let time = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        ChainOnly::new(Arc::clone(roots), &provider(&self.suites)).verify(
            certificate,
            above,
            UnixTime::since_unix_epoch(time),
        )
    }

    /// How long a connection with this peer may take new requests: until shortly before one of both certificates
    /// expires.
    pub(crate) fn lasts(&self, peer: &Peer) -> Duration {
        let now = SystemTime::now();
        let ends = [self.own.ends, peer.ends].into_iter().flatten().min();
        let left = ends.and_then(|ends| ends.duration_since(now).ok()).unwrap_or_default();
        left - LEAVE_BEFORE.min(left / 10)
    }

    /// Accepts a connection of a client that has one of the SPIFFE ids in `wanted`.
    ///
    /// # Errors
    /// The TLS handshake fails, or the client has another identity.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        wanted: &Transport,
        is_http: bool,
    ) -> Result<(TlsStream, Rc<Peer>), HandshakeError> {
        let opening = handshake::Opening::read(stream).await?;
        let is_probe = is_probe(&opening.input);
        let accepted = opening.accept(Arc::clone(&self.servers[usize::from(is_http)])).await;

        let (stream, certificates) = match accepted.map_err(HandshakeError::from) {
            // A refusal counts even if the client claims to be a probe.
            Err(HandshakeError::Other(_)) if is_probe => return Err(HandshakeError::Probe),
            accepted => accepted?,
        };
        Ok((stream, self.proven(&certificates, &wanted.peers)?))
    }

    /// Connects to an endpoint that has one of the SPIFFE ids in `wanted`.
    ///
    /// # Errors
    /// The TLS handshake fails, or the endpoint has another identity.
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        wanted: &Transport,
        server_name: &str,
        protocols: Vec<Vec<u8>>,
    ) -> Result<TlsStream, HandshakeError> {
        // The server name is only sent (SNI), and not verified: the identity of the endpoint is its SPIFFE id.
        // rustls sends none for an IP address, which stands for a missing name.
        let name = ServerName::try_from(weft_names::server_name::for_tls(server_name));
        let name = name.unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into());
        let connecting = handshake::connect(stream, Arc::clone(&self.client), name, protocols);
        let (mut stream, certificates) = connecting.await?;
        stream.revocable = revoked::Revocable::of(self.proven(&certificates, &wanted.peers)?.holder.as_ref());
        Ok(stream)
    }

    /// The peer of a TLS connection, if it has one of the `wanted` SPIFFE ids, signed by a CA of that trust domain.
    fn proven(&self, certificates: &[CertificateDer<'_>], wanted: &[TextMatcher]) -> Result<Rc<Peer>, HandshakeError> {
        let peer = Peer::of(certificates).map_err(HandshakeError::Identity)?;
        if self.roots.has_domains() && !self.is_signed_by_its_domain(&peer) {
            return Err(HandshakeError::Identity(format!("a CA of another trust domain has signed {}", peer.id)));
        }
        if self.roots.has_revoked(&peer) {
            return Err(HandshakeError::Revoked(peer.id.clone()));
        }
        if wanted.iter().any(|id| id.matches(peer.id.as_bytes())) {
            Ok(peer)
        } else {
            Err(HandshakeError::Unwanted(peer.id.clone()))
        }
    }
}

/// The cryptography for TLS with only these cipher suites, in this order of preference.
fn provider(suites: &[CipherSuite]) -> CryptoProvider {
    let defaults = aws_lc_rs::default_provider();
    let supported =
        |wanted: &CipherSuite| defaults.cipher_suites.iter().find(|suite| suite.suite() == *wanted).copied();
    let cipher_suites = suites.iter().filter_map(supported).collect();
    CryptoProvider { cipher_suites, ..defaults }
}
