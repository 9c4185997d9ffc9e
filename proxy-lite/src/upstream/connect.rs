//! Opens connections to endpoints, and negotiates their protocol.

use std::fmt;

use rustls::CertificateError::NotValidForName;
use rustls::Error::InvalidCertificate;
use socket2::SockRef;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use weft_proto::envoy::core::proxy_protocol_config::Version;

use super::application::{self, Client};
use super::pool::Want;
use super::target::Target;
use super::{bound_source, internal};
use crate::address::NetAddr;
use crate::config::{Endpoint, Protocol, Source};
use crate::conn::{Conn, Stream, prepare};
use crate::inspect::proxy_header;
use crate::stats::UpstreamEvent;
use crate::tls::{HTTP_1, HTTP_2, HandshakeError, TUNNELS, TlsStream};

pub(crate) enum Connected {
    /// A connection to an endpoint for one HTTP request at a time, or for one TCP connection of a client.
    Single(Conn),
    /// A connection to an endpoint for HTTP/2 streams.
    Shared {
        conn: Conn,
        /// The streams are tunnels for the TCP connections of clients, and not HTTP requests.
        is_for_tunnels: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConnectError {
    TimedOut,
    /// The called sidecar has refused a tunnel, because it cannot connect to its application.
    TunnelRefused,
    Failed(String),
}

impl ConnectError {
    fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed(reason.to_string())
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimedOut => "the connection has timed out",
            Self::TunnelRefused => "the sidecar cannot connect to its application",
            Self::Failed(why) => why,
        })
    }
}

/// The ALPN protocols to offer to an endpoint: first those that the built-in proxy supports, then those of the
/// configuration, which an Envoy selects if it does not support the first ones.
fn offered(target: &Target, want: Want) -> Vec<Vec<u8>> {
    let configured = target.cluster.transport.iter().flat_map(|transport| transport.alpn.iter().cloned());
    let preferred: &[&[u8]] = match (target.speaks(), want) {
        (_, Want::Upgrade | Want::Raw) | (Protocol::Http2, _) => &[],
        (Protocol::Http1, _) if target.cluster.keeps_header_case => &[],
        (Protocol::Http1, _) => &[HTTP_2],
        (Protocol::Tcp, _) => &[TUNNELS, HTTP_1],
    };
    preferred.iter().map(|name| name.to_vec()).chain(configured).collect()
}

/// As in Envoy, the connect timeout of the cluster includes the TLS handshake: the kernel still accepts connections for
/// a frozen process, and a mesh gateway accepts them for instances that it cannot reach.
pub(crate) async fn connect(
    target: &Target,
    endpoint: &Endpoint,
    want: Want,
    client: Option<Client>,
) -> Result<Connected, ConnectError> {
    match timeout(target.cluster.connect_timeout, establish(target, endpoint, want, client)).await {
        Ok(connected) => connected,
        Err(_) => {
            target.stats.happened(UpstreamEvent::ConnectTimeout);
            Err(ConnectError::TimedOut)
        }
    }
}

/// Opens a socket to an endpoint, and then sends the PROXY protocol header and makes the TLS handshake, as far as the
/// cluster asks for them. The result says whether requests can share the connection as HTTP/2 streams.
async fn establish(
    target: &Target,
    endpoint: &Endpoint,
    want: Want,
    client: Option<Client>,
) -> Result<Connected, ConnectError> {
    let address = endpoint.path.as_ref().map_or(&endpoint.address, |path| &path.gateway);
    let host = endpoint.host.as_deref();

    let open = target.stats.connection();
    let source = target.cluster.source;
    let bound = client.and_then(|client| client.bound_source);
    let stream = match address {
        NetAddr::Ip(address) if source != Source::Any => {
            Box::pin(application::connect(source, *address, client)).await.map(Stream::Tcp)
        }
        NetAddr::Ip(address) if bound.is_some_and(|bound| bound_source::reaches(bound, *address)) => {
            Box::pin(application::from(bound, *address, None)).await.map(Stream::Tcp)
        }
        NetAddr::Ip(address) => TcpStream::connect(address).await.map(Stream::Tcp),
        NetAddr::Name(host, port) => TcpStream::connect((host.as_str(), *port)).await.map(Stream::Tcp),
        NetAddr::Path(path, _) => UnixStream::connect(path).await.map(Stream::Unix),
        NetAddr::Internal(listener) => internal::connect(listener).map(Stream::Tcp),
    };
    let mut stream = stream.map_err(ConnectError::failed)?;
    if let Stream::Tcp(stream) = &stream
        && !matches!(address, NetAddr::Internal(_))
    {
        let prepared = prepare(&SockRef::from(stream), address, target.cluster.connections.keepalive.as_ref());
        prepared.map_err(ConnectError::failed)?;
    }

    if let Some(version) = target.cluster.proxy_header {
        let header = proxy_header::write(version == Version::V2, client.map(|client| client.ends));
        let written = match &mut stream {
            Stream::Tcp(stream) => stream.write_all(&header).await,
            Stream::Unix(stream) => stream.write_all(&header).await,
            Stream::Tls(_) | Stream::Http2(_) | Stream::Local(_) => Ok(()),
        };
        written.map_err(ConnectError::failed)?;
    }

    // Ordinary TLS, for an endpoint outside the mesh.
    let stream = match (stream, &target.external_tls) {
        (stream, None) => stream,
        (Stream::Tcp(stream), Some(tls)) => Stream::Tls(Box::new(counted(target, tls.connect(stream, host).await)?)),
        (_, Some(_)) => return Err(ConnectError::failed("TLS is only supported over TCP")),
    };

    match (stream, &target.identity, &target.cluster.transport) {
        // The mesh's mutual TLS, in which ALPN selects the protocol.
        (Stream::Tcp(stream), Some(identity), Some(transport)) => {
            let server_name = endpoint.path.as_ref().map_or(&transport.server_name, |path| &path.server_name);
            let connected = identity.connect(stream, transport, server_name, offered(target, want)).await;
            let stream = counted(target, connected)?;
            let agreed = stream.session.protocol.clone();
            let conn = Conn::new(Stream::Tls(Box::new(stream))).counted(open);
            with_negotiated_protocol(conn, agreed.as_deref(), target.speaks())
        }
        (stream, None, None) => {
            let conn = Conn::new(stream).counted(open);
            if target.speaks() == Protocol::Http2 && want != Want::Raw {
                Ok(Connected::Shared { conn, is_for_tunnels: false })
            } else {
                Ok(Connected::Single(conn))
            }
        }
        _ => Err(ConnectError::failed("TLS is only supported over TCP")),
    }
}

/// Decides how a connection within the mesh is used, from the result of ALPN and the cluster's protocol.
fn with_negotiated_protocol(conn: Conn, alpn: Option<&[u8]>, protocol: Protocol) -> Result<Connected, ConnectError> {
    match alpn {
        Some(TUNNELS) => Ok(Connected::Shared { conn, is_for_tunnels: true }),
        Some(HTTP_2) if protocol != Protocol::Tcp => Ok(Connected::Shared { conn, is_for_tunnels: false }),
        // The TCP listener of a sidecar passes the frames on to its application.
        None if protocol == Protocol::Http2 => Ok(Connected::Shared { conn, is_for_tunnels: false }),
        _ if protocol == Protocol::Http2 => Err(ConnectError::failed("the endpoint does not speak HTTP/2")),
        _ => Ok(Connected::Single(conn)),
    }
}

/// Counts the result of a TLS handshake.
fn counted(target: &Target, connected: Result<TlsStream, HandshakeError>) -> Result<TlsStream, ConnectError> {
    target.stats.happened(match &connected {
        Ok(_) => UpstreamEvent::TlsHandshake,
        Err(
            HandshakeError::Identity(_)
            | HandshakeError::Unwanted(_)
            | HandshakeError::Revoked(_)
            | HandshakeError::Certificate(InvalidCertificate(NotValidForName)),
        ) => UpstreamEvent::WrongIdentity,
        Err(
            HandshakeError::NoTls
            | HandshakeError::NoCertificate
            | HandshakeError::Certificate(_)
            | HandshakeError::Probe
            | HandshakeError::Other(_),
        ) => UpstreamEvent::TlsError,
    });
    connected.map_err(ConnectError::failed)
}
