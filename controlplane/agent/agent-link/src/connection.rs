//! An agent's connection to the servers of its cluster or of another datacenter: to one server at a time, and to another
//! one when the connection is lost.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http2::SendRequest;
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use rustls::pki_types::CertificateDer;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};
use weft_access::{Known, ResolveError, TokenSource};
use weft_calls::{Call, Message};
use weft_model::catalog::Node;
use weft_model::secret::Secret;
use weft_raft::TransportError;
use weft_raft::peer::{self, Tls};

use crate::message::{CLONE_STATUS, RESOLVE_TOKEN, TOKEN};
use crate::relayed::{CONNECTION_WINDOW, RelayedBodies, WINDOW};

/// The interval and the timeout of HTTP/2 keep-alive pings to the connected server.
const KEEPALIVE: (Duration, Duration) = (Duration::from_millis(1000), Duration::from_millis(1500));

/// The time limit for a server's answer to the first message on a connection.
pub const GREETING_MAX: Duration = Duration::from_secs(3);

/// How long a request waits for a connection to another cluster.
const REACH_MAX: Duration = Duration::from_secs(3);

/// The time limit for resolving an ACL token on a server. Requests with the token wait for this.
const RESOLVE_MAX: Duration = Duration::from_secs(3);

/// The least time between two warnings that no server can be used: if the reason is the same, and if it has changed.
const REMINDER: Duration = Duration::from_secs(60);
const NEWS: Duration = Duration::from_secs(10);

/// The size limit of a server's answer, in bytes. It allows for a node with thousands of services.
const ANSWER_MAX: usize = 64 << 20;

/// How an agent introduces itself to servers.
pub trait Greeting: Send + Sync {
    /// After no server could be used, attempts to connect within this time get the same error.
    fn pause(&self) -> Duration;

    /// Sends the first message on a connection. Returns the addresses of all servers.
    fn greet<'a>(&'a self, connection: &'a Connection) -> BoxFuture<'a, Result<BTreeSet<String>, RequestError>>;
}

/// An agent's connection to the servers. Clones share it.
#[derive(Clone)]
pub struct Servers(Arc<Inner>);

struct Inner {
    tls: Tls,
    greeting: Arc<dyn Greeting>,
    node: Arc<Node>,
    seeds: Mutex<BTreeSet<String>>,
    /// The addresses of all servers, from the latest answer of a server.
    known: Mutex<BTreeSet<String>>,
    /// Addresses that lead to any server, even after all servers have moved.
    join_addresses: Mutex<BTreeSet<String>>,
    current: Mutex<Option<Arc<Connection>>>,
    /// The server of the last abandoned connection. It is tried after all others.
    last_server: Mutex<Option<String>>,
    attempt: Mutex<Attempt>,
    /// Why the last attempt to connect has failed; `None` if it has succeeded.
    failure: Mutex<Option<RequestError>>,
    /// The servers, as warnings about failures to connect name them; `None` if the caller reports failures itself.
    sought: Option<String>,
    state: watch::Sender<ConnectionState>,
    /// The last failure to connect to a server that was logged, and when.
    last_logged: Mutex<Option<(Instant, RequestError)>>,
    relayed: RelayedBodies,
}

/// The latest attempt to connect to a server.
#[derive(Default)]
enum Attempt {
    #[default]
    None,
    /// Each caller that waits for the attempt also drives it. With a lock in its place, a caller whose future is kept
    /// but not polled, as in a loop around `select!`, would block all others.
    Running(WeakShared<BoxFuture<'static, Result<Arc<Connection>, RequestError>>>),
    Failed(Instant, RequestError),
}

/// An open connection.
pub struct Connection {
    pub address: String,
    /// The IP address at which the server was reached.
    pub ip: Option<std::net::IpAddr>,
    pub since: Instant,
    /// The same moment by the system clock, by which certificates expire.
    opened_at: SystemTime,
    /// The server's certificate.
    pub certificate: Option<CertificateDer<'static>>,
    sender: SendRequest<Body>,
    /// Stops the task that drives the connection to the server. Otherwise the task ends when the last sender of
    /// requests is dropped.
    driver: AbortHandle,
}

/// The state of the connection to the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ConnectionState {
    #[default]
    Looking,
    /// The agent is connected to the server at this address.
    Connected(String),
    /// The servers refuse this agent. `lasting`: retrying does not help.
    Refused { why: String, lasting: bool },
    /// The servers refuse this agent because another process has its identity.
    Clone { why: String },
}

/// Why a client agent's message to a server got no successful answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No server could be reached.
    #[error("no server can be reached: {0}")]
    Unreachable(String),
    /// The server answered with an error.
    #[error("{1}")]
    Refused(StatusCode, String),
    /// The server may or may not have processed the message.
    #[error("the connection to the server was lost: {0}")]
    ConnectionLost(String),
}

/// Puts the join addresses after each other address, and also first unless one has led to the abandoned server. When all
/// servers have moved, each previous address costs a timeout, and the new leader would declare the agent failed meanwhile.
fn with_join_addresses(
    others: Vec<String>,
    join_addresses: &BTreeSet<String>,
    abandoned: Option<&String>,
) -> Vec<String> {
    let mut all: Vec<_> = join_addresses.iter().filter(|address| Some(*address) != abandoned).cloned().collect();
    for address in others {
        all.push(address);
        all.extend(join_addresses.iter().cloned());
    }
    all.dedup();
    all
}

impl Servers {
    pub fn new(
        tls: Tls,
        greeting: Arc<dyn Greeting>,
        node: Arc<Node>,
        seeds: BTreeSet<String>,
        sought: Option<String>,
    ) -> Self {
        Self(Arc::new(Inner {
            tls,
            greeting,
            node,
            seeds: Mutex::new(seeds),
            known: Mutex::default(),
            join_addresses: Mutex::default(),
            current: Mutex::default(),
            last_server: Mutex::default(),
            attempt: Mutex::default(),
            failure: Mutex::default(),
            sought,
            state: watch::Sender::default(),
            last_logged: Mutex::default(),
            relayed: RelayedBodies::default(),
        }))
    }

    pub fn is_connected(&self) -> bool {
        self.open().is_some()
    }

    /// Why the last attempt to connect has failed; `None` if it has succeeded.
    pub fn failure(&self) -> Option<RequestError> {
        self.0.failure.lock().clone()
    }

    /// As [`Servers::connection`], but waits only briefly, and not at all after a failure: another task must keep
    /// connecting.
    pub async fn connection_if_reachable(&self) -> Result<Arc<Connection>, RequestError> {
        if let Some(failure) = self.failure()
            && !self.is_connected()
        {
            return Err(failure);
        }
        timeout(REACH_MAX, self.connection()).await.unwrap_or_else(|_| {
            let failure = RequestError::Unreachable(format!("no connection within {REACH_MAX:?}"));
            Err(self.0.failure.lock().get_or_insert(failure).clone())
        })
    }

    pub(crate) fn relayed(&self) -> &RelayedBodies {
        &self.0.relayed
    }

    pub fn node(&self) -> &Node {
        &self.0.node
    }

    pub fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.0.state.subscribe()
    }

    /// The addresses of all servers, from the latest answer of a server.
    pub fn known(&self) -> BTreeSet<String> {
        self.0.known.lock().clone()
    }

    pub fn update_known(&self, servers: &BTreeSet<String>) {
        if !servers.is_empty() {
            self.0.known.lock().clone_from(servers);
        }
    }

    pub fn set_join_addresses(&self, addresses: &BTreeSet<String>) {
        self.0.join_addresses.lock().clone_from(addresses);
    }

    /// Returns the open connection to a server, or opens a new one.
    pub async fn connection(&self) -> Result<Arc<Connection>, RequestError> {
        if let Some(open) = self.open() {
            return Ok(open);
        }
        let running = {
            let mut attempt = self.0.attempt.lock();
            if let Some(open) = self.open() {
                return Ok(open);
            }
            let running = match &*attempt {
                Attempt::Failed(at, error) if at.elapsed() < self.0.greeting.pause() => return Err(error.clone()),
                Attempt::Running(running) => running.upgrade(),
                Attempt::None | Attempt::Failed(..) => None,
            };
            let running = running.unwrap_or_else(|| self.clone().connect_to_any().boxed().shared());
            *attempt = running.downgrade().map_or(Attempt::None, Attempt::Running);
            running
        };
        running.await
    }

    async fn connect_to_any(self) -> Result<Arc<Connection>, RequestError> {
        let mut error = RequestError::Unreachable("no address is known, set --retry-join".to_owned());
        let mut reasons = BTreeSet::new();
        for address in self.candidates() {
            match self.connect(&address).await {
                Ok(connection) => {
                    let connection = Arc::new(connection);
                    *self.0.current.lock() = Some(Arc::clone(&connection));
                    *self.0.attempt.lock() = Attempt::None;
                    *self.0.failure.lock() = None;
                    tracing::info!(server = address, "connected to a server");
                    self.0.state.send_replace(ConnectionState::Connected(address));
                    return Ok(connection);
                }
                // A server without a leader would admit the clone.
                Err(why @ RequestError::Refused(CLONE_STATUS, _)) => {
                    error = why;
                    break;
                }
                Err(why) => {
                    tracing::debug!(server = address, %why, "cannot connect to a server");
                    if let RequestError::Unreachable(reason) = &why {
                        reasons.insert(reason.clone());
                    }
                    error = more_informative(error, why);
                }
            }
        }

        // A dead server must not hide why a live one has refused this agent's certificate.
        if matches!(error, RequestError::Unreachable(_)) && reasons.len() > 1 {
            error = RequestError::Unreachable(Vec::from_iter(reasons).join("; "));
        }
        self.report_failure(&error);
        *self.0.failure.lock() = Some(error.clone());
        *self.0.attempt.lock() = Attempt::Failed(Instant::now(), error.clone());
        Err(error)
    }

    /// Adds the address to the list of known servers if that server accepts this client agent.
    pub async fn join(&self, address: &str) -> Result<(), RequestError> {
        self.connect(address).await?;
        self.0.seeds.lock().insert(address.to_owned());
        Ok(())
    }

    fn open(&self) -> Option<Arc<Connection>> {
        let current = self.0.current.lock();
        current.as_ref().filter(|connection| !connection.sender.is_closed()).map(Arc::clone)
    }

    /// Sends no new requests over this connection to a server. Requests that have already been sent may finish.
    pub fn retire(&self, connection: &Arc<Connection>) {
        let mut current = self.0.current.lock();
        if current.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            *current = None;
            *self.0.last_server.lock() = Some(connection.address.clone());
        }
    }

    /// Retires the open connection if it has reached this age.
    pub fn retire_at_age(&self, age_max: Duration) {
        if let Some(connection) = self.open()
            && connection.opened_at.elapsed().is_ok_and(|age| age >= age_max)
        {
            self.retire(&connection);
        }
    }

    /// Closes a connection whose server is unusable, so that the streams on it are opened again over another
    /// connection.
    pub fn close(&self, connection: &Arc<Connection>) {
        self.retire(connection);
        connection.driver.abort();
    }

    /// The server addresses that a client agent tries, in random order: first those that servers have reported, then
    /// the configured ones.
    fn candidates(&self) -> Vec<String> {
        let mut known: Vec<_> = self.known().into_iter().collect();
        known.shuffle(&mut rand::rng());
        let mut seeds: Vec<_> = self.0.seeds.lock().iter().filter(|seed| !known.contains(seed)).cloned().collect();
        seeds.shuffle(&mut rand::rng());
        known.extend(seeds);
        let last_server = self.0.last_server.lock().clone();
        known.sort_by_key(|address| Some(address) == last_server.as_ref());

        let join_addresses = self.0.join_addresses.lock();
        with_join_addresses(known, &join_addresses, last_server.as_ref())
    }

    /// Publishes and logs that a client agent could use no server. Repeated warnings are rate-limited.
    fn report_failure(&self, error: &RequestError) {
        let state = match error {
            RequestError::Refused(StatusCode::CONFLICT, why) => {
                ConnectionState::Refused { why: why.clone(), lasting: false }
            }
            RequestError::Refused(StatusCode::BAD_REQUEST, why) => {
                ConnectionState::Refused { why: why.clone(), lasting: true }
            }
            RequestError::Refused(CLONE_STATUS, why) => ConnectionState::Clone { why: why.clone() },
            RequestError::Refused(_, _) | RequestError::Unreachable(_) | RequestError::ConnectionLost(_) => {
                ConnectionState::Looking
            }
        };
        let previous_state = self.0.state.send_replace(state.clone());

        let mut last_logged = self.0.last_logged.lock();
        let is_due = last_logged.as_ref().is_none_or(|(at, last)| {
            let pause = if last == error { REMINDER } else { NEWS };
            at.elapsed() >= pause
        });
        if let Some(sought) = &self.0.sought
            && (previous_state != state || is_due)
        {
            *last_logged = Some((Instant::now(), error.clone()));
            tracing::warn!("not connected to {sought}: {error}");
        }
    }

    /// Opens an HTTP/2 connection to a server, and learns the addresses of the others from its greeting.
    async fn connect(&self, address: &str) -> Result<Connection, RequestError> {
        let stream = peer::connect_stream(address, &self.0.tls).await.map_err(|error| match error {
            TransportError::Unreachable(why) | TransportError::Unknown(why) | TransportError::Refused(why) => {
                RequestError::Unreachable(why)
            }
        })?;

        let (socket, session) = stream.get_ref();
        let ip = socket.peer_addr().ok().map(|reached| reached.ip());
        let leaf = session.peer_certificates().and_then(|chain| chain.first());
        let certificate = leaf.map(|leaf| leaf.clone().into_owned());

        let (ping_interval, ping_timeout) = KEEPALIVE;
        let mut builder = weft_http::http2_client();
        builder
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .keep_alive_interval(ping_interval)
            .keep_alive_timeout(ping_timeout)
            .keep_alive_while_idle(true);
        let handshake = weft_http::connect_http2(builder, Box::new(stream), address).await;
        let (sender, driver) = handshake.map_err(|error| RequestError::Unreachable(format!("{address}: {error}")))?;

        let driver = driver.abort_handle();
        let connection = Connection {
            address: address.to_owned(),
            ip,
            since: Instant::now(),
            opened_at: SystemTime::now(),
            certificate,
            sender,
            driver,
        };
        self.update_known(&self.0.greeting.greet(&connection).await?);
        Ok(connection)
    }

    /// Sends a message to the connected server.
    pub async fn ask<Q: Message, A: Message>(
        &self,
        call: Call<Q, A>,
        question: &Q,
        token: &Secret,
        within: Duration,
    ) -> Result<A, RequestError> {
        let connection = self.connection().await?;
        let answer = connection.ask(call, question, token, within).await;
        if let Err(RequestError::ConnectionLost(_)) = &answer {
            self.retire(&connection);
        }
        answer
    }
}

impl TokenSource for Servers {
    fn resolve(&self, token: Secret) -> BoxFuture<'static, Result<Option<Known>, ResolveError>> {
        let this = self.clone();
        async move { this.ask(RESOLVE_TOKEN, &(), &token, RESOLVE_MAX).await.map_err(ResolveError::from) }.boxed()
    }
}

/// The more informative of two failures to connect: a server's refusal rather than an unreachable server.
fn more_informative(former: RequestError, new: RequestError) -> RequestError {
    match (&former, &new) {
        (RequestError::Refused(..), RequestError::Unreachable(_) | RequestError::ConnectionLost(_)) => former,
        (RequestError::Unreachable(_) | RequestError::ConnectionLost(_), _)
        | (RequestError::Refused(..), RequestError::Refused(..)) => new,
    }
}

/// The text of a response with an error status.
pub async fn refusal(response: http::Response<hyper::body::Incoming>) -> String {
    const BYTES_MAX: usize = 4096;
    let status = response.status();
    let body = Limited::new(response.into_body(), BYTES_MAX).collect().await;
    body.map_or_else(|_| status.to_string(), |body| String::from_utf8_lossy(&body.to_bytes()).into_owned())
}

/// Why a request to a server got no response.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// The request was not sent.
    #[error("the connection is closed")]
    NotSent(Box<Request<Body>>),
    /// The server may have processed the request.
    #[error("{0}")]
    ConnectionLost(String),
}

impl Connection {
    pub async fn send(&self, request: Request<Body>) -> Result<http::Response<hyper::body::Incoming>, SendError> {
        let sent = self.sender.clone().try_send_request(request).await;
        sent.map_err(|mut error| match error.take_message() {
            Some(request) => SendError::NotSent(Box::new(request)),
            None => SendError::ConnectionLost(error.into_error().to_string()),
        })
    }

    /// Sends a message to the server at the other end of this connection, and reads the answer.
    pub async fn ask<Q: Message, A: Message>(
        &self,
        call: Call<Q, A>,
        question: &Q,
        token: &Secret,
        within: Duration,
    ) -> Result<A, RequestError> {
        let question = question.encode().map_err(|why| self.lost(why))?;
        let answer = timeout(within, self.post(call.name, question, token)).await;
        let answer = answer.map_err(|_| self.lost(format!("no answer within {within:?}")))??;
        A::decode(&answer).map_err(|error| self.lost(format!("cannot parse the answer: {error}")))
    }

    async fn post(&self, path: &str, body: Bytes, token: &Secret) -> Result<Bytes, RequestError> {
        let request = Request::post(format!("https://server{path}")).header(TOKEN, token.reveal());
        let request = request.body(Body::from(body)).map_err(|error| self.lost(error))?;
        let (head, body) = self.send(request).await.map_err(|error| self.lost(error))?.into_parts();
        let bytes = Limited::new(body, ANSWER_MAX).collect().await.map_err(|error| self.lost(error))?.to_bytes();
        if head.status != StatusCode::OK {
            return Err(RequestError::Refused(head.status, String::from_utf8_lossy(&bytes).into_owned()));
        }
        Ok(bytes)
    }

    fn lost(&self, why: impl Display) -> RequestError {
        RequestError::ConnectionLost(format!("{}: {why}", self.address))
    }
}

#[cfg(test)]
mod tests {
    use rustls::server::ResolvesServerCertUsingSni;
    use rustls::{ClientConfig, RootCertStore, ServerConfig};
    use tokio::net::TcpListener;

    use super::*;
    use crate::introduction::Introduction;

    fn servers(address: String) -> Servers {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let client = client.unwrap().with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        let no_certificates = Arc::new(ResolvesServerCertUsingSni::new());
        let server = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let server = Arc::new(server.unwrap().with_no_client_auth().with_cert_resolver(no_certificates));
        let tls = Tls {
            client: Arc::new(client),
            agents: Arc::clone(&server),
            datacenters: Arc::clone(&server),
            tokens: Arc::clone(&server),
            server,
            name: "server".try_into().unwrap(),
            owner: |_| None,
        };
        let hello = Introduction::new(Node::default(), "", Secret::default);
        Servers::new(tls, Arc::new(hello), Arc::default(), BTreeSet::from([address]), None)
    }

    #[tokio::test]
    async fn a_caller_that_is_not_polled_blocks_no_other_caller() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = servers(listener.local_addr().unwrap().to_string());
        let mut suspended = servers.connection().boxed();
        assert!((&mut suspended).now_or_never().is_none());
        drop(listener);

        let second =
            timeout(Duration::from_secs(60), servers.connection()).await.expect("the second caller is blocked");
        assert!(matches!(second, Err(RequestError::Unreachable(_))));
        assert_eq!(suspended.await.err(), second.err());
    }
}
