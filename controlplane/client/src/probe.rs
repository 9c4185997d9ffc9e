//! Checks that a control plane answers at the address that a proxy will use, since Envoy does not explain a failure.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect_error::ConnectError;
use crate::failure::plain_io;
use crate::tls::Tls;
use crate::{Address, Security};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The start of an HTTP/2 connection: the preface, and an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const FRAME_HEAD: usize = 9;
const SETTINGS: u8 = 4;

const TRUST: &str = "check the CA (--grpc-ca-file), the server's name (--tls-server-name) and the client certificate \
                     (--client-cert, --client-key)";

const ADDRESS: &str = "give the control plane's address with --grpc-addr";

/// Connects to a control plane as a proxy does, and waits for the server's HTTP/2 SETTINGS frame.
///
/// # Errors
/// Describes the fault, and the flag that fixes it.
pub async fn check_control_plane(address: &Address, tls: Option<&Tls>) -> Result<(), String> {
    let outcome = timeout(PROBE_TIMEOUT, connect(address, tls)).await;
    let late = || Err(format!("no answer within {} seconds; {ADDRESS}", PROBE_TIMEOUT.as_secs()));
    outcome.unwrap_or_else(|_| late()).map_err(|why| format!("{address}: {why}"))
}

/// Whether a control plane accepts a connection, and the TLS handshake with it fails.
pub async fn fails_handshake(address: &Address, tls: &Tls) -> bool {
    let Address::Tcp { host, port, .. } = address else { return false };
    let handshake =
        async { tls.handshake(TcpStream::connect((host.as_str(), *port)).await.ok()?, address, host).await.err() };
    matches!(timeout(PROBE_TIMEOUT, handshake).await, Ok(Some(_)))
}

async fn connect(address: &Address, tls: Option<&Tls>) -> Result<(), String> {
    let Address::Tcp { host, port, security } = address else { return Ok(()) };
    let connected = TcpStream::connect((host.as_str(), *port)).await;
    let stream = connected.map_err(|error| format!("{}; {ADDRESS}", plain_io(&error)))?;
    let tls_failed = |error: ConnectError| format!("{}; {TRUST}", error.why);
    match (security, tls) {
        (Security::Tls, Some(tls)) => {
            let stream = tls.handshake(stream, address, host).await.map_err(tls_failed)?;
            let refused = |error: io::Error| match error.get_ref().and_then(|inner| inner.downcast_ref()) {
                Some(fault) => tls_failed(ConnectError::handshake_failed(address, fault, tls.has_client_certificate)),
                None => not_grpc(&error),
            };
            receive_settings(stream).await.map_err(refused)
        }
        (Security::Tls | Security::Plain, _) => receive_settings(stream).await.map_err(|error| {
            format!("{}; if the port uses TLS, give --grpc-addr https://{}", not_grpc(&error), address.authority())
        }),
    }
}

fn not_grpc(error: &io::Error) -> String {
    format!("the server does not speak gRPC ({})", plain_io(error))
}

async fn receive_settings(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    let mut head = [0; FRAME_HEAD];
    stream.read_exact(&mut head).await?;
    if head[3] == SETTINGS { Ok(()) } else { Err(io::Error::other("another protocol")) }
}
