//! Accepts connections. An error of `accept` concerns a single connection or a temporary lack of file descriptors, so the
//! listener continues.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tracing::{debug, warn};

use crate::Transport;

/// How long, and for how many bytes, a refused client may go on sending.
const LINGER_MAX: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: u64 = 256 << 10;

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

/// Closes a connection whose handshake has failed. With TLS 1.3, a client sends its request before it learns that its
/// certificate is refused. Closing at once would reset the connection, and the client would lose the alert with the reason.
pub async fn linger(stream: &mut dyn Transport) {
    let discard = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    drop(tokio::time::timeout(LINGER_MAX, discard).await);
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refused_client_can_finish_its_request_within_the_limits() {
        for (bytes, closes, is_taken, took) in [
            (4096, true, true, Duration::ZERO),
            (4096, false, true, LINGER_MAX),
            (1 << 20, false, false, Duration::ZERO),
        ] {
            let (mut client, mut server) = duplex(64);
            let begun = Instant::now();
            let send = async {
                let written = client.write_all(&vec![0; bytes]).await;
                if closes {
                    client.shutdown().await.unwrap();
                }
                written.is_ok()
            };
            let (was_taken, ()) = tokio::join!(send, async move { linger(&mut server).await });
            assert_eq!((was_taken, begun.elapsed()), (is_taken, took), "{bytes} {closes}");
        }
    }
}
