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
use super::internal;
use super::pool::Want;
use super::target::Target;
use crate::address::NetAddr;
use crate::config::{Protocol, Source};
use crate::conn::{Conn, Stream, prepare};
use crate::inspect::proxy_header;
use crate::stats::UpstreamEvent;
use crate::tls::{HTTP_1, HTTP_2, HandshakeError, TUNNELS, TlsStream};

pub(crate) enum Connected {
    /// A connection to an endpoint for one HTTP request at a time, or for one TCP connection of a client.
    Single(Conn),
    /// A connection to an endpoint for HTTP/2 streams; `true`: its streams are tunnels for the TCP connections of
    /// clients.
    Shared(Conn, bool),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConnectError {
    TimedOut,
    Failed(String),
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if let Self::Failed(why) = self { why } else { "the connection has timed out" })
    }
}

/// The ALPN protocols to offer to an endpoint: first those that the built-in proxy supports, then those of the
/// configuration, which an Envoy selects if it does not support the first ones.
fn offered(target: &Target, want: Want) -> Vec<Vec<u8>> {
    let configured = target.cluster.transport.iter().flat_map(|transport| transport.alpn.iter().cloned());
    let own: &[&[u8]] = match (target.speaks(), want) {
        (_, Want::Upgrade | Want::Raw) | (Protocol::Http2, _) => &[],
        (Protocol::Http1, _) if target.cluster.keeps_header_case => &[],
        (Protocol::Http1, _) => &[HTTP_2],
        (Protocol::Tcp, _) => &[TUNNELS, HTTP_1],
    };
    own.iter().map(|name| name.to_vec()).chain(configured).collect()
}

/// As in Envoy, the connect timeout of the cluster includes the TLS handshake: the kernel still accepts connections for
/// a frozen process, and a mesh gateway accepts them for instances that it cannot reach.
pub(crate) async fn connect(
    target: &Target,
    (address, host): (&NetAddr, Option<&str>),
    want: Want,
    client: Option<Client>,
) -> Result<Connected, ConnectError> {
    match timeout(target.cluster.connect_timeout, establish(target, (address, host), want, client)).await {
        Ok(connected) => connected.map_err(ConnectError::Failed),
        Err(_) => {
            target.stats.happened(UpstreamEvent::ConnectTimeout);
            Err(ConnectError::TimedOut)
        }
    }
}

async fn establish(
    target: &Target,
    (address, host): (&NetAddr, Option<&str>),
    want: Want,
    client: Option<Client>,
) -> Result<Connected, String> {
    let open = target.stats.connection();
    let source = target.cluster.source;
    let stream = match address {
        NetAddr::Ip(address) if source != Source::Any => {
            Box::pin(application::connect(source, *address, client)).await.map(Stream::Tcp)
        }
        NetAddr::Ip(address) => TcpStream::connect(address).await.map(Stream::Tcp),
        NetAddr::Name(host, port) => TcpStream::connect((host.as_str(), *port)).await.map(Stream::Tcp),
        NetAddr::Path(path, _) => UnixStream::connect(path).await.map(Stream::Unix),
        NetAddr::Internal(listener) => internal::connect(listener).map(Stream::Tcp),
    };
    let mut stream = stream.map_err(|error| error.to_string())?;
    if let Stream::Tcp(stream) = &stream
        && !matches!(address, NetAddr::Internal(_))
    {
        let prepared = prepare(&SockRef::from(stream), address, target.cluster.connections.keepalive.as_ref());
        prepared.map_err(|error| error.to_string())?;
    }
    if let Some(version) = target.cluster.proxy_header {
        let header = proxy_header::write(version == Version::V2, client.map(|client| client.ends));
        let written = match &mut stream {
            Stream::Tcp(stream) => stream.write_all(&header).await,
            Stream::Unix(stream) => stream.write_all(&header).await,
            Stream::Tls(_) | Stream::Http2(_) | Stream::Own(_) => Ok(()),
        };
        written.map_err(|error| error.to_string())?;
    }
    let stream = match (stream, &target.external_tls) {
        (stream, None) => stream,
        (Stream::Tcp(stream), Some(tls)) => Stream::Tls(Box::new(counted(target, tls.connect(stream, host).await)?)),
        (_, Some(_)) => return Err("TLS is only supported over TCP".to_owned()),
    };
    match (stream, &target.identity, &target.cluster.transport) {
        (Stream::Tcp(stream), Some(identity), Some(transport)) => {
            let connected = identity.connect(stream, transport, offered(target, want)).await;
            let stream = counted(target, connected)?;
            let agreed = stream.session.protocol.clone();
            let conn = Conn::new(Stream::Tls(Box::new(stream))).counted(open);
            Ok(match agreed.as_deref() {
                Some(TUNNELS) => Connected::Shared(conn, true),
                Some(HTTP_2) if target.speaks() != Protocol::Tcp => Connected::Shared(conn, false),
                // The TCP listener of a sidecar passes the frames on to its application.
                None if target.speaks() == Protocol::Http2 => Connected::Shared(conn, false),
                _ if target.speaks() == Protocol::Http2 => return Err("the endpoint does not speak HTTP/2".to_owned()),
                _ => Connected::Single(conn),
            })
        }
        (stream, None, None) => {
            let conn = Conn::new(stream).counted(open);
            Ok(match (target.speaks(), want) {
                (Protocol::Http2, Want::Any | Want::Soonest | Want::Fresh | Want::Upgrade) => {
                    Connected::Shared(conn, false)
                }
                (Protocol::Http2, Want::Raw) | (Protocol::Http1 | Protocol::Tcp, _) => Connected::Single(conn),
            })
        }
        _ => Err("TLS is only supported over TCP".to_owned()),
    }
}

/// Counts the result of a TLS handshake.
fn counted(target: &Target, connected: Result<TlsStream, HandshakeError>) -> Result<TlsStream, String> {
    target.stats.happened(match &connected {
        Ok(_) => UpstreamEvent::TlsHandshake,
        Err(
            HandshakeError::Identity(_)
            | HandshakeError::Unwanted(_)
            | HandshakeError::Certificate(InvalidCertificate(NotValidForName)),
        ) => UpstreamEvent::WrongIdentity,
        Err(
            HandshakeError::NoTls
            | HandshakeError::NoCertificate
            | HandshakeError::Certificate(_)
            | HandshakeError::Other(_),
        ) => UpstreamEvent::TlsError,
    });
    connected.map_err(|why| why.to_string())
}
