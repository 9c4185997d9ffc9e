//! The connection pools of a worker thread: selects the endpoint for each request, and takes a connection to it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::Context;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use weft_resilience::Outcome;

use super::application::Client;
use super::attempt::Attempt;
use super::balance::{Balancer, Weighted};
use super::connect::ConnectError;
use super::endpoint_pool::{EndpointPool, Opened, Usage};
use super::load::Load;
use super::target::Target;
use crate::address::NetAddr;
use crate::clock;
use crate::config::{Cluster, Endpoints, Protocol, Source};
use crate::conn::{Conn, SpareDeadlines};
use crate::ids::IdMap;
use crate::stats::{Active, ClusterStats, UpstreamEvent};
use crate::tls::Identity;

/// How long a request waits for a connection to an endpoint while a circuit breaker allows no new one, and how often it
/// checks whether another thread has closed one.
const WAITING_MAX: Duration = Duration::from_secs(15);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// How many endpoints of a cluster are tried for a request until one accepts a connection.
pub(crate) const TRIES_MAX: usize = 3;

/// What a request demands of its endpoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    /// With the policies `RING_HASH` and `MAGLEV`, requests with the same hash go to the same endpoint; `None`: to a
    /// random one.
    pub(crate) hash: Option<u64>,
    /// Endpoints that get the request only if there is no other one.
    pub(crate) tried: Vec<NetAddr>,
    /// Endpoints that must not get the request.
    pub(crate) avoided: Vec<NetAddr>,
    /// The client, for a cluster that shows its address to its endpoints.
    pub(crate) client: Option<Client>,
}

/// Why a request gets no connection to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PoolError {
    /// No endpoint of the cluster is healthy.
    NoneHealthy,
    /// A circuit breaker allows no more requests.
    Overflow,
    /// None of the endpoints that were tried accepts a connection. This one was the last.
    Failed(NetAddr, ConnectError),
}

/// The kind of connection that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    Any,
    /// Like `Any`, for a request with little time: it waits for no further connection while an open one has room.
    Soonest,
    /// No idle connection, because the endpoint may have closed it already: a new connection, or a new HTTP/2 stream.
    Fresh,
    /// A connection for a WebSocket. Over HTTP/1.1, no other request shares it.
    Upgrade,
    /// A connection of its own, whose bytes are not interpreted.
    Raw,
}

/// A cluster, with the address of a client and the one that it has called.
type ClientKey = (*const Target, IpAddr, IpAddr);

/// The connection pools of one worker thread.
pub(crate) struct Pools {
    /// The number of worker threads.
    pub(crate) threads: usize,
    pub(crate) deadlines: SpareDeadlines,
    /// The connection pools, which are kept when the configuration changes.
    all: RefCell<HashMap<PoolKey, Rc<EndpointPool>>>,
    /// Notified when a request of this thread ends, so that a waiting request can start.
    freed: Rc<Notify>,
    /// The pools of each cluster (`Target`), in the order of its endpoints. The key is the location of the `Target` in
    /// memory, which stays unique while the `Target` exists.
    by_target: RefCell<IdMap<*const Target, Rc<Slots>>>,
    /// The same for each client whose address the connections show, with the address that it has called.
    by_client: RefCell<HashMap<ClientKey, Rc<Slots>>>,
}

/// What the connections of a pool have in common.
#[derive(PartialEq, Eq, Hash)]
struct PoolKey {
    cluster: String,
    address: NetAddr,
    host: Option<Arc<str>>,
    /// HTTP/2 connections from before this setting would go on with names in lower case.
    keeps_header_case: bool,
    tls_generation: Option<u64>,
    source: Source,
    is_detected: bool,
}

/// The load balancer and the endpoint pools of one thread for one cluster.
pub(super) struct Slots {
    /// A weak reference, so that the pools of a thread do not keep a removed cluster in memory.
    target: Weak<Target>,
    pub(super) endpoints: Arc<Endpoints>,
    cluster: Arc<Cluster>,
    pub(super) stats: Arc<ClusterStats>,
    identity: Option<Arc<Identity>>,
    pools: Vec<Rc<EndpointPool>>,
    pub(super) balancer: Balancer,
    pub(super) is_detected: bool,
    /// The same as `Pools::freed`.
    freed: Rc<Notify>,
}

/// Counts an active request to an endpoint until this value is dropped.
pub(crate) struct InFlight {
    pub(crate) attempt: Attempt,
}

impl InFlight {
    fn begin(slots: &Rc<Slots>, chosen: usize) -> Self {
        slots.balancer.begin();
        slots.load(chosen).begin();
        let attempt = Attempt::new(slots, chosen);
        attempt.begin();
        Self { attempt }
    }

    fn slots(&self) -> &Slots {
        &self.attempt.slots
    }

    fn pool(&self) -> &Rc<EndpointPool> {
        &self.slots().pools[self.attempt.chosen]
    }

    fn load(&self) -> &Load {
        self.attempt.load()
    }

    /// Counts a request as pending while its connection is being opened, if the cluster sets a limit for such requests.
    fn pending(&self, target: &Target) -> Result<Option<Active<ClusterStats>>, PoolError> {
        let limits = &target.cluster.limits;
        if !limits.has_pending || target.is_detected || target.speaks() == Protocol::Tcp || self.pool().has_room() {
            return Ok(None);
        }
        if !target.stats.may_wait(limits) {
            target.stats.happened(UpstreamEvent::Overflow);
            return Err(PoolError::Overflow);
        }
        Ok(Some(target.stats.wait()))
    }

    /// Takes a connection to the endpoint. A tunnel is only returned once the endpoint has accepted it: until then, no
    /// byte of the client was sent, so another connection or endpoint can still be tried.
    ///
    /// A tunnel is an HTTP/2 stream that carries a TCP connection. The returned flag is `true` if the connection was
    /// already open.
    async fn take(&self, target: &Arc<Target>, want: Want) -> Result<(Opened, bool), ConnectError> {
        let mut tries = 0;
        loop {
            let (opened, is_used) = self.pool().take(target, self.attempt.chosen, want).await?;
            let tunnel = match opened.conn.stream() {
                Some(stream) if target.speaks() == Protocol::Tcp => stream,
                _ => return Ok((opened, is_used)),
            };

            tries += 1;
            let answered = std::future::poll_fn(|cx| tunnel.poll_answered(cx));
            match timeout(target.cluster.connect_timeout, answered).await {
                Ok(Ok(())) => return Ok((opened, is_used)),
                // The endpoint may have closed a reused connection in the meantime, so try again.
                Ok(Err(_)) if is_used && tries < TRIES_MAX => {}
                Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                    return Err(ConnectError::TunnelRefused);
                }
                Ok(Err(error)) => return Err(ConnectError::Failed(error.to_string())),
                Err(_) => {
                    // If nothing at all has arrived since the stream was opened, drain the connection and make load
                    // balancing avoid the endpoint.
                    self.load().set_silent(tunnel.on_timeout());
                    target.stats.happened(UpstreamEvent::ConnectTimeout);
                    // Only the connection may be dead. Without another endpoint, a new connection is tried.
                    if !is_used || tries > 1 || self.slots().pools.len() > 1 {
                        return Err(ConnectError::TimedOut);
                    }
                }
            }
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.load().end();
        self.slots().freed.notify_waiters();
    }
}

/// A connection or an HTTP/2 stream to an endpoint, taken from a connection pool for one request.
pub(crate) struct PooledConn {
    pub(crate) conn: Box<Conn>,
    /// The connection has carried requests before, so the endpoint may have closed it just now.
    pub(crate) is_used: bool,
    usage: Usage,
    pub(crate) in_flight: InFlight,
    _request: Active<ClusterStats>,
}

impl PooledConn {
    pub(crate) const fn attempt(&self) -> &Attempt {
        &self.in_flight.attempt
    }

    /// Records how long the endpoint took until its response began, for load balancing.
    pub(crate) fn answered_after(&self, time: Duration) {
        if self.in_flight.slots().pools.len() > 1 {
            self.in_flight.load().note(time, clock::since_start());
        }
    }

    /// Records how long a request has waited for its response until the client gave up or a timeout passed.
    pub(crate) fn abandoned_after(&self, time: Duration) {
        // The monitor needs a second attempt to eject and name a silent endpoint, which a high latency would put off.
        let load = self.in_flight.load();
        if self.in_flight.slots().balancer.balance().monitor().is_none() || load.counters.has_answered_within(time) {
            load.note_at_least(time, clock::since_start());
        }
    }

    /// Resets the connection, so that the endpoint sees that data is missing.
    pub(crate) fn reset(self) {
        self.conn.reset();
    }

    /// The address of the endpoint to which the connection leads.
    pub(crate) fn address(&self) -> &NetAddr {
        self.attempt().address()
    }

    /// The host name of the endpoint, if it has one.
    pub(crate) fn host(&self) -> Option<&str> {
        self.in_flight.slots().endpoints.list[self.attempt().chosen].host.as_deref()
    }

    /// Returns the connection to its pool, for the next request.
    pub(crate) fn give_back(self) {
        let Self { conn, usage, in_flight, .. } = self;
        in_flight.pool().give_back(
            Opened { conn, usage },
            &in_flight.slots().cluster.connections,
            in_flight.slots().identity.clone(),
        );
    }
}

impl Pools {
    pub(crate) fn new(threads: usize) -> Rc<Self> {
        Rc::new(Self {
            threads,
            deadlines: SpareDeadlines::default(),
            all: RefCell::default(),
            freed: Rc::default(),
            by_target: RefCell::default(),
            by_client: RefCell::default(),
        })
    }

    /// Takes a connection to an endpoint that is already open, as most requests can; `None`: [`Pools::take`] has to
    /// wait or to open one.
    pub(crate) fn at_once(&self, cx: &mut Context<'_>, target: &Arc<Target>, choice: &Choice) -> Option<PooledConn> {
        let request = target.request();
        if !is_admitted(target) {
            return None;
        }
        let slots = self.slots(target, choice.client, Want::Any);
        let chosen = slots.choose(choice, &[])?;
        let pool = &slots.pools[chosen];
        let Opened { conn, usage } = pool.at_once(cx, target, Want::Any)?;
        Some(PooledConn { conn, is_used: true, usage, in_flight: InFlight::begin(&slots, chosen), _request: request })
    }

    /// Takes a connection to an endpoint of the cluster, and opens one if necessary.
    ///
    /// # Errors
    /// No endpoint is available.
    pub(crate) fn take(
        &self,
        target: &Arc<Target>,
        want: Want,
        choice: &Choice,
    ) -> impl Future<Output = Result<PooledConn, PoolError>> {
        self.take_within(target, want, choice, TRIES_MAX)
    }

    /// Waits until the circuit breakers admit a request, and then tries up to `tries_max` different endpoints until one
    /// accepts a connection. If none does, the error is that of the last one.
    pub(crate) async fn take_within(
        &self,
        target: &Arc<Target>,
        want: Want,
        choice: &Choice,
        tries_max: usize,
    ) -> Result<PooledConn, PoolError> {
        let request = self.admit(target).await?;
        let slots = self.slots(target, choice.client, want);

        let mut tried: Vec<usize> = Vec::new();
        let mut failure = PoolError::NoneHealthy;
        while tried.len() < tries_max {
            let Some(chosen) = slots.choose(choice, &tried) else { break };
            let in_flight = InFlight::begin(&slots, chosen);
            // Fails with `Overflow`, without trying another endpoint, if `max_pending_requests` is exceeded.
            let _pending = in_flight.pending(target)?;
            match in_flight.take(target, want).await {
                Ok((Opened { conn, usage }, is_used)) => {
                    return Ok(PooledConn { conn, is_used, usage, in_flight, _request: request });
                }
                Err(why) => failure = PoolError::Failed(target.endpoints.list[chosen].address.clone(), why),
            }

            // An endpoint that refuses connections is probed often. One that ignores them would delay these requests.
            let has_timed_out = matches!(failure, PoolError::Failed(_, ConnectError::TimedOut));
            in_flight.attempt.end(if has_timed_out { Outcome::Abandoned } else { Outcome::Undelivered });
            tried.push(chosen);
        }

        if failure == PoolError::NoneHealthy {
            target.stats.happened(UpstreamEvent::NoneHealthy);
        }
        Err(failure)
    }

    /// Admits a request or TCP connection under the cluster's circuit breakers, and returns a guard that counts it as
    /// active. Fails with `Overflow` if it is over a limit and may not queue, or has queued for `WAITING_MAX`.
    async fn admit(&self, target: &Target) -> Result<Active<ClusterStats>, PoolError> {
        let stats = &target.stats;
        let limits = &target.cluster.limits;
        let is_tcp = target.speaks() == Protocol::Tcp;
        let mut waiting = None;
        let mut until = None;
        loop {
            let request = target.request();
            if is_admitted(target) {
                return Ok(request);
            }

            // Only an HTTP request that lacks a connection may queue, and only while the queue has room.
            let has_too_many_requests = !is_tcp && stats.active() > limits.requests.into();
            drop(request);
            let may_wait = !is_tcp && !has_too_many_requests && (waiting.is_some() || stats.may_wait(limits));
            if !may_wait || Instant::now() > *until.get_or_insert_with(|| Instant::now() + WAITING_MAX) {
                stats.happened(UpstreamEvent::Overflow);
                return Err(PoolError::Overflow);
            }

            waiting.get_or_insert_with(|| stats.wait());
            // After a notification and after a timeout, the circuit breakers are checked again.
            let _ = timeout(LOOK_AGAIN, self.freed.notified()).await;
        }
    }

    /// This thread's load balancer and endpoint pools for a cluster, which are created on first use.
    fn slots(&self, target: &Arc<Target>, client: Option<Client>, want: Want) -> Rc<Slots> {
        // Connections that show the address of a client cannot be shared with other clients.
        if let Some(Client { ends: (remote, local), bound_source, .. }) = client
            && (target.cluster.shows_clients() || bound_source.is_some())
        {
            let private_pools = || {
                let pools = target.endpoints.list.iter().map(|_| EndpointPool::new(self.threads, client));
                self.with_pools(target, pools.collect())
            };
            // No other request can use such a connection, and its header of the PROXY protocol has the client's port.
            if target.cluster.shows_clients() && (want == Want::Raw || target.speaks() == Protocol::Tcp) {
                return private_pools();
            }
            let key = (Arc::as_ptr(target), remote.ip(), local.ip());
            return Rc::clone(self.by_client.borrow_mut().entry(key).or_insert_with(private_pools));
        }

        if let Some(known) = self.by_target.borrow().get(&Arc::as_ptr(target)) {
            return Rc::clone(known);
        }

        // The cluster is new or has changed. Endpoints whose key is unchanged keep their pool and its connections.
        let mut pools_by_key = self.all.borrow_mut();
        let pools = target.endpoints.list.iter().map(|endpoint| {
            let key = PoolKey {
                cluster: target.cluster.name.clone(),
                address: endpoint.address.clone(),
                host: endpoint.host.clone(),
                keeps_header_case: target.cluster.keeps_header_case,
                tls_generation: target.external_tls.as_ref().map(|tls| tls.generation),
                source: target.cluster.source,
                is_detected: target.is_detected,
            };
            Rc::clone(pools_by_key.entry(key).or_insert_with(|| EndpointPool::new(self.threads, None)))
        });
        let slots = self.with_pools(target, pools.collect());
        self.by_target.borrow_mut().insert(Arc::as_ptr(target), Rc::clone(&slots));
        slots
    }

    fn with_pools(&self, target: &Arc<Target>, pools: Vec<Rc<EndpointPool>>) -> Rc<Slots> {
        Rc::new(Slots {
            target: Arc::downgrade(target),
            endpoints: Arc::clone(&target.endpoints),
            cluster: Arc::clone(&target.cluster),
            stats: Arc::clone(&target.stats),
            identity: target.identity.clone(),
            pools,
            balancer: Balancer::new(&target.balance).in_turns(target.is_detected),
            is_detected: target.is_detected,
            freed: Rc::clone(&self.freed),
        })
    }

    /// Closes connections to endpoints that were idle for too long, and removes unused connection pools.
    pub(crate) fn tidy(&self) {
        self.deadlines.clear();
        self.by_target.borrow_mut().retain(|_, slots| slots.target.strong_count() > 0);
        self.by_client.borrow_mut().retain(|_, slots| {
            let has_connections = slots.pools.iter().filter(|pool| pool.tidy()).count() > 0;
            Rc::strong_count(slots) > 1 || (has_connections && slots.target.strong_count() > 0)
        });
        self.all.borrow_mut().retain(|_, pool| pool.tidy() || Rc::strong_count(pool) > 1);
    }
}

/// Whether the circuit breakers of a cluster allow its number of active requests. For HTTP/1.1 and TCP, the limit of
/// connections applies to requests, even if these share an HTTP/2 connection.
fn is_admitted(target: &Target) -> bool {
    let active = target.stats.active();
    let limits = &target.cluster.limits;
    let protocol = target.speaks();
    let has_connection = protocol == Protocol::Http2 || active <= limits.connections.into();
    has_connection && (protocol == Protocol::Tcp || target.is_detected || active <= limits.requests.into())
}

impl Slots {
    /// Reports a status to outlier detection.
    pub(super) fn report(&self, chosen: usize, status: u16) {
        for (address, until) in self.balancer.balance().report(chosen, status) {
            self.stats.record_ejection(address, until);
        }
    }

    fn load(&self, endpoint: usize) -> &Load {
        self.balancer.balance().load(endpoint)
    }

    /// Selects an endpoint that the request does not avoid, and that has not `failed` just now.
    fn choose(&self, choice: &Choice, failed: &[usize]) -> Option<usize> {
        if choice.avoided.is_empty() && failed.is_empty() {
            return self.choose_except(choice, failed);
        }

        let excluded = self.with_positions(failed, &choice.avoided);
        let chosen = self.choose_except(choice, &excluded);
        let balance = self.balancer.balance();
        if chosen.is_some() || balance.monitor().is_none() {
            return chosen;
        }
        // A sick endpoint, or a more distant one, is better than none.
        let others = balance.healthy_except(&choice.avoided).filter(|endpoint| !failed.contains(endpoint));
        others.min_by_key(|endpoint| (self.load(*endpoint).is_silent(), balance.is_withheld(*endpoint)))
    }

    /// These positions, and those of the endpoints with these addresses.
    fn with_positions(&self, positions: &[usize], addresses: &[NetAddr]) -> Vec<usize> {
        let endpoints = self.endpoints.list.iter().enumerate();
        let found = endpoints.filter(|(_, endpoint)| addresses.contains(&endpoint.address)).map(|(index, _)| index);
        found.chain(positions.iter().copied()).collect()
    }

    /// Selects an endpoint, but none of those that have `failed`, and a silent one only if there is no other.
    fn choose_except(&self, choice: &Choice, failed: &[usize]) -> Option<usize> {
        let first = self.choose_untried(choice, failed)?;
        if !self.load(first).is_silent() {
            return Some(first);
        }

        let silent = (0..self.pools.len()).filter(|endpoint| self.load(*endpoint).is_silent());
        let other = self.choose_untried(choice, &silent.chain(failed.iter().copied()).collect::<Vec<_>>());
        if other.is_some()
            && let Some(target) = self.target.upgrade()
        {
            self.pools[first].probe(target, first);
        }
        other.or(Some(first))
    }

    /// Chooses an endpoint that has not `failed`, preferably one that the request has not tried yet.
    fn choose_untried(&self, choice: &Choice, failed: &[usize]) -> Option<usize> {
        let choose = |skipped: &[usize]| {
            self.balancer.choose(choice.hash, skipped, |first, second| self.is_better(first, second))
        };
        if choice.tried.is_empty() {
            return choose(failed);
        }

        choose(&self.with_positions(failed, &choice.tried)).or_else(|| choose(failed))
    }

    /// Whether the first endpoint is likely to respond sooner than the second one.
    fn is_better(&self, first: Weighted, second: Weighted) -> bool {
        let better = self.load(first.endpoint);
        let worse = self.load(second.endpoint);
        worse.is_beaten_by(second.weight, better, first.weight, clock::since_start())
    }
}
