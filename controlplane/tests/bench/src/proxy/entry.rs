//! Where the callers of a benchmark connect, and what they ask for.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::Protocol;

/// A connection with or without TLS.
pub(super) type Stream = Box<dyn Io>;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// The host and the path of a request.
pub(super) type Url = (String, String);

/// The listener of a proxy.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) address: SocketAddr,
    /// `None`: callers use no TLS.
    pub(super) server_name: Option<String>,
    /// Each caller asks for these in turn.
    pub(super) urls: Arc<[Url]>,
}

impl Entry {
    pub(super) fn plain(address: SocketAddr) -> Self {
        Self { address, server_name: None, urls: Arc::new([("api".to_owned(), "/".to_owned())]) }
    }

    pub(super) async fn connect(&self, protocol: Protocol) -> anyhow::Result<Stream> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let Some(name) = self.server_name.clone() else { return Ok(Box::new(stream)) };
        let mut config = weft_testkit::envoy_client();
        config.alpn_protocols = vec![protocol.alpn()];
        Ok(Box::new(TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(name)?, stream).await?))
    }
}
