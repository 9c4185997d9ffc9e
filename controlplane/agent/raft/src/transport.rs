//! The interface for requests between servers. Messages are bytes.
//!
//! ```text
//! Raft ─> Transport ~~~ Inbound ─> Raft
//! ```
//!
//! The connections between servers implement [`Transport`] over gRPC, the simulation implements it in memory.
//! Only this crate knows the contents of the messages, except for [`Method::Hello`].

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

/// The kind of a request to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Method {
    /// A stream: each frame is log entries or a heartbeat and gets one answer frame, in order.
    Append,
    /// A stream: a header frame, then pieces of a raft snapshot; one answer frame at the end.
    Snapshot,
    /// A call.
    Vote,
    /// A call.
    PreVote,
    /// A call.
    TransferLeader,
    /// A stream: each frame is a batch of writes and gets one answer frame, in any order.
    Propose,
    /// A call.
    ReadIndex,
    /// A call to the leader; see [`Raft::ask_leader`](crate::Raft::ask_leader).
    Leader,
    /// A call to any member; see [`Raft::ask`](crate::Raft::ask). Version 0.1.0 refuses it.
    Ask,
    /// A call between servers that may not know each other yet. Not served by this crate.
    Hello,
}

impl Method {
    pub const ALL: [Self; 10] = [
        Self::Append,
        Self::Snapshot,
        Self::Vote,
        Self::PreVote,
        Self::TransferLeader,
        Self::Propose,
        Self::ReadIndex,
        Self::Leader,
        Self::Ask,
        Self::Hello,
    ];

    /// Whether the method belongs to elections or log replication.
    #[must_use]
    pub const fn is_consensus(self) -> bool {
        match self {
            Self::Append | Self::Snapshot | Self::Vote | Self::PreVote | Self::TransferLeader => true,
            Self::Propose | Self::ReadIndex | Self::Leader | Self::Ask | Self::Hello => false,
        }
    }

    /// The name of the request's method on the wire.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::Snapshot => "snapshot",
            Self::Vote => "vote",
            Self::PreVote => "pre-vote",
            Self::TransferLeader => "transfer-leader",
            Self::Propose => "propose",
            Self::ReadIndex => "read-index",
            Self::Leader => "leader",
            Self::Ask => "ask",
            Self::Hello => "hello",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.name() == name)
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The Raft id and the address of a server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerAddress {
    /// The server's Raft id; 0 when it is not known yet.
    pub id: u64,
    /// `HOST:PORT`.
    pub address: String,
}

/// Why a request to another server failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The other server has certainly not received the request.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The other server may have received the request.
    #[error("{0}")]
    Unknown(String),
    /// The other server refused the request, with this reason.
    #[error("refused: {0}")]
    Refused(String),
}

/// Why this server refuses a request of another server. The text is sent to the other server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CallRefused(pub String);

/// The sender of a request, according to its certificate and the request's headers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The sender's Raft id.
    pub id: u64,
    /// The sender's cluster; empty when it has none yet.
    pub cluster: String,
    /// The remote address of the connection.
    pub address: SocketAddr,
}

/// The frames that arrive on a stream from another server. The stream ends after an error.
pub type FrameStream = BoxStream<'static, Result<Bytes, TransportError>>;

/// Sends requests to other servers. Dropping a returned future or stream ends the request on both sides.
pub trait Transport: Send + Sync + 'static {
    /// Sends one message to another server and returns its answer, within the deadline.
    fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Opens a stream of frames to another server, in both directions. Frames keep their order. The returned future
    /// completes when the stream is open, and must not wait for the first answer. The stream of answers ends after an
    /// error.
    fn stream(
        &self,
        to: PeerAddress,
        method: Method,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>>;

    /// Whether the server's address certainly refuses connections. `false` when the transport cannot tell.
    fn refuses_connections(&self, server: PeerAddress) -> BoxFuture<'static, bool>;

    /// Whether this server is kept out of elections and replication, because its data directory may be an older copy.
    fn is_fenced(&self) -> bool {
        false
    }
}

/// Answers the requests of other servers.
pub trait Inbound: Send + Sync + 'static {
    /// Answers one message of another server.
    fn call(&self, from: Caller, method: Method, body: Bytes) -> BoxFuture<'static, Result<Bytes, CallRefused>>;

    /// Answers a stream of frames from another server. Dropping the returned stream ends the work on it.
    fn stream(
        &self,
        from: Caller,
        method: Method,
        frames: FrameStream,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Bytes>, CallRefused>>;
}

/// A transport for a server without peers. Every request through it fails.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTransport;

impl NoTransport {
    fn unreachable(to: &PeerAddress) -> TransportError {
        TransportError::Unreachable(format!("server {} cannot be reached: there is no network", to.id))
    }
}

impl Transport for NoTransport {
    fn refuses_connections(&self, _server: PeerAddress) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }

    fn call(
        &self,
        to: PeerAddress,
        _method: Method,
        _body: Bytes,
        _deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        Box::pin(async move { Err(Self::unreachable(&to)) })
    }

    fn stream(
        &self,
        to: PeerAddress,
        _method: Method,
        _frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>> {
        Box::pin(async move { Err(Self::unreachable(&to)) })
    }
}
