//! The simulated network: every message has its own delay, some are lost or arrive twice, and each direction
//! of a link can be cut separately.
//!
//! Streams behave like TCP: frames arrive in order, a cut link delays them, and a stream that is delayed for
//! too long breaks. Calls are single messages, which can overtake each other, get lost, and arrive twice.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use weft_raft::peer::PeerIdentity;
use weft_raft::{Caller, FrameStream, Inbound, Method, PeerAddress, Transport, TransportError};

/// The maximum number of frames of one simulated stream in transit.
const IN_TRANSIT_MAX: usize = 256;

/// How long frames of a simulated stream may be delayed before the stream breaks.
const STREAM_DELAY_MAX: Duration = Duration::from_secs(4);

/// The delays and losses of messages on the simulated network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NetworkConditions {
    /// The usual maximum delay of a message in milliseconds, at least 1. A few messages take up to six times as long.
    pub(crate) delay_max: u64,
    /// The share of calls that are lost.
    pub(crate) loss: f64,
    /// The share of calls that arrive twice.
    pub(crate) duplication: f64,
}

pub(crate) struct SimNet {
    rng: Mutex<SmallRng>,
    conditions: Mutex<NetworkConditions>,
    /// The cut links of the network, as (from, to). Nothing arrives on them.
    cut: watch::Sender<BTreeSet<(u64, u64)>>,
    servers: Mutex<BTreeMap<u64, Attached>>,
    /// The number of raft snapshots that servers have begun to send.
    snapshots: AtomicU64,
}

#[derive(Clone)]
struct Attached {
    raft_id: u64,
    inbound: Option<Arc<dyn Inbound>>,
    gone: CancellationToken,
}

/// The simulated transport of one run of a server.
struct SimTransport {
    net: Weak<SimNet>,
    /// The number of the machine, which is also the end of its address.
    from: u64,
    identity: Arc<PeerIdentity>,
    gone: CancellationToken,
}

impl SimNet {
    pub(crate) fn new(seed: u64, conditions: NetworkConditions) -> Arc<Self> {
        Arc::new(Self {
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
            conditions: Mutex::new(conditions),
            cut: watch::Sender::default(),
            servers: Mutex::default(),
            snapshots: AtomicU64::new(0),
        })
    }

    /// The transport for the next run of a server. Cancelling `gone` ends all requests from and to that run.
    pub(crate) fn transport(
        self: &Arc<Self>,
        from: u64,
        identity: Arc<PeerIdentity>,
        gone: CancellationToken,
    ) -> Arc<dyn Transport> {
        self.servers.lock().insert(from, Attached { raft_id: identity.id(), inbound: None, gone: gone.clone() });
        Arc::new(SimTransport { net: Arc::downgrade(self), from, identity, gone })
    }

    /// Makes the server reachable on the simulated network.
    pub(crate) fn attach(&self, id: u64, inbound: Arc<dyn Inbound>) {
        if let Some(attached) = self.servers.lock().get_mut(&id) {
            attached.inbound = Some(inbound);
        }
    }

    pub(crate) fn set_conditions(&self, conditions: NetworkConditions) {
        *self.conditions.lock() = conditions;
    }

    /// Cuts exactly these network links, given as (from, to), and opens all others.
    pub(crate) fn set_cut(&self, cut: BTreeSet<(u64, u64)>) {
        self.cut.send_replace(cut);
    }

    pub(crate) fn snapshots(&self) -> u64 {
        self.snapshots.load(Ordering::Relaxed)
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.cut.borrow().contains(&(from, to))
    }

    fn delay(&self) -> Duration {
        let most = self.conditions.lock().delay_max;
        // Most messages are fast, a few are very slow.
        let mut rng = self.rng.lock();
        let most = if rng.random_bool(0.05) { most * 6 } else { most };
        Duration::from_micros(rng.random_range(200..=most.max(1) * 1000))
    }

    fn happens(&self, chance: impl Fn(&NetworkConditions) -> f64) -> bool {
        let chance = chance(&self.conditions.lock());
        self.rng.lock().random_bool(chance)
    }

    /// The server that runs on the machine `id`. As on a real port, it must have the wanted Raft ID, unless that is 0.
    fn find(&self, id: u64, raft_id: u64) -> Result<(Arc<dyn Inbound>, CancellationToken), TransportError> {
        let found = self.servers.lock().get(&id).cloned();
        let reached =
            found.filter(|attached| !attached.gone.is_cancelled() && [0, attached.raft_id].contains(&raft_id));
        let reached = reached.and_then(|attached| Some((attached.inbound?, attached.gone)));
        reached.ok_or_else(|| TransportError::Unreachable(format!("server {id} is down")))
    }

    /// Waits until a message has arrived. If the message is lost, the function never returns.
    async fn deliver(&self, from: u64, to: u64) {
        if self.is_cut(from, to) || self.happens(|conditions| conditions.loss) {
            std::future::pending::<()>().await;
        }
        sleep(self.delay()).await;
        if self.is_cut(from, to) {
            std::future::pending::<()>().await;
        }
    }

    /// Delivers one frame of a stream.
    async fn deliver_frame(&self, from: u64, to: u64, due: Instant) -> Result<(), TransportError> {
        sleep_until(due).await;
        let mut cut = self.cut.subscribe();
        let open = cut.wait_for(|cut| !cut.contains(&(from, to)));
        match timeout(STREAM_DELAY_MAX, open).await {
            Ok(_) => Ok(()),
            Err(_) => Err(TransportError::Unknown("the connection is broken".to_owned())),
        }
    }

    /// Delivers the frames of a stream in order until the stream breaks.
    fn deliver_frames<T: Send + 'static>(
        self: Arc<Self>,
        from: u64,
        to: u64,
        frames: impl Stream<Item = T> + Send + 'static,
    ) -> impl Stream<Item = Result<T, TransportError>> + Send {
        let crossing = frames.map(move |frame| {
            let net = Arc::clone(&self);
            let due = Instant::now() + net.delay();
            async move { net.deliver_frame(from, to, due).await.map(|()| frame) }
        });
        let until_broken = |broken: &mut bool, frame: Result<T, TransportError>| {
            let item = (!*broken).then_some(frame);
            *broken = item.as_ref().is_none_or(Result::is_err);
            std::future::ready(item)
        };
        crossing.buffered(IN_TRANSIT_MAX).scan(false, until_broken)
    }
}

impl SimTransport {
    fn caller(&self) -> Caller {
        let cluster = self.identity.cluster().to_string();
        Caller { id: self.identity.id(), cluster, address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)) }
    }

    /// Ends a request that this server has sent when this server crashes.
    fn bound<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, TransportError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, TransportError>> {
        let gone = self.gone.clone();
        async move {
            let ended = || Err(TransportError::Unknown("this server has crashed".to_owned()));
            gone.run_until_cancelled(work).await.unwrap_or_else(ended)
        }
        .boxed()
    }
}

impl Transport for SimTransport {
    /// A simulated server is silent after a crash, like a host that has lost its power.
    fn refuses_connections(&self, _server: PeerAddress) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }

    fn call(
        &self,
        to: PeerAddress,
        method: Method,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let net = self.net.upgrade();
        let caller = self.caller();
        let from = self.from;
        let exchange = async move {
            let net = net.ok_or_else(gone)?;
            let raft_id = to.id;
            let to = machine_at(&to.address)?;
            net.deliver(from, to).await;
            if net.happens(|conditions| conditions.duplication) {
                let net = Arc::clone(&net);
                let caller = caller.clone();
                let body = body.clone();
                tokio::spawn(async move {
                    sleep(net.delay()).await;
                    if let Ok((inbound, _)) = net.find(to, raft_id) {
                        drop(inbound.call(caller, method, body).await);
                    }
                });
            }
            let (inbound, gone) = net.find(to, raft_id)?;
            // The server continues the request when the caller gives up.
            let served = tokio::spawn(inbound.call(caller, method, body));
            let unknown = |why: &str| TransportError::Unknown(why.to_owned());
            let answer = gone.run_until_cancelled(served).await.ok_or_else(|| unknown("the server has crashed"))?;
            let answer = answer.map_err(|_| unknown("the server has failed"))?;
            net.deliver(to, from).await;
            answer.map_err(|refusal| TransportError::Refused(refusal.0))
        };
        let in_time = async move {
            let late = || Err(TransportError::Unknown("no answer in time".to_owned()));
            timeout(deadline, exchange).await.unwrap_or_else(|_| late())
        };
        self.bound(in_time)
    }

    fn stream(
        &self,
        to: PeerAddress,
        method: Method,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<FrameStream, TransportError>> {
        let net = self.net.upgrade();
        let caller = self.caller();
        let from = self.from;
        let ours = self.gone.clone();
        let opening = async move {
            let net = net.ok_or_else(gone)?;
            let raft_id = to.id;
            let to = machine_at(&to.address)?;
            for (one, other) in [(from, to), (to, from)] {
                let passed = net.deliver_frame(one, other, Instant::now() + net.delay()).await;
                passed.map_err(|_| TransportError::Unreachable("no connection in time".to_owned()))?;
            }
            let (inbound, theirs) = net.find(to, raft_id)?;
            let frames = Arc::clone(&net).deliver_frames(from, to, frames);
            let frames = frames.take_until(theirs.clone().cancelled_owned()).take_until(ours.clone().cancelled_owned());
            if method == Method::Snapshot {
                net.snapshots.fetch_add(1, Ordering::Relaxed);
            }
            let served = inbound.stream(caller, method, frames.boxed()).await;
            let served = served.map_err(|refusal| TransportError::Refused(refusal.0))?;
            let answers = net.deliver_frames(to, from, served);
            Ok(answers.take_until(theirs.cancelled_owned()).take_until(ours.cancelled_owned()).boxed())
        };
        self.bound(opening)
    }
}

fn machine_at(address: &str) -> Result<u64, TransportError> {
    let parsed = address.parse::<SocketAddrV4>().map_err(|error| TransportError::Unreachable(error.to_string()))?;
    Ok(parsed.ip().octets()[3].into())
}

fn gone() -> TransportError {
    TransportError::Unreachable("the simulation is over".to_owned())
}
