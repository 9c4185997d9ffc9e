//! Accepts the connections of clients: selects the filter chain, shakes hands, detects the protocol, and closes a
//! connection that a newer configuration no longer allows.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::CipherSuite;
use rustls::server::Acceptor;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use weft_names::on_demand::WAIT_MS;

use super::spread::{Accepted, Assigned, Spread};
use super::{Shared, Socket, age_max, suites};
use crate::access_log::Entry;
use crate::address::NetAddr;
use crate::config::{self, ConnectionSource};
use crate::conn::{Conn, IDLE_MAX, Stream, is_preface};
use crate::demand::InUse;
use crate::listener::{ActiveListener, ListenerHandle};
use crate::request::{self, Caller};
use crate::stats::DownstreamEvent;
use crate::tcp_proxy;
use crate::tls::{HandshakeError, Identity, Peer, TUNNELS};
use crate::upstream::Pools;

/// The pause after a client's connection could not be accepted, because the process has too many connections.
const PAUSE: Duration = Duration::from_millis(50);

/// How long a client may send nothing before its connection counts as one without TLS.
const INSPECTION_MAX: Duration = Duration::from_millis(200);

/// How long a client may take until its TLS handshake names a server, as in Envoy, and the largest handshake that is read
/// for it.
const FIRST_TLS_MAX: Duration = Duration::from_secs(15);

/// How long an application may send nothing before its redirected connection counts as one without a server name.
const SERVER_NAME_MAX: Duration = Duration::from_secs(1);
const CLIENT_HELLO_MAX: usize = 16 << 10;
/// The pause before an incomplete handshake is read again.
const PEEK_AGAIN: Duration = Duration::from_millis(5);

/// How long a client may take after its first byte to send enough for the protocol to be recognized.
const PREFACE_MAX: Duration = Duration::from_secs(10);

/// How long a connection stays open after its filter chain has got another name, as with `weft connect envoy`.
const CUT_GRACE: Duration = Duration::from_secs(1);

/// Accepts the connections of a listener until `closed` is ready.
pub(super) async fn accept(
    socket: Rc<Socket>,
    mut spread: Spread,
    current: ListenerHandle,
    shared: Shared,
    mut closed: oneshot::Receiver<()>,
) {
    loop {
        let own = tokio::select! {
            accepted = socket.accept() => accepted.and_then(|accepted| spread.assign(accepted)),
            Some(handed) = spread.handed() => handed.map(Some),
            _ = &mut closed => break,
        };
        match own {
            Ok(own) => own.into_iter().for_each(|own| start(own, &current, &shared)),
            Err(error) => pause(&error).await,
        }
    }
    // The clients of these connections were accepted already, so no other process can serve them.
    spread.close();
    while let Some(handed) = spread.handed().await {
        handed.into_iter().for_each(|own| start(own, &current, &shared));
    }
}

/// Starts the task of a client's new connection.
fn start((accepted, assigned): (Accepted, Option<Assigned>), current: &ListenerHandle, shared: &Shared) {
    fn spawn(shared: &Shared, assigned: Option<Assigned>, serving: impl Future<Output = ()> + 'static) {
        // The box keeps the large future from being in the task twice.
        let serving = Box::pin(serving);
        shared.connections.spawn_local(async move {
            serving.await;
            drop(assigned);
        });
    }
    let pools = Rc::clone(&shared.pools);
    match accepted {
        Accepted::Tcp(stream, remote) => {
            let Some(live) = current.get() else { return };
            match &live.source {
                ConnectionSource::Sources(sources) if !sources.contain(remote.ip()) => {}
                ConnectionSource::Address | ConnectionSource::Sources(_) | ConnectionSource::Listener => {
                    spawn(shared, assigned, serve_tcp(stream, remote, None, current.begun(), pools));
                }
                ConnectionSource::ServerNames(_) => {
                    spawn(shared, assigned, serve_named(stream, remote, current.clone(), shared.clone()));
                }
                ConnectionSource::Redirected { uses_tproxy, .. } => {
                    let called = match uses_tproxy {
                        true => stream.local_addr().ok(),
                        false => SockRef::from(&stream).original_dst_v4().ok().and_then(|called| called.as_socket()),
                    };
                    // A client that calls the listener itself would make the proxy call itself for ever.
                    let Some(called) = called.filter(|called| NetAddr::Ip(*called) != live.address) else { return };
                    spawn(shared, assigned, serve_redirected(stream, remote, called, current.clone(), shared.clone()));
                }
            }
        }
        Accepted::Unix(stream) => {
            spawn(shared, assigned, serve(Conn::new(Stream::Unix(stream)), None, current.begun(), pools));
        }
    }
}

/// Serves a connection that the kernel has redirected.
async fn serve_redirected(
    stream: TcpStream,
    remote: SocketAddr,
    called: SocketAddr,
    current: ListenerHandle,
    shared: Shared,
) {
    match timeout(Duration::from_millis(WAIT_MS), find_chain(&stream, called, &current, &shared)).await {
        Ok(Some((chain, _in_use))) => {
            serve_tcp(stream, remote, Some(called), chain.begun(), Rc::clone(&shared.pools)).await;
        }
        Ok(None) => {}
        Err(_) => tracing::warn!("closing a connection to {called}: the control plane has not sent its destination"),
    }
}

/// Waits until the proxy has the listener for a redirected connection. `None`: nobody can serve it.
async fn find_chain(
    stream: &TcpStream,
    called: SocketAddr,
    current: &ListenerHandle,
    shared: &Shared,
) -> Option<(ListenerHandle, Option<InUse>)> {
    let (mut in_use, mut name) = (None, None);
    loop {
        let configured = shared.demand.configured.notified();
        let live = current.get()?;
        let ConnectionSource::Redirected { chains, .. } = &live.source else { return None };
        if in_use.is_none() && chains.is_asked_for(called.ip()) {
            in_use = shared.demand.connect(called.ip());
        }
        match chains.serves(called).filter(|_| !shared.demand.is_leaving(called.ip())) {
            Some(false) => return None,
            Some(true) if name.is_none() && chains.needs_server_name(called) => {
                name = Some(timeout(SERVER_NAME_MAX, server_name(stream)).await.ok().flatten().unwrap_or_default());
                continue;
            }
            Some(true) => {
                let Some(chain) = chains.chain(called, name.as_deref().unwrap_or_default()) else {
                    return Some((current.clone(), in_use));
                };
                if let Some(chain) = shared.chains.borrow().get(&config::Listener::of_chain_named(&live.name, chain)) {
                    return Some((chain.clone(), in_use));
                }
            }
            None => {}
        }
        configured.await;
    }
}

/// Serves a new connection whose filter chain depends on the server name in the client's TLS handshake. Other connections
/// are closed.
async fn serve_named(stream: TcpStream, remote: SocketAddr, current: ListenerHandle, shared: Shared) {
    let Ok(Some(name)) = timeout(FIRST_TLS_MAX, server_name(&stream)).await else { return };
    let chain = current.get().and_then(|live| {
        let ConnectionSource::ServerNames(names) = &live.source else { return None };
        let chain = config::Listener::of_chain_named(&live.name, names.chain(&name)?);
        shared.chains.borrow().get(&chain).cloned()
    });
    if let Some(chain) = chain {
        serve_tcp(stream, remote, None, chain.begun(), Rc::clone(&shared.pools)).await;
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
async fn serve_tcp(
    stream: TcpStream,
    remote: SocketAddr,
    called: Option<SocketAddr>,
    current: ListenerHandle,
    pools: Rc<Pools>,
) {
    let Some(live) = current.get() else { return };
    let local = match live.address {
        NetAddr::Ip(own) if called.is_none() && !own.ip().is_unspecified() && own.port() != 0 => Ok(own),
        NetAddr::Ip(_) | NetAddr::Name(..) | NetAddr::Path(..) => stream.local_addr(),
    };
    let Ok(ends) = local.map(|local| (remote, local)) else { return };
    if let Some(plain_text) = live.plain_text.as_ref().filter(|_| live.secured.is_some())
        && !has_tls(&stream).await
    {
        let accepted = ListenerHandle::new(Arc::clone(plain_text));
        drop(live);
        return tokio::select! {
            () = serve(Conn::of_client(Stream::Tcp(stream), ends, None), None, accepted, pools) => {}
            () = until_only_tls(&current) => {}
        };
    }
    let mut suite = None;
    let (conn, peer) = match &live.secured {
        None => (Conn::of_client(Stream::Tcp(stream), ends, called), None),
        Some((wanted, identity)) => match identity.accept(stream, wanted, live.is_http()).await {
            Ok((stream, peer)) => {
                live.stats.happened(DownstreamEvent::TlsHandshake);
                suite = stream.session.suite;
                let is_newest = stream.session.is_tls_13;
                live.stats.happened(if is_newest { DownstreamEvent::Tls13 } else { DownstreamEvent::Tls12 });
                (Conn::of_client(Stream::Tls(Box::new(stream)), ends, None), Some(peer))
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
                    live.connection_logs.write(&Entry {
                        downstream_failure: Some(&why.to_string()),
                        remote: Some(&NetAddr::Ip(remote)),
                        local: Some(&live.address),
                        ..Entry::begun(SystemTime::now())
                    });
                }
                return;
            }
        },
    };
    let Some(((_, identity), peer)) = live.secured.as_ref().zip(peer) else {
        let current = current.speaking(&live);
        drop(live);
        return serve(conn, None, current, pools).await;
    };
    let (identity, known) = (Arc::clone(identity), Rc::clone(&peer));
    let (lasts, chain) = (identity.lasts(&peer), Arc::clone(&live.chain));
    let lasting = current.speaking(&live).lasting(age_max(&live).map_or(lasts, |most| lasts.min(most)));
    drop(live);
    tokio::select! {
        () = serve(conn, Some(peer), lasting, pools) => {}
        () = until_distrusted(&current, identity, &known) => {
            tracing::debug!(caller = known.id, "closing a connection: its root certificate is no longer trusted");
        }
        () = until_cut(&current, &chain, suite) => tracing::debug!(caller = known.id, "closing a connection: it was cut"),
    }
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

async fn serve(conn: Conn, peer: Option<Rc<Peer>>, current: ListenerHandle, pools: Rc<Pools>) {
    tokio::select! {
        biased;
        () = current.until_unfit(peer.as_deref()) => {}
        () = serve_protocol(conn, peer.clone(), current.clone(), pools) => {}
    }
}

async fn serve_protocol(mut conn: Conn, peer: Option<Rc<Peer>>, current: ListenerHandle, pools: Rc<Pools>) {
    let Some(live) = current.get() else { return };
    let (speaks_http, _open) = (live.is_http(), live.stats.connection());
    drop(live);
    if !speaks_http {
        return match conn.agreed_on(TUNNELS) {
            true => tcp_proxy::serve_tunnels(conn, peer, current, pools).await,
            false => tcp_proxy::serve(conn, peer, current, pools).await,
        };
    }
    let caller = Caller::new(&conn, peer);
    match has_preface(&mut conn, &current).await {
        true => request::serve_streams(conn, caller, current, pools).await,
        false => request::serve(conn, caller, current, pools).await,
    }
}

/// Whether a client speaks HTTP/2. A client that sends too little to tell is served as an HTTP/1.1 client, and the code
/// for HTTP/1.1 handles the timeout.
async fn has_preface(conn: &mut Conn, current: &ListenerHandle) -> bool {
    loop {
        if let Some(has_preface) = is_preface(&conn.input) {
            return has_preface;
        }
        let limit = if conn.input.is_empty() { IDLE_MAX } else { PREFACE_MAX };
        let read = tokio::select! {
            read = timeout(limit, conn.fill()) => read,
            () = current.until_gone() => return false,
        };
        if !matches!(read, Ok(Ok(1..))) {
            return false;
        }
    }
}
