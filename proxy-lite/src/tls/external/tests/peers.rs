//! What a gateway requires of a peer besides a valid chain: its key, its name, and a CA that is still trusted.

use std::sync::Arc;

use rcgen::CertificateParams;
use rustls::CipherSuite::{self, TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS13_AES_128_GCM_SHA256};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::pki::{Issued, ca, named, roots};
use crate::tls::external::SubjectName;
use crate::tls::{ExternalClient, ExternalServer, ExternalTls, TlsInputs, Trust, provider};

fn trusting(pem: &str, suite: CipherSuite, names: Vec<SubjectName>) -> TlsInputs {
    let settings = ExternalTls {
        encoded: Vec::new(),
        certificates: Vec::new(),
        trust: Trust::Secret("roots".to_owned()),
        names,
        depth_max: None,
        alpn: Vec::new(),
        server_name: None,
        suites: vec![suite],
    };
    TlsInputs { settings: settings.into(), leaves: Vec::new(), roots: Some(roots(pem)) }
}

/// Connects to a server that presents the certificate of `leaf`, and signs with the key of `signer`.
async fn connect(inputs: TlsInputs, leaf: &Issued, signer: &Issued) -> Result<(), String> {
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(signer.issuer.key().serialize_der().into())).unwrap();
    let certified = CertifiedKey::new(vec![leaf.certificate.der().clone()], key);
    let config = ServerConfig::builder_with_provider(provider(&inputs.settings.suites).into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let calling = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepting = TlsAcceptor::from(Arc::new(config)).accept(listener.accept().await.unwrap().0);
    let client = ExternalClient::new(inputs);
    let (connected, _) = tokio::join!(client.connect(calling, None), accepting);
    connected.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_server_needs_the_key_of_its_certificate_in_both_versions_of_tls() {
    let root = Issued::root(ca("root"));
    let leaf = root.issue(named("leaf"));
    let other = root.issue(named("leaf"));

    for suite in [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS13_AES_128_GCM_SHA256] {
        let inputs = || trusting(&root.pem(), suite, Vec::new());
        assert_eq!(connect(inputs(), &leaf, &leaf).await, Ok(()));

        let error = connect(inputs(), &leaf, &other).await.unwrap_err();
        assert!(error.contains("BadSignature"), "{error}");
    }
}

#[tokio::test]
async fn a_server_needs_the_expected_ipv6_address_in_its_certificate() {
    let root = Issued::root(ca("root"));
    let leaf = root.issue(CertificateParams::new(["::1".to_owned()]).unwrap());
    let expecting =
        |ip: &str| trusting(&root.pem(), TLS13_AES_128_GCM_SHA256, vec![SubjectName::Ip(ip.parse().unwrap())]);
    assert_eq!(connect(expecting("::1"), &leaf, &leaf).await, Ok(()));

    let error = connect(expecting("::2"), &leaf, &leaf).await.unwrap_err();
    assert!(error.contains("NotValidForName"), "{error}");
}

#[test]
fn a_listener_does_not_serve_without_the_cas_of_its_clients() {
    let inputs = || trusting(&Issued::root(ca("root")).pem(), TLS13_AES_128_GCM_SHA256, Vec::new());
    assert!(ExternalServer::new(inputs()).is_ok());

    let error = ExternalServer::new(TlsInputs { roots: None, ..inputs() }).err().unwrap();
    assert_eq!(error.to_string(), "the CA certificates cannot be read");
}

#[test]
fn a_client_stays_connected_only_while_its_ca_is_trusted() {
    let server = |pem: &str| ExternalServer::new(trusting(pem, TLS13_AES_128_GCM_SHA256, Vec::new())).unwrap();
    let own = Issued::root(ca("own"));
    let other = Issued::root(ca("other"));
    let chain = [own.issue(named("client")).certificate.der().clone()];
    let former = server(&own.pem());

    for (trusted, stays) in [(own.pem(), true), (other.pem() + &own.pem(), true), (other.pem(), false)] {
        assert_eq!(server(&trusted).still_trusts(&chain, &former), stays);
    }
    assert!(!server(&other.pem()).still_trusts(&[], &former));
}
