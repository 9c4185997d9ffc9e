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

/// No control plane answers at an address. The message names the flag that fixes this.
#[derive(Debug, thiserror::Error)]
#[error("{address}: {fault}")]
pub struct ProbeError {
    address: Address,
    fault: ProbeFault,
}

#[derive(Debug, thiserror::Error)]
enum ProbeFault {
    #[error("no answer within {seconds} seconds; {ADDRESS}", seconds = PROBE_TIMEOUT.as_secs())]
    Timeout,
    #[error("{why}; {ADDRESS}", why = plain_io(.0))]
    Unreachable(io::Error),
    #[error("{why}; {TRUST}", why = .0.why)]
    Handshake(ConnectError),
    #[error("{}", not_grpc(.0))]
    NotGrpc(io::Error),
    #[error("{}; if the port uses TLS, give --grpc-addr https://{authority}", not_grpc(.error))]
    NotGrpcWithoutTls { error: io::Error, authority: String },
}

/// Connects to a control plane as a proxy does, and waits for the server's HTTP/2 SETTINGS frame.
///
/// # Errors
/// Describes the fault, and the flag that fixes it.
pub async fn check_control_plane(address: &Address, tls: Option<&Tls>) -> Result<(), ProbeError> {
    let connected = timeout(PROBE_TIMEOUT, connect(address, tls)).await.unwrap_or(Err(ProbeFault::Timeout));
    connected.map_err(|fault| ProbeError { address: address.clone(), fault })
}

/// Whether a control plane accepts a connection, and the TLS handshake with it fails.
pub async fn fails_handshake(address: &Address, tls: &Tls) -> bool {
    let Address::Tcp { host, port, .. } = address else { return false };
    let handshake =
        async { tls.handshake(TcpStream::connect((host.as_str(), *port)).await.ok()?, address, host).await.err() };
    matches!(timeout(PROBE_TIMEOUT, handshake).await, Ok(Some(_)))
}

async fn connect(address: &Address, tls: Option<&Tls>) -> Result<(), ProbeFault> {
    let Address::Tcp { host, port, security } = address else { return Ok(()) };
    let stream = TcpStream::connect((host.as_str(), *port)).await.map_err(ProbeFault::Unreachable)?;

    if *security == Security::Tls
        && let Some(tls) = tls
    {
        let stream = tls.handshake(stream, address, host).await.map_err(ProbeFault::Handshake)?;
        let Err(error) = receive_settings(stream).await else { return Ok(()) };

        // With TLS 1.3, a client learns only at its first read that the server has refused its certificate.
        if let Some(tls_error) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            let refusal = ConnectError::handshake_failed(address, tls_error, tls.has_client_certificate);
            return Err(ProbeFault::Handshake(refusal));
        }
        return Err(ProbeFault::NotGrpc(error));
    }

    let received = receive_settings(stream).await;
    received.map_err(|error| ProbeFault::NotGrpcWithoutTls { error, authority: address.authority() })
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
