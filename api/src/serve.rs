//! Serves a router on a listener: one task per connection, limits per connection, and a graceful shutdown.

mod handshake;
mod per_address;

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt as _;
pub use handshake::{Handshake, PlainText};
use http::{Method, Version};
pub use per_address::{ConnectionLimit, ConnectionPermit, PerAddress};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use weft_host::forwarded::Caller;
use weft_http::{Builder, Handler, Router, Server, Stream, accept, accept_unix};
use weft_metrics::limits::Limit;

/// The smallest buffer that hyper accepts for HTTP/1.
const HEAD_LEAST_BYTES: usize = 8192;

/// The connection and request limits of one HTTP or gRPC listener.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The largest number of concurrent connections per client address. Clones of the limits share this value.
    pub connections_per_address: ConnectionLimit,
    /// Whether the connection limit applies to 127.0.0.0/8 and ::1 too. The limit keeps a single client from using up
    /// all file descriptors. Loopback is not a single client: all local proxies and tools connect from it and may need
    /// more than 200 connections, and a local process could harm this one in worse ways.
    pub counts_loopback: bool,
    /// The largest size of an HTTP request head.
    pub head_max_bytes: usize,
    /// The longest time to receive a request head, and the longest idle time of a connection.
    pub header_read_timeout: Duration,
    /// Whether HTTP/1 is accepted besides HTTP/2. A gRPC port must not accept it: an HTTP/1 request would get status
    /// 200.
    pub http1: bool,
    /// The longest time for running requests to finish after shutdown begins.
    pub shutdown_grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_per_address: 200.into(),
            counts_loopback: false,
            head_max_bytes: 64 * 1024,
            header_read_timeout: Duration::from_secs(60),
            http1: true,
            shutdown_grace: Duration::from_secs(5),
        }
    }
}

/// Serves a router on a listener until `shutdown`, with default limits.
pub async fn serve(listener: TcpListener, router: Router, shutdown: impl Future<Output = ()> + Send) {
    serve_with(listener, PlainText, router, shutdown, Limits::default()).await;
}

/// Serves HTTP requests until `shutdown`. Then stops accepting connections, waits for running requests up to the grace
/// period, and closes the remaining connections.
pub async fn serve_with<H: Handshake>(
    listener: TcpListener,
    handshake: H,
    router: Router,
    shutdown: impl Future<Output = ()> + Send,
    limits: Limits,
) {
    let addresses = PerAddress::new(limits.connections_per_address.clone(), limits.counts_loopback);
    let _measured = addresses.measure_as(Limit::HttpConnectionsOfClient);
    let mut connections = Server::new(builder(&limits), limits.shutdown_grace);
    let mut shutdown = pin!(shutdown);
    loop {
        let (stream, from) = tokio::select! {
            accepted = accept(&listener) => accepted,
            () = &mut shutdown => break,
        };
        let Some(permit) = addresses.acquire(from.ip()) else {
            refuse(&stream, H::REFUSAL);
            continue;
        };
        connections.spawn_after(
            shake(handshake.clone(), stream).boxed(),
            handler(&router, &limits, Some((from.ip(), permit))),
        );
    }
    drop(listener);
    connections.close().await;
}

/// As [`serve_with`], on a Unix domain socket. The permissions of the socket file decide who may connect.
pub async fn serve_unix(
    listener: UnixListener,
    router: Router,
    shutdown: impl Future<Output = ()> + Send,
    limits: Limits,
) {
    let mut connections = Server::new(builder(&limits), limits.shutdown_grace);
    let mut shutdown = pin!(shutdown);
    loop {
        tokio::select! {
            stream = accept_unix(&listener) => connections.spawn(Box::new(stream), handler(&router, &limits, None)),
            () = &mut shutdown => break,
        }
    }
    drop(listener);
    connections.close().await;
}

/// The handler of one connection, which holds its permit. `client` is `None` on a Unix socket.
fn handler(router: &Router, limits: &Limits, client: Option<(IpAddr, ConnectionPermit)>) -> Handler {
    let router = router.clone();
    let handler = Handler::new(move |mut request| {
        if let Some((address, _permit)) = &client {
            request.extensions_mut().insert(Caller(address.to_canonical()));
        }
        // hyper leaves the body of a response to `HEAD` out only in HTTP/1.
        let drops_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let answer = router.answer(request.map(Body::new));
        answer.map(move |response| Ok(if drops_body { response.map(|_| Body::empty()) } else { response }))
    });
    handler.with_head_limit(limits.head_max_bytes.max(HEAD_LEAST_BYTES))
}

fn builder(limits: &Limits) -> Builder {
    const STREAMS_MAX: u32 = 200;
    let head_max_bytes = limits.head_max_bytes.max(HEAD_LEAST_BYTES);
    let mut builder = weft_http::builder();
    builder.http1().header_read_timeout(limits.header_read_timeout).max_buf_size(head_max_bytes);
    builder
        .http2()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(u32::try_from(head_max_bytes).unwrap_or(u32::MAX))
        .keep_alive_interval(Some(limits.header_read_timeout));
    if limits.http1 { builder } else { builder.http2_only() }
}

async fn shake<H: Handshake>(handshake: H, stream: TcpStream) -> io::Result<Stream> {
    let stream = handshake.shake(stream).await?;
    Ok(Box::new(stream))
}

/// Sends a refusal to a client with too many connections, as far as the socket buffer accepts it. The caller closes the
/// connection.
fn refuse(stream: &TcpStream, text: &[u8]) {
    let _: Result<usize, io::Error> = stream.try_write(text);
}
