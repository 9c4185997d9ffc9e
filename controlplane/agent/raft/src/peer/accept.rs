//! The receiving side of the connections between servers: accepts, limits, authenticates and serves connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rustls::server::Acceptor;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use weft_http::{Handler, Stop};
use weft_metrics::limits::watched;
use weft_proto::peer::peer_server::PeerServer;

use super::connection_limit::ConnectionLimit;
use super::handshake_error::explain;
use super::log_throttle::LogThrottle;
use super::other_agents::{ALPN_CLIENT, ALPN_DATACENTER, ALPN_TOKEN, OtherAgents};
use super::service::{Service, ServiceContext};
use super::{CONNECTION_WINDOW, GREETING, HTTP_FRAME, MESSAGE_MAX, PeerIdentity, Tls, WINDOW};
use crate::transport::Inbound;

/// The timeout for a client's TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);

/// The pause after `accept` has failed, before it is called again.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// How long open calls from other servers may take during shutdown. Streams do not end on their own.
const GRACE: Duration = Duration::from_millis(300);

/// HTTP/2 keepalive on accepted connections: the time without traffic before a ping, and the timeout for its answer.
/// Clients send their pings more often.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(3));

const STREAMS_MAX: u32 = 1024;
const HEADERS_MAX: u32 = 8 << 10;

/// Serves the connections from other servers until `stop` is cancelled, and closes them after a short grace period.
/// Without `others`, client agents and other datacenters are refused.
pub fn serve(
    listener: TcpListener,
    tls: Tls,
    inbound: Arc<dyn Inbound>,
    others: Option<Arc<dyn OtherAgents>>,
    identity: Arc<PeerIdentity>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    // An `async fn` would be compiled in the caller's crate, with the generic code of hyper and tonic.
    Box::pin(accept_all(listener, tls, inbound, others, identity, stop))
}

/// Accepts TCP connections until `stop` is cancelled, serves each in a task of its own, and then waits for these tasks.
/// The ALPN name in the TLS handshake selects the handler: `inbound` serves this cluster's servers, and `others` serves
/// client agents and servers of other clusters. A connection over its limit is closed.
async fn accept_all(
    listener: TcpListener,
    tls: Tls,
    inbound: Arc<dyn Inbound>,
    others: Option<Arc<dyn OtherAgents>>,
    identity: Arc<PeerIdentity>,
    stop: CancellationToken,
) {
    let context = Arc::new(ServiceContext { inbound, identity, log_throttle: LogThrottle::default() });
    let tls = Arc::new(tls);

    // Every connection counts as a server's until its handshake names another protocol. Each other protocol has a limit
    // of its own, because there may be many more client agents than servers.
    let server_limit = watched(ConnectionLimit::for_servers());
    let protocol_limits = [
        (ALPN_CLIENT, watched(ConnectionLimit::for_clients())),
        (ALPN_DATACENTER, watched(ConnectionLimit::for_datacenters())),
        (ALPN_TOKEN, watched(ConnectionLimit::for_datacenters())),
    ];

    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let (socket, remote) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the server port");
                sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };
        let Some(server_permit) = server_limit.try_acquire(remote.ip()) else {
            context.log_throttle.warn(remote.ip(), "too many connections");
            continue;
        };

        let tls = Arc::clone(&tls);
        let context = Arc::clone(&context);
        let stop = stop.clone();
        let protocol_limits = protocol_limits.clone();
        let others = others.clone();
        weft_tasks::spawn_in(&mut connections, async move {
            let server_permit = server_permit;
            let Some(stream) = accept_tls(socket, remote, &tls, &context.log_throttle).await else { return };

            let session = stream.get_ref().1;
            let protocol = session.alpn_protocol().unwrap_or_default();
            let Some((protocol, limit)) = protocol_limits.iter().find(|(name, _)| *name == protocol) else {
                // The other end is a server of this cluster. `owner` is the Raft id in its certificate, if it has one.
                let owner = session.peer_certificates().and_then(|chain| chain.first()).and_then(tls.owner);
                return serve_connection(stream, Service { context, remote, owner }, &stop).await;
            };

            // Move the connection from the servers' limit to that of its protocol.
            let protocol_permit = limit.try_acquire(remote.ip());
            drop(server_permit);
            if let Some(_permit) = protocol_permit
                && let Some(others) = others
            {
                match *protocol {
                    ALPN_CLIENT => others.serve_client(stream, remote, stop).await,
                    ALPN_DATACENTER => others.serve_datacenter(stream, remote, stop).await,
                    // `ALPN_TOKEN`: a server of another cluster presents a secret instead of a certificate.
                    _ => others.serve_token(stream, remote, stop).await,
                }
            } else if *protocol == ALPN_CLIENT {
                context.log_throttle.warn(remote.ip(), "too many client agents");
            } else {
                context.log_throttle.warn(remote.ip(), "too many other servers");
            }
        });
    }

    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Completes the TLS handshake, after which both ends trust each other.
async fn accept_tls(
    socket: TcpStream,
    remote: SocketAddr,
    tls: &Tls,
    log_throttle: &LogThrottle,
) -> Option<TlsStream<TcpStream>> {
    let mut protocol = Vec::new();
    match timeout(HANDSHAKE_MAX, handshake(socket, tls, &mut protocol)).await {
        Ok(Ok(stream)) => return Some(stream),
        // A port probe ends its connection in the same way, so this error is not worth a warning.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            tracing::debug!(%remote, "a connection ended during the handshake");
        }
        Ok(Err(error)) => log_throttle.warn(remote.ip(), explain(&error, &protocol).message()),
        Err(_) => log_throttle.warn(remote.ip(), "the TLS handshake timed out"),
    }
    None
}

/// `protocol` gets the ALPN protocol of the connection, also if the handshake fails.
async fn handshake(socket: TcpStream, tls: &Tls, protocol: &mut Vec<u8>) -> io::Result<TlsStream<TcpStream>> {
    socket.set_nodelay(true)?;
    let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;

    let wants = |protocol| start.client_hello().alpn().is_some_and(|mut wanted| wanted.any(|name| name == protocol));
    let config = if wants(ALPN_CLIENT) {
        &tls.agents
    } else if wants(ALPN_DATACENTER) {
        &tls.datacenters
    } else if wants(ALPN_TOKEN) {
        &tls.tokens
    } else {
        &tls.server
    };
    *protocol = config.alpn_protocols.concat();

    let mut stream = start.into_stream(Arc::clone(config)).await?;
    stream.write_all(GREETING).await?;
    stream.flush().await?;
    Ok(stream)
}

async fn serve_connection(stream: TlsStream<TcpStream>, service: Service, stop: &CancellationToken) {
    let remote = service.remote;
    let service = PeerServer::new(service).max_decoding_message_size(MESSAGE_MAX);
    let mut builder = weft_http::builder().http2_only();
    builder
        .http2()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(HTTP_FRAME)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADERS_MAX)
        .keep_alive_interval(KEEPALIVE.0)
        .keep_alive_timeout(KEEPALIVE.1);
    let handler = Handler::of_service(service, |_| {});
    let stop = Stop::when(stop.cancelled(), GRACE);
    if let Err(error) = weft_http::serve_connection(&builder, Box::new(stream), handler, stop).await {
        tracing::debug!(%remote, %error, "a connection from a server has ended");
    }
}
