//! The application behind the sidecars: it answers each request with 1 KiB.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::entry::Stream;
use super::{Protocol, http1, http2, loopback};

/// Starts the application in the current tokio runtime, and returns its address.
pub(crate) async fn start(protocol: Protocol) -> anyhow::Result<SocketAddr> {
    listen(protocol, None).await
}

/// Like [`start`], with TLS. `pem` has the certificate and its key.
pub(super) async fn start_with_tls(protocol: Protocol, pem: String) -> anyhow::Result<SocketAddr> {
    let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())?;
    let provider = Arc::new(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_single_cert(chain, key)?;
    config.alpn_protocols = vec![protocol.alpn()];
    listen(protocol, Some(Arc::new(config).into())).await
}

async fn listen(protocol: Protocol, tls: Option<TlsAcceptor>) -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind(loopback(0)).await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(protocol, stream, tls.clone()));
        }
    });
    Ok(address)
}

async fn serve(protocol: Protocol, stream: TcpStream, tls: Option<TlsAcceptor>) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let stream: Stream = match tls {
        Some(tls) => Box::new(tls.accept(stream).await?),
        None => Box::new(stream),
    };
    match protocol {
        Protocol::Http1 | Protocol::Tcp => http1::serve(stream).await,
        Protocol::Http2 => http2::serve(stream).await,
    }
}
