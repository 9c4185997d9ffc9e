//! Serves a router on a listener: one task per connection, limits per connection, and a graceful shutdown.

mod connections;
mod handshake;
mod per_address;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use axum::Router;
use futures::FutureExt as _;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tracing::{debug, warn};

use connections::{Connections, Transport};
pub use handshake::{Handshake, PlainText};
pub use per_address::{ConnectionLimit, ConnectionPermit, PerAddress};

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
    let mut connections = Connections::new(router, &limits);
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
        connections.spawn(shake(handshake.clone(), stream).boxed(), Some((from.ip(), permit)));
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
    let mut connections = Connections::new(router, &limits);
    let mut shutdown = pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = &mut shutdown => break,
        };
        match accepted {
            Ok((stream, _)) => {
                let stream: Box<dyn Transport> = Box::new(stream);
                connections.spawn(std::future::ready(Ok(stream)).boxed(), None);
            }
            Err(error) => pause_after(error).await,
        }
    }
    drop(listener);
    connections.close().await;
}

/// Request extension: the client's IP address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller(pub(crate) IpAddr);

async fn shake<H: Handshake>(handshake: H, stream: TcpStream) -> io::Result<Box<dyn Transport>> {
    let stream = handshake.shake(stream).await?;
    Ok(Box::new(stream))
}

async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => match stream.set_nodelay(true) {
                Ok(()) => return (stream, from),
                Err(error) => debug!(%error, "connection closed by the client before it was served"),
            },
            Err(error) => pause_after(error).await,
        }
    }
}

/// An error of `accept` concerns a single connection or a temporary lack of file descriptors, so the listener continues.
async fn pause_after(error: io::Error) {
    const PAUSE: Duration = Duration::from_millis(50);
    warn!(%error, "cannot accept a connection");
    tokio::time::sleep(PAUSE).await;
}

/// Sends a refusal to a client with too many connections, as far as the socket buffer accepts it. The caller closes the
/// connection.
fn refuse(stream: &TcpStream, text: &[u8]) {
    let _: Result<usize, io::Error> = stream.try_write(text);
}
