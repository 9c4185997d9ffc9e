//! The connections between servers: gRPC over mutual TLS 1.3.
//!
//! ```text
//! GrpcTransport ─> Connection (one connection for bulk, one for the rest) ─> TLS ~~~ serve ─> Inbound
//! ```
//!
//! The TLS configurations in [`Tls`], which the caller provides, decide which certificates are trusted. In
//! addition, every request names its sender and its receiver, the cluster and the datacenter.

mod accept;
mod connect;
mod connection;
mod connection_limit;
mod grpc_client;
mod handshake_error;
mod headers;
mod identity;
mod log_throttle;
mod other_agents;
mod service;
mod tls;
mod transport;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::time::Duration;

pub use accept::serve;
pub use connect::connect_stream;
pub use identity::PeerIdentity;
pub use other_agents::{ALPN_CLIENT, ALPN_DATACENTER, ALPN_TOKEN, OtherAgents};
pub use tls::{CertificateOwner, Tls};
pub use transport::GrpcTransport;

/// The version of the protocol between servers. Servers with different versions refuse each other's requests.
pub const PROTOCOL: u32 = 1;

/// The maximum size of the body of a call between servers, and of one frame of a stream.
pub const MESSAGE_MAX: usize = 64 << 20;

/// The first bytes that a server sends after it has accepted the client's certificate. In TLS 1.3 a client
/// completes its handshake before the server has verified the certificate; without this greeting the client
/// would take a refusal for a lost connection.
const GREETING: &[u8; 8] = b"weft/1\r\n";

/// The flow-control windows of HTTP/2, for one stream and for a whole connection.
const WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The frame size of HTTP/2. Large entries are split into frames, so that they do not delay a heartbeat.
const HTTP_FRAME: u32 = 64 << 10;

/// HTTP/2 keepalive of the client: the time without traffic before a ping, and the timeout for its answer. A
/// server that is gone is noticed in about a second.
const KEEPALIVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(1000));
