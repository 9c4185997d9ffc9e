//! Accepts connections. An error of `accept` concerns a single connection or a temporary lack of file descriptors, so the
//! listener continues.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tracing::{debug, warn};

/// The next connection, without Nagle's algorithm, which would delay small messages.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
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

pub async fn accept_unix(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => pause_after(error).await,
        }
    }
}

async fn pause_after(error: io::Error) {
    const PAUSE: Duration = Duration::from_millis(50);
    warn!(%error, "cannot accept a connection");
    tokio::time::sleep(PAUSE).await;
}
