//! The TLS handshake of the HTTPS port.

use std::io;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use weft_api::Handshake;

use super::TlsListener;

/// Accepts the connections of the REST API with TLS.
#[derive(Clone)]
pub(crate) struct Https(pub(crate) Arc<TlsListener>);

impl Handshake for Https {
    type Stream = TlsStream<TcpStream>;

    // A refused connection gets no response, because a TLS client cannot read plain text.
    const REFUSAL: &'static [u8] = b"";

    async fn shake(self, stream: TcpStream) -> io::Result<Self::Stream> {
        self.0.accept(stream).await
    }
}
