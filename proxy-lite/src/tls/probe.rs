//! The first half of a TLS handshake, for probes. The client's second flight is never sent, so the server neither admits nor
//! refuses a caller.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_probe::task::ExpectedServer;

use super::verifier::ChainOnly;
use super::{Peer, Roots, alpn};
use crate::inspect::client_hello;

/// Whether a ClientHello claims to be that of a probe. Anybody can claim that.
pub(crate) fn is_probe(hello: &[u8]) -> bool {
    client_hello::protocols(hello).iter().any(|protocol| protocol == alpn::PROBE)
}

/// Checks that the server has the key of a valid certificate with the expected identity.
pub(crate) async fn verify_server(stream: &mut TcpStream, expected: &ExpectedServer) -> anyhow::Result<()> {
    let roots = Roots::from_pem(expected.roots_pem.as_bytes()).map_err(|fault| anyhow!(fault))?;
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = Arc::new(ChainOnly::new(Arc::clone(&roots.store), &provider));
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = [alpn::PROBE, alpn::HTTP_2, alpn::HTTP_1].map(<[u8]>::to_vec).into();

    // As in real calls, a name that TLS cannot carry is left out.
    let address = ServerName::from(stream.peer_addr()?.ip());
    let name = ServerName::try_from(expected.server_name.clone()).unwrap_or(address);
    let mut session = ClientConnection::new(Arc::new(config), name)?;

    // rustls shows the certificates once it has verified them and the server's signature.
    let mut input = vec![0; 4096];
    while session.peer_certificates().is_none() {
        let mut output = Vec::new();
        while session.wants_write() {
            session.write_tls(&mut output)?;
        }
        stream.write_all(&output).await?;

        let length = stream.read(&mut input).await?;
        ensure!(length > 0, "the connection was closed");
        let mut received = &input[..length];
        while !received.is_empty() {
            ensure!(session.read_tls(&mut received)? > 0, "the connection was closed");
            session.process_new_packets()?;
        }
    }

    let peer =
        Peer::read(session.peer_certificates().context("there is no certificate")?).map_err(|fault| anyhow!(fault))?;
    ensure!(peer.id == expected.spiffe_id, "the server has the identity {}", peer.id);
    Ok(())
}
