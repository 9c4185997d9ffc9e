//! The worker threads of the proxy: each has its own runtime, listeners and connections.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use rustls::server::Acceptor;
use rustls::{CipherSuite, ProtocolVersion};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tokio_util::task::TaskTracker;

use super::conn::{Stream, prepare};
use super::connect::TUNNELS;
use super::health_checks::HealthChecks;
use super::{Conn, ListenerHandle, Opened, Pools, tcp};
use crate::access_log::Entry;
use crate::clock;
use crate::config::{self, ActiveListener, Config, ConnectionSource, NetAddr, Service};
use crate::http1::{self, Caller};
use crate::http2;
use crate::lifecycle::Listeners;
use crate::stats::DownstreamEvent;
use crate::tls::{HandshakeError, Identity, Peer};

/// How often the connection pools are checked for connections that were idle for too long.
const TIDY_EVERY: Duration = Duration::from_secs(10);
/// The pause after a client's connection could not be accepted, because the process has too many connections.
const PAUSE: Duration = Duration::from_millis(50);

/// How long a client may send nothing before its connection counts as one without TLS.
const INSPECTION_MAX: Duration = Duration::from_millis(200);

/// How long a client may take until its TLS handshake names a server, as in Envoy, and the largest handshake that is read
/// for it.
const FIRST_TLS_MAX: Duration = Duration::from_secs(15);
const CLIENT_HELLO_MAX: usize = 16 << 10;
/// The pause before an incomplete handshake is read again.
const PEEK_AGAIN: Duration = Duration::from_millis(5);

/// How long a client may take to send its first bytes, and then enough of them to recognize the protocol.
const FIRST_MAX: Duration = Duration::from_secs(3600);
const PREFACE_MAX: Duration = Duration::from_secs(10);

/// A message to a worker thread of the proxy.
enum Message {
    Update(Update),
    /// Requests, for a hot restart, copies of the listening sockets, each with the name of its listener.
    Sockets(oneshot::Sender<Vec<(String, OwnedFd)>>),
}

/// A new configuration of the proxy for one worker thread.
struct Update {
    config: Arc<Config>,
    /// The listening sockets of new listeners, by the name of the listener.
    opened: BTreeMap<String, Opened>,
    /// Notified when the worker thread uses the new configuration.
    done: oneshot::Sender<()>,
}

/// How long active requests may still take when the proxy ends.
const GRACE: Duration = Duration::from_secs(5);

/// How long a connection stays open after its filter chain has got another name, as with `weft connect envoy`.
const CUT_GRACE: Duration = Duration::from_secs(1);

/// The worker threads of a proxy.
pub(crate) struct Threads(Vec<Thread>);

struct Thread {
    messages: mpsc::Sender<Message>,
    handle: JoinHandle<()>,
}

/// The state that the connections of a worker thread share.
#[derive(Clone, Default)]
struct Shared {
    pools: Rc<Pools>,
    connections: TaskTracker,
    /// The listeners that get their connections from others.
    chains: Rc<RefCell<HashMap<String, ListenerHandle>>>,
}

struct Listener {
    current: ListenerHandle,
    /// The clients of the listener have been asked to disconnect.
    is_leaving: bool,
    /// The listening socket, and the task that accepts its connections; `None`: the listener accepts no more
    /// connections, or gets them from another listener.
    accepting: Option<(Rc<Socket>, tokio::task::JoinHandle<()>)>,
}

/// A listening socket in use.
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Socket {
    fn new(opened: Opened) -> io::Result<Option<Self>> {
        Ok(match opened {
            Opened::Tcp(socket) => Some(Self::Tcp(TcpListener::from_std(socket)?)),
            Opened::Unix(socket) => Some(Self::Unix(UnixListener::from_std(socket)?)),
            Opened::Nothing => None,
        })
    }

    fn copy(&self) -> io::Result<OwnedFd> {
        match self {
            Self::Tcp(socket) => socket.as_fd(),
            Self::Unix(socket) => socket.as_fd(),
        }
        .try_clone_to_owned()
    }
}

impl Listener {
    /// Closes the listening socket, so that another socket can use the address.
    async fn close(&mut self) {
        if let Some((_, accepting)) = self.accepting.take() {
            accepting.abort();
            let _ = accepting.await;
        }
    }
}

impl Threads {
    /// Starts the threads of the proxy of a service.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub(crate) fn start(count: usize, service: &str) -> io::Result<Self> {
        let start = |number| {
            let (sender, messages) = mpsc::channel(1);
            let (started, start) = std::sync::mpsc::channel();
            let thread = std::thread::Builder::new().name(format!("proxy-{number}"));
            let service = service.to_owned();
            let handle = thread.spawn(move || {
                let mut builder = Builder::new_current_thread();
                // `start` waits until the thread reports whether its runtime could be built.
                match builder.enable_all().on_thread_unpark(clock::woken).build_local(LocalOptions::default()) {
                    Ok(runtime) => {
                        let _ = started.send(Ok(()));
                        runtime.block_on(run(messages, service, number == 0));
                    }
                    Err(error) => drop(started.send(Err(error))),
                }
            })?;
            start.recv().map_err(io::Error::other)??;
            Ok(Thread { messages: sender, handle })
        };
        (0..count).map(start).collect::<io::Result<_>>().map(Self)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Applies a configuration on all worker threads, and waits until they use it. If the future is dropped, either all
    /// of them get the configuration or none.
    pub(crate) async fn update(&self, config: &Arc<Config>, mut opened: BTreeMap<String, Vec<Opened>>) {
        self.send_all(|done| {
            let own = opened.iter_mut().filter_map(|(name, sockets)| Some((name.clone(), sockets.pop()?)));
            Message::Update(Update { config: Arc::clone(config), opened: own.collect(), done })
        })
        .await;
    }

    /// Copies of the listening sockets of all threads, each with the name of its listener.
    pub(crate) async fn sockets(&self) -> Vec<(String, OwnedFd)> {
        self.send_all(Message::Sockets).await.into_iter().flatten().collect()
    }

    /// Sends a message to each worker thread, and collects the responses of those that still run.
    async fn send_all<T>(&self, mut message: impl FnMut(oneshot::Sender<T>) -> Message) -> Vec<T> {
        let mut free = Vec::new();
        for thread in &self.0 {
            free.extend(thread.messages.reserve().await);
        }
        let mut answers = Vec::new();
        for thread in free {
            let (answer, answered) = oneshot::channel();
            thread.send(message(answer));
            answers.push(answered);
        }
        let mut responses = Vec::new();
        for answer in answers {
            // A thread that has ended sends no response.
            responses.extend(answer.await);
        }
        responses
    }
}

impl Threads {
    /// Ends the worker threads: closes their listeners, and waits for active requests. Blocks.
    pub(crate) fn end(self) {
        let handles: Vec<_> = self.0.into_iter().map(|thread| thread.handle).collect();
        for handle in handles {
            // An error means that the thread has panicked, which was reported when it happened.
            let _ = handle.join();
        }
    }
}

/// `is_first`: this thread runs the health checks.
async fn run(mut messages: mpsc::Receiver<Message>, service: String, is_first: bool) {
    let mut health_checks = is_first.then(HealthChecks::default);
    let shared = Shared::default();
    spawn_local(http1::export_spans(service, Rc::clone(&shared.pools)));
    let mut listeners: HashMap<String, Listener> = HashMap::new();
    let mut tidy = tokio::time::interval(TIDY_EVERY);
    loop {
        tokio::select! {
            message = messages.recv() => match message {
                Some(Message::Update(update)) => {
                    if let Some(checks) = &mut health_checks {
                        checks.update(&update.config);
                    }
                    apply(update, &mut listeners, &shared).await;
                }
                // An error means that nothing waits for the copies of the listening sockets any more.
                Some(Message::Sockets(answer)) => drop(answer.send(copies(&listeners))),
                None => break,
            },
            _ = tidy.tick() => shared.pools.tidy(),
        }
    }
    for listener in listeners.values_mut() {
        listener.close().await;
        listener.current.close();
    }
    shared.connections.close();
    // Requests that are still active after `GRACE` are cut off.
    let _ = timeout(GRACE, shared.connections.wait()).await;
}

fn copies(listeners: &HashMap<String, Listener>) -> Vec<(String, OwnedFd)> {
    let open = listeners.iter().filter_map(|(name, listener)| Some((name, &listener.accepting.as_ref()?.0)));
    open.filter_map(|(name, socket)| match socket.copy() {
        Ok(copy) => Some((name.clone(), copy)),
        Err(error) => {
            tracing::warn!(%error, "the socket of a listener cannot be handed over: {name}");
            None
        }
    })
    .collect()
}

async fn apply(update: Update, listeners: &mut HashMap<String, Listener>, shared: &Shared) {
    let Update { config, opened, done } = update;
    // Close listening sockets before clients are asked to disconnect: a client that connects in between would not be
    // asked.
    if config.closed != Listeners::None {
        for (_, listener) in listeners
            .iter_mut()
            .filter(|(name, _)| config.listeners.get(*name).is_some_and(|live| config.closed.include(live)))
        {
            listener.close().await;
        }
    }
    let gone = listeners.extract_if(|name, listener| {
        let live = config.listeners.get(name);
        // A connection gets its maximum age when it begins, so those from before a new limit are replaced now.
        let is_replaced = live.zip(listener.current.get()).is_some_and(|(new, old)| {
            is_shorter(age_max(new), age_max(&old)) || new.chain != old.chain || suites(new) != suites(&old)
        });
        listener.current.set(live.cloned());
        let is_leaving = live.is_some_and(|live| config.leaving.include(live));
        if is_replaced || (is_leaving && !listener.is_leaving) {
            listener.current.drain();
        }
        listener.is_leaving = is_leaving;
        live.is_none()
    });
    for (name, mut listener) in gone.collect::<Vec<_>>() {
        listener.close().await;
        shared.chains.borrow_mut().remove(&name);
    }
    for (name, socket) in opened {
        let Some(live) = config.listeners.get(&name) else { continue };
        let socket = match Socket::new(socket) {
            Ok(socket) => socket.map(Rc::new),
            Err(error) => {
                tracing::error!(%error, "a listener cannot accept connections: {name}");
                continue;
            }
        };
        let current = ListenerHandle::new(Arc::clone(live));
        let is_leaving = config.leaving.include(live);
        let accepting = socket.map(|socket| {
            let accepting = spawn_local(accept(Rc::clone(&socket), current.clone(), shared.clone()));
            (socket, accepting)
        });
        if accepting.is_none() {
            shared.chains.borrow_mut().insert(name.clone(), current.clone());
        }
        listeners.insert(name, Listener { current, is_leaving, accepting });
    }
    // An error means that nothing waits for this thread to use the new configuration any more.
    let _ = done.send(());
}

async fn accept(socket: Rc<Socket>, current: ListenerHandle, shared: Shared) {
    loop {
        let pools = Rc::clone(&shared.pools);
        let accepted = match &*socket {
            Socket::Tcp(socket) => socket.accept().await.map(|(stream, _)| {
                if current.get().is_some_and(|live| matches!(live.source, ConnectionSource::ServerNames(_))) {
                    drop(shared.connections.spawn_local(serve_named(stream, current.clone(), shared.clone())));
                } else if let Some((called, current)) = find_chain(&stream, &current, &shared) {
                    drop(shared.connections.spawn_local(serve_tcp(stream, called, current.begun(), pools)));
                }
            }),
            Socket::Unix(socket) => socket.accept().await.map(|(stream, _)| {
                let conn = Conn::new(Stream::Unix(stream));
                drop(shared.connections.spawn_local(serve(conn, None, current.begun(), pools)));
            }),
        };
        if let Err(error) = accepted {
            pause(&error).await;
        }
    }
}

/// The listener for a new connection, with the address that the client has called if the kernel has redirected the
/// connection. `None`: nobody can serve it.
fn find_chain(
    stream: &TcpStream,
    current: &ListenerHandle,
    shared: &Shared,
) -> Option<(Option<SocketAddr>, ListenerHandle)> {
    let live = current.get()?;
    let ConnectionSource::Redirected { chains, uses_tproxy } = &live.source else {
        return Some((None, current.clone()));
    };
    let called = match uses_tproxy {
        true => stream.local_addr().ok()?,
        false => SockRef::from(stream).original_dst_v4().ok()?.as_socket()?,
    };
    // A client that calls the listener itself would make the proxy call itself for ever.
    if NetAddr::Ip(called) == live.address {
        return None;
    }
    let Some(chain) = chains.chain(called) else { return Some((Some(called), current.clone())) };
    let chain = shared.chains.borrow().get(&config::Listener::of_chain_named(&live.name, chain)).cloned();
    Some((Some(called), chain?))
}

/// Serves a new connection whose filter chain depends on the server name in the client's TLS handshake. Other connections
/// are closed.
async fn serve_named(stream: TcpStream, current: ListenerHandle, shared: Shared) {
    let Ok(Some(name)) = timeout(FIRST_TLS_MAX, server_name(&stream)).await else { return };
    let chain = current.get().and_then(|live| {
        let ConnectionSource::ServerNames(names) = &live.source else { return None };
        let chain = config::Listener::of_chain_named(&live.name, names.chain(&name)?);
        shared.chains.borrow().get(&chain).cloned()
    });
    if let Some(chain) = chain {
        serve_tcp(stream, None, chain.begun(), Rc::clone(&shared.pools)).await;
    }
}

/// The server name in a client's TLS handshake, which stays unread. `None`: the client does not speak TLS, or names no
/// server.
async fn server_name(stream: &TcpStream) -> Option<String> {
    let mut buffer = vec![0; CLIENT_HELLO_MAX];
    let mut seen = 0;
    loop {
        let length = stream.peek(&mut buffer).await.ok()?;
        if length == seen {
            if length == 0 || length == buffer.len() {
                return None;
            }
            // The rest of the handshake is still on its way, and `peek` returns at once.
            sleep(PEEK_AGAIN).await;
            continue;
        }
        seen = length;
        let (mut acceptor, mut rest) = (Acceptor::default(), &buffer[..length]);
        while !rest.is_empty() {
            acceptor.read_tls(&mut rest).ok()?;
        }
        if let Some(accepted) = acceptor.accept().ok()? {
            return accepted.client_hello().server_name().map(str::to_owned);
        }
    }
}

async fn pause(error: &io::Error) {
    tracing::warn!(%error, "a connection cannot be accepted");
    tokio::time::sleep(PAUSE).await;
}

/// Serves a client's new TCP connection. If the listener uses TLS, the client has to authenticate first.
async fn serve_tcp(stream: TcpStream, called: Option<SocketAddr>, current: ListenerHandle, pools: Rc<Pools>) {
    let Some(live) = current.get() else { return };
    // An error means that the connection is closed already.
    let _ = prepare(&stream, None);
    let remote = stream.peer_addr().ok();
    if let Some(plain_text) = live.plain_text.as_ref().filter(|_| live.secured.is_some())
        && !has_tls(&stream).await
    {
        let accepted = ListenerHandle::new(Arc::clone(plain_text));
        drop(live);
        return tokio::select! {
            () = serve(Conn::new(Stream::Tcp(stream)), None, accepted, pools) => {}
            () = until_only_tls(&current) => {}
        };
    }
    let mut suite = None;
    let (conn, peer) = match &live.secured {
        None => (Conn::new(Stream::Tcp(stream)).redirected_from(called), None),
        Some((wanted, identity)) => match identity.accept(stream, wanted, is_http(&live)).await {
            Ok((stream, peer)) => {
                live.stats.happened(DownstreamEvent::TlsHandshake);
                suite = stream.get_ref().1.negotiated_cipher_suite().map(|agreed| agreed.suite());
                let is_newest = stream.get_ref().1.protocol_version() == Some(ProtocolVersion::TLSv1_3);
                live.stats.happened(if is_newest { DownstreamEvent::Tls13 } else { DownstreamEvent::Tls12 });
                (Conn::new(Stream::Tls(Box::new(stream))), Some(peer))
            }
            Err(why) => {
                tracing::debug!(listener = live.name, "the TLS handshake with a client has failed: {why}");
                live.stats.happened(match &why {
                    HandshakeError::NoCertificate => DownstreamEvent::NoCertificate,
                    HandshakeError::Certificate(_) => DownstreamEvent::WrongCertificate,
                    HandshakeError::Identity(_) | HandshakeError::Unwanted(_) => DownstreamEvent::WrongIdentity,
                    HandshakeError::Other(_) => DownstreamEvent::TlsError,
                });
                if live.connection_logs.has_refusals {
                    crate::access_log::agent::refused_handshake(remote, &why);
                }
                if live.connection_logs.is_on() {
                    let (remote, started) = (remote.map(NetAddr::Ip), SystemTime::now());
                    live.connection_logs.write(&Entry {
                        downstream_failure: Some(&why.to_string()),
                        remote: remote.as_ref(),
                        local: Some(&live.address),
                        ..Entry::begun(started)
                    });
                }
                return;
            }
        },
    };
    let Some(((_, identity), peer)) = live.secured.as_ref().zip(peer) else {
        drop(live);
        return serve(conn, None, current, pools).await;
    };
    let (identity, known) = (Arc::clone(identity), Rc::clone(&peer));
    let (lasts, chain) = (identity.lasts(&peer), Arc::clone(&live.chain));
    let lasting = current.lasting(age_max(&live).map_or(lasts, |most| lasts.min(most)));
    drop(live);
    tokio::select! {
        () = serve(conn, Some(peer), lasting, pools) => {}
        () = until_distrusted(&current, identity, &known) => {
            tracing::debug!(caller = known.id, "closing a connection: its root certificate is no longer trusted");
        }
        () = until_cut(&current, &chain, suite) => tracing::debug!(caller = known.id, "closing a connection: it was cut"),
    }
}

/// The time after which a client connection of the listener takes no new requests.
fn age_max(live: &ActiveListener) -> Option<Duration> {
    if let Service::Http(http) = &live.service { http.settings.age_max } else { None }
}

/// The cipher suites that a listener allows; none for a listener without TLS.
fn suites(live: &ActiveListener) -> &[CipherSuite] {
    live.secured.as_ref().map_or(&[], |(transport, _)| &transport.suites)
}

/// Whether a limit is below another one; `None` is no limit.
fn is_shorter(new: Option<Duration>, old: Option<Duration>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// Whether a client begins a TLS handshake. A client that sends nothing for a while has none: with some protocols, the
/// server speaks first.
async fn has_tls(stream: &TcpStream) -> bool {
    const HANDSHAKE: u8 = 22;
    let mut first = [0];
    matches!(timeout(INSPECTION_MAX, stream.peek(&mut first)).await, Ok(Ok(1..))) && first == [HANDSHAKE]
}

/// Waits until the listener accepts no connections without TLS any more.
async fn until_only_tls(current: &ListenerHandle) {
    while current.get().is_some_and(|live| live.plain_text.is_some()) {
        current.changed().await;
    }
}

/// Waits until the filter chain of a connection has another name or no longer allows its cipher suite, and active
/// requests have had time to finish.
async fn until_cut(current: &ListenerHandle, chain: &str, suite: Option<CipherSuite>) {
    let stays =
        |live: Arc<ActiveListener>| *live.chain == *chain && suite.is_none_or(|own| suites(&live).contains(&own));
    while current.get().is_none_or(stays) {
        current.changed().await;
    }
    sleep(CUT_GRACE).await;
}

/// Waits until the certificate of a client chains to none of the trusted roots any more.
async fn until_distrusted(current: &ListenerHandle, mut identity: Arc<Identity>, caller: &Peer) {
    loop {
        // Check before the first wait, too: the trusted roots may have changed during the TLS handshake.
        let Some(live) = current.get() else { return std::future::pending().await };
        if let Some((_, newest)) = &live.secured {
            if !newest.has_roots_of(&identity) && !newest.believes(caller) {
                return;
            }
            identity = Arc::clone(newest);
        }
        drop(live);
        current.changed().await;
    }
}

async fn serve(mut conn: Conn, peer: Option<Rc<Peer>>, current: ListenerHandle, pools: Rc<Pools>) {
    let Some(live) = current.get() else { return };
    let (speaks_http, _open) = (is_http(&live), live.stats.connection());
    drop(live);
    if !speaks_http {
        return match conn.agreed_on(TUNNELS) {
            true => tcp::serve_tunnels(conn, peer, current, pools).await,
            false => {
                let ends = conn.addresses();
                tcp::serve(conn, ends, peer, current, pools).await;
            }
        };
    }
    let caller = Caller::new(&conn, peer);
    match has_preface(&mut conn, &current).await {
        true => http1::serve_streams(conn, caller, current, pools).await,
        false => http1::serve(conn, caller, current, pools).await,
    }
}

/// Whether a client speaks HTTP/2. A client that sends too little to tell is served as an HTTP/1.1 client, and the code
/// for HTTP/1.1 handles the timeout.
async fn has_preface(conn: &mut Conn, current: &ListenerHandle) -> bool {
    loop {
        if let Some(has_preface) = http2::is_preface(&conn.input) {
            return has_preface;
        }
        let limit = if conn.input.is_empty() { FIRST_MAX } else { PREFACE_MAX };
        let read = tokio::select! {
            read = timeout(limit, conn.fill()) => read,
            () = current.until_gone() => return false,
        };
        if !matches!(read, Ok(Ok(1..))) {
            return false;
        }
    }
}

fn is_http(live: &ActiveListener) -> bool {
    matches!(live.service, Service::Http(_))
}
