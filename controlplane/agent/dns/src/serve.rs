//! The UDP and TCP sockets for DNS requests, with limits that protect the agent from too many requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use weft_metrics::limits::Limit;

use crate::handle::{Handler, Next, Pending};
use crate::response_cache::ResponseCache;
use crate::truncate::Transport;

/// The maximum size of a DNS request in bytes.
const REQUEST_MAX: usize = 4096;

/// The maximum number of DNS requests over UDP that wait for a server, and of those that wait for a recursor. Further
/// ones are dropped.
const UDP_PENDING_MAX: usize = 1024;

/// The size of the UDP receive buffer in bytes, for bursts of some thousand DNS requests. The system may grant less
/// (`net.core.rmem_max`).
const RECEIVE_BUFFER: usize = 4 << 20;

/// The number of attempts to find a port that is free for both TCP and UDP.
const FREE_PORT_TRIES: u32 = 16;

/// The maximum number of tasks that read DNS requests over UDP.
const READERS_MAX: usize = 8;

/// The maximum number of concurrent TCP connections of DNS clients.
const TCP_CONNECTIONS_MAX: usize = 512;

/// Idle TCP connections of DNS clients are closed after this time (RFC 7766, 6.2.3).
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The delay after a failed `accept` of a DNS client's TCP connection, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The UDP and the TCP socket for DNS requests to one address.
pub struct Sockets {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
}

impl Sockets {
    /// Listens on an address for DNS requests over UDP and TCP. With port 0, both sockets get the same free port.
    ///
    /// # Errors
    /// The port is in use, or the process lacks the permission for it.
    pub async fn bind(address: SocketAddr) -> std::io::Result<Self> {
        let mut tries = if address.port() == 0 { FREE_PORT_TRIES } else { 1 };
        loop {
            let tcp = TcpListener::bind(address).await?;
            tries -= 1;
            match UdpSocket::bind(tcp.local_addr()?).await {
                Ok(udp) => {
                    if let Err(error) = SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER) {
                        tracing::debug!(%error, "cannot enlarge the receive buffer for bursts of DNS requests");
                    }
                    return Ok(Self { udp: Arc::new(udp), tcp });
                }
                // Try another port: this one may be in use for UDP, although it is free for TCP.
                Err(_) if tries > 0 => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// # Errors
    /// The operating system does not return the address of the DNS sockets.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

/// Serves DNS requests until `stop` is cancelled.
pub async fn serve(sockets: Sockets, handler: Handler, stop: CancellationToken) {
    let Sockets { udp, tcp } = sockets;
    let mut tasks = JoinSet::new();
    let limits = PendingLimits {
        for_servers: Limit::DnsQueries.semaphore(UDP_PENDING_MAX),
        for_recursors: Limit::DnsQueries.semaphore(UDP_PENDING_MAX),
    };
    for _ in 0..readers() {
        weft_tasks::spawn_in(&mut tasks, serve_udp(Arc::clone(&udp), handler.clone(), limits.clone()));
    }
    weft_tasks::spawn_in(&mut tasks, serve_tcp(tcp, handler));
    // When this function returns, the tasks of the sockets are dropped, which cancels them.
    stop.cancelled().await;
}

/// The number of tasks that read DNS requests over UDP. More tasks than cores would only compete with each other.
fn readers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(READERS_MAX)
}

/// Limits the number of pending requests over UDP. There are two limits, so that a silent recursor cannot block the
/// requests that wait for servers.
#[derive(Clone)]
struct PendingLimits {
    for_servers: Arc<Semaphore>,
    for_recursors: Arc<Semaphore>,
}

impl PendingLimits {
    fn admit(&self, pending: &Pending) -> Option<OwnedSemaphorePermit> {
        let room = if pending.needs_recursor() { &self.for_recursors } else { &self.for_servers };
        Arc::clone(room).try_acquire_owned().ok()
    }

    /// A request may wait for a server first, and then for a recursor.
    async fn finish(
        &self,
        handler: &Handler,
        mut pending: Pending,
        mut permit: OwnedSemaphorePermit,
    ) -> Option<Vec<u8>> {
        loop {
            let next = handler.advance(pending).await;
            drop(permit);
            pending = match next {
                Next::Done(response) => return response,
                Next::Cacheable(response, _) => return Some(response),
                Next::Pending(later) => *later,
            };
            permit = self.admit(&pending)?;
        }
    }
}

/// Answers DNS requests over UDP forever: from this task's cache, from the state, or in a new task if a request has to
/// wait for a server or a recursor.
async fn serve_udp(socket: Arc<UdpSocket>, handler: Handler, limits: PendingLimits) {
    let mut tasks = JoinSet::new();
    let mut cache = ResponseCache::default();
    let mut buffer = [0; REQUEST_MAX];

    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::debug!(%error, "DNS over UDP");
                continue;
            }
        };

        // Free the tasks that have finished.
        while tasks.try_join_next().is_some() {}

        let request = &buffer[..length];
        if let Some(response) = handler.cached(&mut cache, request) {
            send(&socket, response, from).await;
            continue;
        }

        // Most DNS requests are answered without waiting, so a task for each would cost more than the answer.
        match handler.begin(request, Transport::Udp, Some(from.ip())) {
            Next::Done(None) => {}
            Next::Done(Some(response)) => send(&socket, &response, from).await,
            Next::Cacheable(response, basis) => {
                send(&socket, &response, from).await;
                cache.insert(request, response, basis);
            }
            Next::Pending(pending) => {
                // With too many pending requests, this one is dropped, and its client will retry.
                let Some(permit) = limits.admit(&pending) else { continue };
                let socket = Arc::clone(&socket);
                let handler = handler.clone();
                let limits = limits.clone();
                weft_tasks::spawn_in(&mut tasks, async move {
                    if let Some(response) = limits.finish(&handler, *pending, permit).await {
                        send(&socket, &response, from).await;
                    }
                });
            }
        }
    }
}

async fn send(socket: &UdpSocket, response: &[u8], to: SocketAddr) {
    if let Err(error) = socket.send_to(response, to).await {
        tracing::debug!(%to, %error, "a DNS response was not sent");
    }
}

async fn serve_tcp(listener: TcpListener, handler: Handler) {
    let slots = Limit::DnsConnections.semaphore(TCP_CONNECTIONS_MAX);
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        match accept(&listener, &slots).await {
            Ok((stream, permit)) => {
                let handler = handler.clone();
                weft_tasks::spawn_in(&mut tasks, async move {
                    // Errors of TCP connections are ignored, because clients may close a connection at any time.
                    drop(serve_connection(stream, &handler).await);
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "DNS over TCP");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Waits for a connection, and only then for its slot, because each slot in use is reported as a connection.
async fn accept(listener: &TcpListener, slots: &Arc<Semaphore>) -> std::io::Result<(TcpStream, OwnedSemaphorePermit)> {
    let (stream, _) = listener.accept().await?;
    let permit = Arc::clone(slots).acquire_owned().await.map_err(std::io::Error::other)?;
    Ok((stream, permit))
}

async fn serve_connection(mut stream: TcpStream, handler: &Handler) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let from = stream.peer_addr().ok().map(|peer| peer.ip());

    loop {
        let request = timeout(IDLE_MAX, read_request(&mut stream)).await??;
        let Some(response) = handler.respond(&request, Transport::Tcp, from).await else { return Ok(()) };

        let mut framed = u16::try_from(response.len()).map_err(std::io::Error::other)?.to_be_bytes().to_vec();
        framed.extend_from_slice(&response);
        timeout(IDLE_MAX, stream.write_all(&framed)).await??;
    }
}

/// Reads a DNS request over TCP, which begins with its length.
async fn read_request(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > REQUEST_MAX {
        return Err(std::io::ErrorKind::InvalidData.into());
    }

    let mut request = vec![0; length];
    stream.read_exact(&mut request).await?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_a_connection_takes_a_slot() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let slots = Arc::new(Semaphore::new(1));
        let mut accepting = Box::pin(accept(&listener, &slots));
        assert!(accepting.as_mut().now_or_never().is_none());
        assert_eq!(slots.available_permits(), 1);

        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let _accepted = accepting.await.unwrap();
        assert_eq!(slots.available_permits(), 0);
    }
}
