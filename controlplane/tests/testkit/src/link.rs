//! A TCP relay that delays the bytes of both directions, like a network between two machines.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Each direction of a connection has at most this many pieces of this size in flight.
const PIECES_MAX: usize = 32;
const PIECE_MAX: usize = 64 << 10;

/// A running relay, which accepts no more connections when it is dropped.
pub struct Link {
    pub port: u16,
    task: JoinHandle<()>,
}

impl Link {
    /// Relays the connections to a new port to the port `to`. A round trip takes twice `delay`.
    pub async fn to(to: u16, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let task = tokio::spawn(async move {
            loop {
                tokio::spawn(relay(listener.accept().await.unwrap().0, to, delay));
            }
        });
        Self { port, task }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn relay(mut client: TcpStream, to: u16, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", to)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    // If one direction fails, the other one still delivers its bytes in flight.
    let (there, back) = tokio::join!(carry(from_client, to_server, delay), carry(from_server, to_client, delay));
    there.and(back)
}

async fn carry(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(PIECES_MAX);
    let read = async move {
        let mut buffer = vec![0; PIECE_MAX];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_ok()
        {}
    };
    let write = async move {
        while let Some((arrival, piece)) = in_flight.recv().await {
            sleep_until(arrival).await;
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    tokio::join!(read, write).1
}
