//! A network in one process whose links can be silenced, closed and slowed down, separately for each
//! direction.
//!
//! ```text
//! Raft ─> transport(1) ─> link 1 to 2 ─> attached inbound of 2 ─> link 2 to 1 ─> Raft
//! ```

use std::collections::HashMap;
use std::future::ready;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::transport::{Caller, FrameStream, Inbound, Method, PeerAddress, Transport, TransportError};

/// The maximum number of frames in transit on one stream.
const UNDER_WAY: usize = 4096;

/// The state of the network link from one server to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// All messages on the link arrive, after this delay.
    Open(Duration),
    /// No message on the link arrives, and the sender gets no error. Frames of a stream arrive when the link opens, as
    /// with TCP; calls are lost.
    Silent,
    /// No message on the link arrives, and the sender gets an error at once. Streams break.
    Closed,
}

/// A network in memory: the servers and the links between them. At first all links are open.
pub struct MemoryNet {
    links: watch::Sender<HashMap<(u64, u64), LinkState>>,
    servers: Mutex<HashMap<u64, Attached>>,
    /// For each link, a channel with one receiver for each of its open streams.
    streams: Mutex<HashMap<(u64, u64), watch::Sender<()>>>,
}

#[derive(Clone)]
struct Attached {
    inbound: Arc<dyn Inbound>,
    gone: CancellationToken,
}

/// The transport of one server on the network in memory.
struct MemoryTransport {
    net: Weak<MemoryNet>,
    from: u64,
}

impl MemoryNet {
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::new(Self { links: watch::Sender::default(), servers: Mutex::default(), streams: Mutex::default() })
    }

    /// The transport with which a server reaches the others.
    #[must_use]
    pub fn transport(self: &Arc<Self>, from: u64) -> Arc<dyn Transport> {
        Arc::new(MemoryTransport { net: Arc::downgrade(self), from })
    }

    /// Makes a server reachable. Its earlier connections break.
    pub fn attach(&self, id: u64, inbound: Arc<dyn Inbound>) {
        self.detach(id);
        self.servers.lock().insert(id, Attached { inbound, gone: CancellationToken::new() });
    }

    /// Makes a server unreachable and ends its streams, as if its process had ended.
    pub fn detach(&self, id: u64) {
        if let Some(attached) = self.servers.lock().remove(&id) {
            attached.gone.cancel();
        }
    }

    /// Changes the state of one direction of a link between two servers.
    pub fn set(&self, from: u64, to: u64, link: LinkState) {
        self.links.send_modify(|links| {
            links.insert((from, to), link);
        });
    }

    /// Changes both directions of all links between two groups of servers.
    pub fn set_between(&self, one: &[u64], other: &[u64], link: LinkState) {
        for &a in one {
            for &b in other {
                self.set(a, b, link);
                self.set(b, a, link);
            }
        }
    }

    /// Silences all links between two groups of servers.
    pub fn cut(&self, one: &[u64], other: &[u64]) {
        self.set_between(one, other, LinkState::Silent);
    }

    /// Opens all links.
    pub fn heal(&self) {
        self.links.send_modify(HashMap::clear);
    }

    /// Waits until the server `to` has dropped all streams that `from` has opened.
    pub async fn streams_ended(&self, from: u64, to: u64) {
        self.open_streams(from, to).closed().await;
    }

    fn open_streams(&self, from: u64, to: u64) -> watch::Sender<()> {
        self.streams.lock().entry((from, to)).or_default().clone()
    }

    fn link(&self, from: u64, to: u64) -> LinkState {
        self.links.borrow().get(&(from, to)).copied().unwrap_or(LinkState::Open(Duration::ZERO))
    }

    fn find(&self, id: u64) -> Result<Attached, TransportError> {
        let found = self.servers.lock().get(&id).cloned();
        found.ok_or_else(|| TransportError::Unreachable(format!("server {id} is not running")))
    }

    /// Delivers one message. A closed link is an error; on a silent link the message waits until the link
    /// opens.
    async fn deliver(&self, from: u64, to: u64, sent: Instant) -> Result<(), TransportError> {
        let mut links = self.links.subscribe();
        loop {
            match self.link(from, to) {
                LinkState::Open(delay) => {
                    if !delay.is_zero() {
                        sleep_until(sent + delay).await;
                    }
                    return Ok(());
                }
                LinkState::Closed => return Err(TransportError::Unknown("the connection is broken".to_owned())),
                LinkState::Silent if links.changed().await.is_err() => std::future::pending().await,
                LinkState::Silent => {}
            }
        }
    }

    /// Delivers the message of a call, which is lost on a silent link.
    async fn deliver_call(&self, from: u64, to: u64) -> Result<(), TransportError> {
        match self.link(from, to) {
            LinkState::Silent => std::future::pending().await,
            LinkState::Open(_) | LinkState::Closed => self.deliver(from, to, Instant::now()).await,
        }
    }

    /// Delivers the frames of a stream in order until the link breaks.
    fn deliver_frames<T: Send + 'static>(
        self: Arc<Self>,
        from: u64,
        to: u64,
        frames: BoxStream<'static, T>,
    ) -> BoxStream<'static, Result<T, TransportError>> {
        let crossing = frames.map(move |frame| {
            let net = Arc::clone(&self);
            let sent = Instant::now();
            async move { net.deliver(from, to, sent).await.map(|()| frame) }
        });
        let broken = |broken: &mut bool, frame: Result<T, TransportError>| {
            let item = (!*broken).then_some(frame);
            *broken = item.as_ref().is_none_or(Result::is_err);
            ready(item)
        };
        crossing.buffered(UNDER_WAY).scan(false, broken).boxed()
    }
}

impl MemoryTransport {
    fn caller(&self) -> Caller {
        Caller { id: self.from, cluster: "memory".to_owned(), address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)) }
    }

    fn net(&self) -> Result<Arc<MemoryNet>, TransportError> {
        self.net.upgrade().ok_or_else(|| TransportError::Unreachable("the test network has been dropped".to_owned()))
    }
}

impl Transport for MemoryTransport {
    fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let net = self.net();
        let caller = self.caller();
        let exchange = async move {
            let net = net?;
            let from = caller.id;
            let to = to.id;
            reach(net.deliver_call(from, to).await)?;
            let server = net.find(to)?;
            // The server continues the request when the caller gives up.
            let served = tokio::spawn(server.inbound.call(caller, method, body));
            let answer = tokio::select! {
                answer = served => answer.map_err(|error| TransportError::Unknown(error.to_string()))?,
                () = server.gone.cancelled() => return Err(TransportError::Unknown("the server has ended".to_owned())),
            };
            net.deliver_call(to, from).await?;
            answer.map_err(|refusal| TransportError::Refused(refusal.0))
        };
        async move {
            let answer = timeout(deadline, exchange).await;
            answer.unwrap_or_else(|_| Err(TransportError::Unknown("no answer in time".to_owned())))
        }
        .boxed()
    }

    fn stream(
        &self,
        to: PeerAddress,
        method: Method,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>> {
        let net = self.net();
        let caller = self.caller();
        async move {
            let net = net?;
            let from = caller.id;
            let to = to.id;
            reach(net.deliver(from, to, Instant::now()).await)?;
            reach(net.deliver(to, from, Instant::now()).await)?;
            let server = net.find(to)?;
            let gone = server.gone.clone().cancelled_owned();
            let caller_gone = net.find(from)?.gone.cancelled_owned();
            let frames = Arc::clone(&net).deliver_frames(from, to, frames).take_until(gone).take_until(caller_gone);
            let frames = frames.scan(net.open_streams(from, to).subscribe(), |_open, frame| ready(Some(frame)));

            let served = server.inbound.stream(caller, method, frames.boxed()).await;
            let served = served.map_err(|refusal| TransportError::Refused(refusal.0))?;
            let gone = server.gone.cancelled_owned();
            Ok(net.deliver_frames(to, from, served).take_until(gone).boxed())
        }
        .boxed()
    }

    fn refuses_connections(&self, server: PeerAddress) -> BoxFuture<'static, bool> {
        let net = self.net();
        let from = self.from;
        async move {
            let Ok(net) = net else { return false };
            matches!(net.link(from, server.id), LinkState::Open(_)) && net.find(server.id).is_err()
        }
        .boxed()
    }
}

/// An error before the request has arrived proves that the server did not get it.
fn reach(crossed: Result<(), TransportError>) -> Result<(), TransportError> {
    crossed.map_err(|error| TransportError::Unreachable(error.to_string()))
}
