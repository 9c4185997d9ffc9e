//! The stream of gRPC connections over TLS. Handshakes run concurrently, and only completed ones are
//! returned.

use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinSet, unconstrained};
use tokio_rustls::server::TlsStream;
use weft_api::PerAddress;
use weft_metrics::limits::Limit;
use weft_xds::ads::Backlog;

use super::TlsListener;
use super::handshake_queue::HandshakeQueue;

/// The most connections without a completed handshake. Further ones wait in the system's accept queue.
const WAITING_MAX: usize = 32_768;

/// The most such connections of one client address. Further ones are closed.
const WAITING_OF_ONE: usize = 1024;

/// The pause after a TCP connection could not be accepted.
const ACCEPT_AGAIN: Duration = Duration::from_millis(50);

/// Accepts gRPC connections over TLS until the returned stream is dropped.
pub(crate) fn incoming(
    listener: TcpListener,
    tls: Arc<TlsListener>,
    backlog: Backlog,
) -> impl Stream<Item = TlsStream<TcpStream>> {
    let (sender, mut receiver) = mpsc::channel(128);
    weft_tasks::spawn(accept(listener, tls, backlog, sender));
    futures::stream::poll_fn(move |context| receiver.poll_recv(context))
}

/// Accepts connections, limits their concurrent TLS handshakes, and passes the established ones to `sender`.
async fn accept(
    listener: TcpListener,
    tls: Arc<TlsListener>,
    backlog: Backlog,
    sender: mpsc::Sender<TlsStream<TcpStream>>,
) {
    let queue = Arc::new(HandshakeQueue::new());
    let addresses = PerAddress::new(WAITING_OF_ONE.into(), true);
    let _measured = addresses.measure_as(Limit::TlsHandshakesOfClient);
    let mut handshakes = JoinSet::new();

    loop {
        // The task does not yield while connections arrive, because its next turn may be too late for the accept queue.
        let accepted = tokio::select! {
            () = sender.closed() => return,
            Some(_) = unconstrained(handshakes.join_next()) => continue,
            accepted = unconstrained(listener.accept()), if handshakes.len() < WAITING_MAX => accepted,
        };

        let (stream, from, address_permit) = match accepted {
            Ok((stream, from)) => match addresses.acquire(from.ip()) {
                Some(address_permit) => (stream, from.ip(), address_permit),
                None => {
                    drop(stream);
                    tokio::task::consume_budget().await;
                    continue;
                }
            },
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_AGAIN).await;
                continue;
            }
        };

        let tls = Arc::clone(&tls);
        let queue = Arc::clone(&queue);
        let backlog = backlog.clone();
        let sender = sender.clone();
        weft_tasks::spawn_in(&mut handshakes, async move {
            let admitted = async {
                let slot = queue.acquire(from).await;
                backlog.wait_until_short().await;
                slot
            };
            let slot = tokio::select! {
                biased;
                slot = admitted => slot,
                // This readiness includes the end of the connection, and not the client's first message.
                _ = stream.ready(Interest::PRIORITY) => return,
            };

            let handshake = async {
                stream.set_nodelay(true)?;
                Box::pin(tls.accept(stream)).await
            };
            let handshake = handshake.await;
            drop((slot, address_permit));
            match handshake {
                // Passing the connection on fails if the port is being closed.
                Ok(stream) => drop(sender.send(stream).await),
                Err(error) => tracing::debug!(%error, "TLS handshake of a gRPC client failed"),
            }
        });
    }
}
