//! The sending side of the connections between servers: chooses a connection, sends the request, and reports whether a
//! failed request may have arrived.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant as TokioInstant, timeout, timeout_at};

use super::connection::Connection;
use super::grpc_client::{GrpcClient, RequestError};
use super::headers::RequestHeaders;
use super::{MESSAGE_MAX, PeerIdentity, Tls};
use crate::transport::{FrameStream, Method, PeerAddress, Transport, TransportError};

/// How long an unused connection to another server is kept.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// How long a host may take to accept or refuse a test connection, which shows whether a server still listens.
const PROBE_MAX: Duration = Duration::from_millis(200);

/// How long another server may take to accept a stream.
const STREAM_MAX: Duration = Duration::from_secs(5);

/// Sends requests to other servers over gRPC. Connections are opened when they are first needed.
pub struct GrpcTransport {
    tls: Arc<Tls>,
    identity: Arc<PeerIdentity>,
    connections: Mutex<HashMap<(String, TrafficClass), Arc<Connection>>>,
}

/// The kind of a request to another server. Requests of one kind to the same address share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TrafficClass {
    /// Requests that must not be delayed by raft snapshots.
    Interactive,
    /// Raft snapshots.
    Bulk,
    /// Questions to any member. Many of them can wait for proxies, and must not use up the streams of heartbeats.
    Questions,
}

impl TrafficClass {
    fn of(method: Method) -> Self {
        match method {
            Method::Snapshot => Self::Bulk,
            Method::Ask => Self::Questions,
            Method::Append
            | Method::Vote
            | Method::PreVote
            | Method::TransferLeader
            | Method::Propose
            | Method::ReadIndex
            | Method::Leader
            | Method::Hello => Self::Interactive,
        }
    }
}

impl GrpcTransport {
    #[must_use]
    pub fn new(tls: Tls, identity: Arc<PeerIdentity>) -> Self {
        Self { tls: Arc::new(tls), identity, connections: Mutex::default() }
    }

    fn connection(&self, address: &str, method: Method) -> Arc<Connection> {
        let key = (address.to_owned(), TrafficClass::of(method));
        let mut connections = self.connections.lock();
        if let Some(connection) = connections.get(&key) {
            return Arc::clone(connection);
        }
        // Servers change addresses. Unused connections to old addresses are removed when a new one is added.
        if let Some(since) = Instant::now().checked_sub(IDLE_MAX) {
            connections.retain(|_, connection| !connection.is_unused(since));
        }
        let connection = Connection::new(key.0.clone(), Arc::clone(&self.tls));
        connections.insert(key, Arc::clone(&connection));
        connection
    }
}

impl Transport for GrpcTransport {
    /// Sends one request and waits for its answer. `deadline` covers connecting too. A request that may have arrived is
    /// never sent again.
    fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let connection = self.connection(&to.address, method);
        let identity = Arc::clone(&self.identity);

        Box::pin(async move {
            let until = TokioInstant::now() + deadline;
            check_size(body.len())?;
            let headers = RequestHeaders::new(&identity, to.id, method);

            // A connection that turns out to be closed is replaced once, and the request is sent again.
            for _ in 0..2 {
                let client = open(&connection, &to, until).await?;
                match timeout_at(until, client.call(&headers, body.clone())).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(RequestError::NotSent)) => {}
                    Ok(Err(RequestError::Failed(error))) => return Err(error),
                    Err(_) => return Err(TransportError::Unknown(format!("{}: no answer in time", to.address))),
                }
            }
            Err(RequestError::NotSent.into_error())
        })
    }

    fn stream(
        &self,
        to: PeerAddress,
        method: Method,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>> {
        let connection = self.connection(&to.address, method);
        let identity = Arc::clone(&self.identity);
        Box::pin(async move {
            let until = TokioInstant::now() + STREAM_MAX;
            let headers = RequestHeaders::new(&identity, to.id, method);
            let client = open(&connection, &to, until).await?;
            match timeout_at(until, client.stream(&headers, frames)).await {
                Ok(answers) => answers.map_err(RequestError::into_error),
                Err(_) => Err(TransportError::Unknown(format!("{}: the stream was not accepted in time", to.address))),
            }
        })
    }

    fn refuses_connections(&self, server: PeerAddress) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            let connecting = timeout(PROBE_MAX, TcpStream::connect(server.address)).await;
            matches!(connecting, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
        })
    }
}

async fn open(
    connection: &Arc<Connection>,
    to: &PeerAddress,
    until: TokioInstant,
) -> Result<Arc<GrpcClient>, TransportError> {
    let client = timeout_at(until, connection.open())
        .await
        .map_err(|_| TransportError::Unreachable(format!("{}: no connection in time", to.address)))??;
    client.check_owner(to.id)?;
    Ok(client)
}

/// Refuses a message that the other end would refuse only after receiving it.
fn check_size(size: usize) -> Result<(), TransportError> {
    if size <= MESSAGE_MAX {
        return Ok(());
    }
    Err(TransportError::Refused(format!("a message of {size} bytes is too large: the limit is {MESSAGE_MAX} bytes")))
}
