//! Connections on the servers' port that never reach Raft: those of client agents, and of servers of other datacenters.
//! They use protocols of their own inside TLS.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

/// The ALPN name of the client agents' protocol.
pub const ALPN_CLIENT: &[u8] = b"weft-client";

/// The ALPN name of the protocol between servers of different datacenters.
pub const ALPN_DATACENTER: &[u8] = b"weft-dc";

/// The ALPN name of the protocol in which a server of another cluster presents a secret instead of a certificate.
pub const ALPN_TOKEN: &[u8] = b"weft-token";

/// Serves the connections of agents that are not servers of this cluster.
pub trait OtherAgents: Send + Sync + 'static {
    /// Serves one connection of a client agent until it ends or `stop` is cancelled.
    fn serve_client(
        &self,
        stream: TlsStream<TcpStream>,
        remote: SocketAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()>;

    /// Serves one connection of a server of another datacenter until it ends or `stop` is cancelled.
    fn serve_datacenter(
        &self,
        stream: TlsStream<TcpStream>,
        remote: SocketAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()>;

    /// Serves one connection of a caller without a certificate until it ends or `stop` is cancelled.
    fn serve_token(
        &self,
        stream: TlsStream<TcpStream>,
        remote: SocketAddr,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()>;
}
