//! A TLS client without a sidecar, which connects to a sidecar's public port with any certificate or none.

use std::net::SocketAddr;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{
    CipherSuite, ClientConfig, DigitallySignedStruct, Error, ProtocolVersion, SignatureScheme, SupportedProtocolVersion,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::extensions::GeneralName;

use super::Agent;
use super::http::TIMEOUT;

/// A certificate chain and its private key.
pub struct Identity {
    pub chain: String,
    pub key: String,
}

impl Identity {
    /// The leaf certificate of a service, from the agent.
    pub async fn of_service(agent: &Agent, service: &str) -> Self {
        let leaf = agent.get(&format!("/v1/agent/connect/ca/leaf/{service}")).await;
        let text = |field: &str| leaf[field].as_str().unwrap().to_owned();
        Self { chain: text("CertPEM"), key: text("PrivateKeyPEM") }
    }
}

/// A CA that the mesh does not trust.
pub struct OtherAuthority;

impl OtherAuthority {
    /// A leaf certificate with this SPIFFE id, signed by the untrusted CA.
    pub fn identity(uri: &str) -> Identity {
        let mut root = CertificateParams::default();
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        root.distinguished_name.push(DnType::CommonName, "another authority");
        let issuer = Issuer::new(root, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let mut leaf = CertificateParams::default();
        leaf.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let leaf = leaf.signed_by(&key, &issuer).unwrap();
        Identity { chain: leaf.pem(), key: key.serialize_pem() }
    }
}

/// A TLS connection to a sidecar, after the client has completed the handshake.
pub struct Handshake {
    pub version: ProtocolVersion,
    /// The subject alternative names of the server's certificate.
    pub uris: Vec<String>,
    /// The authority key identifier of the server's certificate.
    pub issuer_key: Vec<u8>,
    stream: TlsStream<TcpStream>,
}

impl Handshake {
    /// Connects to a sidecar's public port with these TLS versions and an optional client certificate.
    pub async fn dial(
        port: u16,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, String> {
        Self::connect(port, config(identity, versions)).await
    }

    /// Connects to a sidecar's public port with TLS 1.3 and offers only this protocol in ALPN.
    pub async fn dial_for(port: u16, identity: &Identity, protocol: &str) -> Result<Self, String> {
        let mut config = config(Some(identity), &[&rustls::version::TLS13]);
        config.alpn_protocols = vec![protocol.into()];
        Self::connect(port, config).await
    }

    /// Connects to a sidecar's public port, and offers only this cipher suite and its version of TLS.
    pub async fn dial_with(port: u16, identity: &Identity, suite: CipherSuite) -> Result<Self, String> {
        let mut provider = aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|known| known.suite() == suite);
        let version = provider.cipher_suites[0].version();
        Self::connect(port, config_of(provider, Some(identity), &[version])).await
    }

    /// Connects with TLS 1.3 to a sidecar at any address.
    pub async fn dial_at(address: SocketAddr, identity: &Identity) -> Result<Self, String> {
        Self::connect_to(address, any_server(Some(identity))).await
    }

    async fn connect(port: u16, config: ClientConfig) -> Result<Self, String> {
        Self::connect_to(([127, 0, 0, 1], port).into(), config).await
    }

    async fn connect_to(address: SocketAddr, config: ClientConfig) -> Result<Self, String> {
        let connector = TlsConnector::from(Arc::new(config));
        let tcp = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
        tcp.set_nodelay(true).map_err(|error| error.to_string())?;
        let name = ServerName::try_from("api.default.dc1.internal").unwrap();
        let handshake = tokio::time::timeout(TIMEOUT, connector.connect(name, tcp)).await;
        let stream = handshake.map_err(|_| "the TLS handshake timed out")?.map_err(|error| error.to_string())?;
        let (_, session) = stream.get_ref();
        let version = session.protocol_version().unwrap();
        let (uris, issuer_key) = read_certificate(&session.peer_certificates().unwrap()[0]);
        Ok(Self { version, uris, issuer_key, stream })
    }

    /// Connects to a sidecar's public port with TLS 1.3.
    pub async fn dial_13(port: u16, identity: Option<&Identity>) -> Result<Self, String> {
        Self::dial(port, identity, &[&rustls::version::TLS13]).await
    }

    /// Sends bytes over the TLS connection, and returns the first received ones. With TLS 1.3, the rejection of a
    /// client certificate appears only here, after the handshake.
    pub async fn exchange(&mut self, bytes: &[u8]) -> Result<String, String> {
        let exchange = async {
            self.stream.write_all(bytes).await.map_err(|error| error.to_string())?;
            let mut answer = [0; 4096];
            let length = self.stream.read(&mut answer).await.map_err(|error| error.to_string())?;
            if length == 0 { Err("closed".into()) } else { Ok(String::from_utf8_lossy(&answer[..length]).into_owned()) }
        };
        tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| "no response in time".to_owned())?
    }

    /// Sends an HTTP/1.1 request over the TLS connection, and returns the whole response.
    pub async fn request(&mut self, bytes: &[u8]) -> Result<String, String> {
        let exchange = async {
            self.stream.write_all(bytes).await.map_err(|error| error.to_string())?;
            super::call::read_answer(&mut self.stream).await
        };
        tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| "no response in time".to_owned())?
    }
}

/// The configuration of a TLS 1.3 client that accepts any server.
pub fn any_server(identity: Option<&Identity>) -> ClientConfig {
    config(identity, &[&rustls::version::TLS13])
}

/// Like [`any_server`], with the key exchange and the cipher that Envoy prefers.
#[must_use]
pub fn envoy_client() -> ClientConfig {
    let provider = CryptoProvider {
        kx_groups: vec![aws_lc_rs::kx_group::X25519],
        cipher_suites: vec![aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256],
        ..aws_lc_rs::default_provider()
    };
    config_of(provider, None, &[&rustls::version::TLS13])
}

fn config(identity: Option<&Identity>, versions: &[&'static SupportedProtocolVersion]) -> ClientConfig {
    config_of(aws_lc_rs::default_provider(), identity, versions)
}

fn config_of(
    provider: CryptoProvider,
    identity: Option<&Identity>,
    versions: &[&'static SupportedProtocolVersion],
) -> ClientConfig {
    let provider = Arc::new(provider);
    let verifier = Arc::new(AnyServer(Arc::clone(&provider)));
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions).unwrap();
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let chain = CertificateDer::pem_slice_iter(identity.chain.as_bytes()).collect::<Result<_, _>>().unwrap();
            let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    }
}

fn read_certificate(certificate: &CertificateDer<'_>) -> (Vec<String>, Vec<u8>) {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
    let names = parsed.subject_alternative_name().unwrap().map(|names| &names.value.general_names);
    let uri =
        |name: &GeneralName<'_>| if let GeneralName::URI(uri) = name { (*uri).to_owned() } else { format!("{name:?}") };
    let uris = names.into_iter().flatten().map(uri).collect();
    let is_authority_key = |id: &x509_parser::oid_registry::Oid<'_>| {
        *id == x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER
    };
    let key = parsed.extensions().iter().find(|extension| is_authority_key(&extension.oid));
    (uris, key.map(|extension| extension.value.to_vec()).unwrap_or_default())
}

/// Accepts any server certificate, because the tests check it themselves.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            certificate,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
