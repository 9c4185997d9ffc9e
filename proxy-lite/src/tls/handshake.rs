//! Leads rustls through a TLS handshake, and takes the keys for the records that follow it.

use std::io;
use std::sync::Arc;

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{CipherSuite, ClientConfig, CommonState, Error, ProtocolVersion, ServerConfig, Side};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::invalid_name;
use super::records::{Records, record_length};
use super::stream::TlsStream;
use crate::inspect::{INSPECTED_MAX, Unparsed, client_hello};

/// The maximum number of received bytes that wait for the end of a handshake message.
const INPUT_MAX: usize = 128 << 10;
const READ: usize = 4 << 10;

/// What a TLS handshake has negotiated.
#[derive(Clone, Debug)]
pub(crate) struct TlsSession {
    /// The server name that a client has asked this proxy for (SNI).
    pub(crate) server_name: Option<String>,
    /// The ALPN protocol.
    pub(crate) protocol: Option<Vec<u8>>,
    pub(crate) suite: Option<CipherSuite>,
    /// `false`: the connection has TLS 1.2.
    pub(crate) is_tls_13: bool,
    /// The certificate of a client outside the mesh.
    pub(crate) client: Option<Arc<super::ClientCertificate>>,
}

/// A connection after its handshake, with the certificates of the peer.
pub(super) type Established = (TlsStream, Vec<CertificateDer<'static>>);

/// A connection before its handshake.
pub(super) struct Opening {
    tcp: TcpStream,
    /// What the peer has sent.
    pub(super) input: Vec<u8>,
    pub(super) server_name: Option<String>,
    /// Whether rustls must not see the server name. That needs the provider of `invalid_name`.
    pub(super) hides_name: bool,
}

/// The client or the server of a handshake. rustls has no trait for both.
trait Endpoint {
    type Data;
    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn state(&self) -> &CommonState;
    fn into_records(self) -> Result<Records, Error>;
}

impl Endpoint for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn state(&self) -> &CommonState {
        self
    }

    fn into_records(self) -> Result<Records, Error> {
        Records::new(Side::Client, self.dangerous_into_kernel_connection()?)
    }
}

impl Endpoint for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }

    fn state(&self) -> &CommonState {
        self
    }

    fn into_records(self) -> Result<Records, Error> {
        Records::new(Side::Server, self.dangerous_into_kernel_connection()?)
    }
}

pub(super) fn invalid(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

pub(super) async fn connect(
    tcp: TcpStream,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    protocols: Vec<Vec<u8>>,
) -> io::Result<Established> {
    let client = UnbufferedClientConnection::new_with_alpn(config, name, protocols).map_err(invalid)?;
    Box::pin(shake_hands(client, Opening { tcp, input: Vec::new(), server_name: None, hides_name: false })).await
}

#[cfg(test)]
pub(super) async fn accept(tcp: TcpStream, config: Arc<ServerConfig>) -> io::Result<Established> {
    Opening::read(tcp).await?.accept(config).await
}

impl Opening {
    /// Reads the first message of a client.
    pub(super) async fn read(mut tcp: TcpStream) -> io::Result<Self> {
        // The server of rustls does not tell the server name. It reports the errors of the first message.
        let mut input = Vec::new();
        let server_name = loop {
            read(&mut tcp, &mut input).await?;
            match client_hello::server_name(&input) {
                Err(Unparsed::Incomplete) if input.len() < INSPECTED_MAX => {}
                name => break name.ok().flatten(),
            }
        };
        Ok(Self { tcp, input, server_name, hides_name: false })
    }

    pub(super) async fn accept(self, config: Arc<ServerConfig>) -> io::Result<Established> {
        Box::pin(shake_hands(UnbufferedServerConnection::new(config).map_err(invalid)?, self)).await
    }
}

async fn read(tcp: &mut TcpStream, input: &mut Vec<u8>) -> io::Result<()> {
    if input.len() >= INPUT_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the TLS handshake is too large"));
    }
    // A client that sends nothing gets no buffer.
    tcp.readable().await?;
    input.reserve(READ);
    match tcp.read_buf(input).await? {
        0 => {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer has closed the connection in the TLS handshake"))
        }
        _ => Ok(()),
    }
}

/// Drives a TLS handshake over the socket until it is complete. Returns the stream, whose records this crate encrypts
/// from then on, and the peer's certificates.
async fn shake_hands(mut endpoint: impl Endpoint, opening: Opening) -> io::Result<Established> {
    let Opening { mut tcp, mut input, server_name, hides_name } = opening;
    // rustls gets one record after the other, so that it does not decrypt those that follow the handshake.
    let mut record_end = 0;
    let mut output = Vec::new();
    loop {
        if hides_name {
            // Hide an SNI that is not a host name from rustls, which would refuse it. This is repeated, because a
            // second ClientHello follows a HelloRetryRequest.
            invalid_name::hide(&mut input);
        }
        let given = record_end.min(input.len());
        let UnbufferedStatus { discard, state } = endpoint.process(&mut input[..given]);
        let needs_input = match state {
            Ok(ConnectionState::EncodeTlsData(data)) => encode(data, &mut output).map(|()| false)?,
            Ok(ConnectionState::TransmitTlsData(data)) => {
                data.done();
                false
            }
            Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => true,
            Ok(_) => return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer has ended the TLS handshake")),
            Err(error) => {
                send_alert(&mut endpoint, &tcp, output);
                return Err(invalid(error));
            }
        };

        input.drain(..discard);
        record_end -= discard;
        if !needs_input {
            continue;
        }
        if !endpoint.state().is_handshaking() {
            break;
        }

        // Offer rustls the next record if it has the current one. Otherwise send what is pending, and read more.
        let is_record_given = given - discard == record_end;
        let next_length = if is_record_given { input.get(record_end..).and_then(record_length) } else { None };
        match next_length {
            Some(length) => record_end += length,
            None => {
                tcp.write_all(&std::mem::take(&mut output)).await?;
                read(&mut tcp, &mut input).await?;
            }
        }
    }

    if record_end > 0 {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the TLS handshake ends within a message"));
    }
    tcp.write_all(&output).await?;

    let state = endpoint.state();
    let certificates = state.peer_certificates().unwrap_or_default().to_vec();
    let session = TlsSession {
        client: None,
        server_name,
        protocol: state.alpn_protocol().map(<[u8]>::to_vec),
        suite: state.negotiated_cipher_suite().map(|suite| suite.suite()),
        is_tls_13: state.protocol_version() == Some(ProtocolVersion::TLSv1_3),
    };
    Ok((TlsStream::new(tcp, session, endpoint.into_records().map_err(invalid)?, &input), certificates))
}

fn encode<Data>(mut data: EncodeTlsData<'_, Data>, output: &mut Vec<u8>) -> io::Result<()> {
    let begin = output.len();
    if let Err(EncodeError::InsufficientSize(needed)) = data.encode(&mut []) {
        output.resize(begin + needed.required_size, 0);
        data.encode(&mut output[begin..]).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Tells the peer why the handshake has failed, if the socket takes that at once.
fn send_alert(endpoint: &mut impl Endpoint, tcp: &TcpStream, mut output: Vec<u8>) {
    while endpoint.state().wants_write() {
        let Ok(ConnectionState::EncodeTlsData(data)) = endpoint.process(&mut []).state else { break };
        if encode(data, &mut output).is_err() {
            break;
        }
    }
    let _ = tcp.try_write(&output);
}
