//! Opens a connection to another server: TCP, TLS, the greeting, HTTP/2.

use std::io;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use super::grpc_client::GrpcClient;
use super::handshake_error::{HandshakeError, explain};
use super::{CONNECTION_WINDOW, GREETING, HTTP_FRAME, KEEPALIVE, Tls, WINDOW};
use crate::transport::TransportError;

const CONNECT_MAX: Duration = Duration::from_secs(1);
const HANDSHAKE_MAX: Duration = Duration::from_secs(2);

/// # Errors
/// An error in connecting is never `Unknown`, because no request has been sent. It is `Refused` when one end does not
/// trust the other.
pub(super) async fn connect(address: &str, tls: &Tls) -> Result<GrpcClient, TransportError> {
    let stream = connect_stream(address, tls).await?;
    let owner = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).and_then(tls.owner);
    let mut builder = weft_http::http2_client();
    builder
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(HTTP_FRAME)
        .keep_alive_interval(KEEPALIVE.0)
        .keep_alive_timeout(KEEPALIVE.1)
        .keep_alive_while_idle(true);
    let shaken = weft_http::connect_http2(builder, Box::new(stream), address).await;
    let (sender, driver) = shaken.map_err(|error| unreachable(address, &error.to_string()))?;
    Ok(GrpcClient::new(sender, owner, AbortOnDropHandle::new(driver)))
}

/// Opens a TLS connection to a server. Both ends trust each other when this returns. `tls` determines the protocol.
///
/// # Errors
/// The error is never `Unknown`, because no request has been sent. `Refused` when one end does not trust the other.
pub async fn connect_stream(address: &str, tls: &Tls) -> Result<TlsStream<TcpStream>, TransportError> {
    let socket = match timeout(CONNECT_MAX, TcpStream::connect(address)).await {
        Ok(Ok(socket)) => socket,
        Ok(Err(error)) => return Err(unreachable(address, &error.to_string())),
        Err(_) => return Err(unreachable(address, &format!("no connection within {CONNECT_MAX:?}"))),
    };
    // Small TCP segments must not wait for the acknowledgement of earlier ones.
    socket.set_nodelay(true).map_err(|error| unreachable(address, &error.to_string()))?;
    match timeout(HANDSHAKE_MAX, handshake(socket, tls)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(handshake_failed(address, &explain(&error, &tls.client.alpn_protocols.concat()))),
        Err(_) => Err(unreachable(address, "the TLS handshake timed out")),
    }
}

async fn handshake(socket: TcpStream, tls: &Tls) -> io::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(tls.client.clone());
    let mut stream = connector.connect(tls.name.clone(), socket).await?;
    let mut greeting = [0; GREETING.len()];
    stream.read_exact(&mut greeting).await?;
    if greeting == *GREETING {
        return Ok(stream);
    }
    let why = "the other end did not send weft's greeting: it is no weft server, or has an incompatible version";
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

fn unreachable(address: &str, why: &str) -> TransportError {
    TransportError::Unreachable(format!("{address}: {why}"))
}

fn handshake_failed(address: &str, error: &HandshakeError) -> TransportError {
    let text = format!("{address}: {}", error.message());
    match error {
        HandshakeError::Untrusted(_) => TransportError::Refused(text),
        HandshakeError::Other(_) => TransportError::Unreachable(text),
    }
}
