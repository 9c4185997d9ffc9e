//! The connections to one endpoint. HTTP/1.1 connections wait for their next request, HTTP/2 connections carry many
//! requests at the same time.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use super::application::Client;
use super::connect::{ConnectError, Connected, connect};
use super::idle::{Idle, IdleConnections};
use super::pool::Want;
use super::target::{Target, same};
use crate::clock;
use crate::config::{ConnectionSettings, Protocol};
use crate::conn::{Conn, Connection, Event};
use crate::http2::Keepalive;
use crate::tls::Identity;

/// How long the streams of a detected protocol wait for the settings of a new connection.
const SETTINGS_WAIT: Duration = Duration::from_secs(1);

/// A sidecar with more worker threads gets a further connection once each one has this number of streams.
const SPREAD_FROM: usize = 2;
/// The kernel's buffers limit what a TCP connection moves in a round trip. So on a long link, streams get connections of
/// their own: one for each such part of the round trip time, up to this number.
const ROUND_TRIP_PART: Duration = Duration::from_millis(5);
const LONG_LINK_MAX: usize = 16;
/// How long requests wait for a further connection, beyond the round trips that it needs. If it takes longer or fails,
/// the open ones get all streams for a while.
const SPREAD_WAIT: Duration = Duration::from_millis(300);
const SPREAD_PAUSE: Duration = Duration::from_secs(10);

/// The least time between two attempts to reach a silent endpoint.
const PROBE_EVERY: Duration = Duration::from_millis(250);

/// How long a connection to a sidecar stays open for its streams after a ping without an answer.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The connection pool of one endpoint.
#[derive(Default)]
pub(super) struct EndpointPool {
    /// The number of this proxy's worker threads, each of which has such a pool; `None`: the pool is for health checks.
    threads: Option<usize>,
    /// The client for which the connections are, if they tell its address.
    client: Option<Client>,
    idle: IdleConnections,
    shared: RefCell<Vec<Shared>>,
    /// The number of streams so far.
    streams: Cell<u64>,
    /// The shortest round trip time to a sidecar so far.
    round_trip: Cell<Option<Duration>>,
    /// Until then, no connection is opened while another one has room.
    spreads_from: Cell<Option<Instant>>,
    /// The endpoint has negotiated a protocol without streams, so a connection carries one request at a time.
    is_single: Cell<bool>,
    probed: Cell<Option<Instant>>,
    /// The number of connections that are being opened. Requests that can share one wait for the result.
    connecting: Cell<usize>,
    connected: Notify,
    failure: RefCell<Option<ConnectError>>,
}

/// An open HTTP/2 connection to the endpoint.
struct Shared {
    connection: Connection,
    usage: Usage,
    is_for_tunnels: bool,
    /// The value of `EndpointPool::streams` at the connection's last stream.
    used_at: u64,
    /// How long the connection is kept without a stream; `None`: for ever.
    idle_max: Option<Duration>,
    identity: Option<Arc<Identity>>,
}

/// An open connection or an HTTP/2 stream to an endpoint, for one request.
pub(super) struct Opened {
    pub(super) conn: Box<Conn>,
    pub(super) usage: Usage,
}

/// How much a connection was used, which the settings of the cluster limit.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    begun: Instant,
    requests: u32,
}

impl Usage {
    pub(super) fn begin() -> Self {
        Self { begun: clock::now(), requests: 0 }
    }

    /// Whether the connection may have another request. The first one is always allowed.
    fn is_allowed(&self, settings: &ConnectionSettings) -> bool {
        let has_room = settings.requests_max.is_none_or(|most| self.requests < most);
        self.requests == 0 || (has_room && !settings.is_too_old(self.begun))
    }
}

/// The result of an attempt to connect.
enum Established {
    Single(Box<Conn>),
    /// The connection is the last one in the pool.
    Shared,
}

/// An attempt to connect that goes on if its request is cancelled. Otherwise clients that give up before the connect
/// timeout would never let the proxy notice a frozen endpoint.
struct Attempt<F: Future + 'static>(Option<Pin<Box<F>>>);

impl<F: Future> Attempt<F> {
    async fn result(mut self) -> F::Output {
        let result =
            std::future::poll_fn(|cx| self.0.as_mut().map_or(Poll::Pending, |attempt| attempt.as_mut().poll(cx))).await;
        self.0 = None;
        result
    }
}

impl<F: Future> Drop for Attempt<F> {
    fn drop(&mut self) {
        if let Some(attempt) = self.0.take() {
            spawn_local(async move { drop(attempt.await) });
        }
    }
}

impl EndpointPool {
    /// The pool of one of this number of worker threads.
    pub(super) fn new(threads: usize, client: Option<Client>) -> Rc<Self> {
        Rc::new(Self { threads: Some(threads), client, ..Self::default() })
    }

    pub(super) fn for_health_checks() -> Rc<Self> {
        Rc::default()
    }

    /// Takes an open connection or stream to the endpoint at this position of the cluster, or opens a connection. The
    /// returned flag is `true` if the connection was already open.
    pub(super) async fn take(
        self: &Rc<Self>,
        target: &Arc<Target>,
        endpoint: usize,
        want: Want,
    ) -> Result<(Opened, bool), ConnectError> {
        let may_share = may_share(target, want);
        let mut has_waited = false;
        loop {
            if let Some(opened) = std::future::poll_fn(|cx| Poll::Ready(self.at_once(cx, target, want))).await {
                return Ok((opened, true));
            }

            // An open HTTP/2 connection has room, but another one would spread the load. Wait for that one once, unless
            // the request is urgent, and then use the least busy connection.
            if may_share && self.has_room() {
                if want == Want::Soonest {
                    self.open_further(target, endpoint);
                    has_waited = true;
                }
                if has_waited && let Some(opened) = self.stream(target, false) {
                    return Ok((opened, true));
                }
                has_waited = self.wait_for_further(target, endpoint).await;
                continue;
            }

            // If another request is opening a connection that this one could share, wait for its result.
            let can_join_attempt = may_share && !self.is_single.get() && self.connecting.get() > 0;
            if !can_join_attempt {
                break;
            }
            self.connected.notified().await;
            if let Some(failure) = self.failure.borrow().clone() {
                return Err(failure);
            }
        }

        // Open a connection. The attempt continues in the background if its request is cancelled, but only one at a
        // time does, because circuit breakers no longer count it then. Pools for health checks, which have no
        // `threads`, never continue one.
        let outlives_request = self.threads.is_some() && self.connecting.get() == 0;
        // The future is boxed, because it is large and rarely needed.
        let attempt = Box::pin(Connecting::begin(self).connect(Arc::clone(target), endpoint, want));
        let established = if outlives_request { Attempt(Some(attempt)).result().await } else { attempt.await };

        let opened = match established? {
            Established::Single(conn) => Opened { conn, usage: Usage::begin() },
            Established::Shared => {
                let stream = self.shared.borrow_mut().last_mut().and_then(|newest| self.stream_of(newest, target));
                stream.ok_or_else(|| ConnectError::Failed("the endpoint accepts no streams".to_owned()))?
            }
        };
        Ok((opened, false))
    }

    /// Opens a further connection for a request that could use an open one, and waits for those that are being opened.
    /// `false`: it has only waited for the settings of the first connection.
    async fn wait_for_further(self: &Rc<Self>, target: &Arc<Target>, endpoint: usize) -> bool {
        let wanted = self.wanted(&self.shared.borrow());
        self.open_further(target, endpoint);
        let opened = async {
            while self.connecting.get() > 0 && (wanted.is_some() || self.wanted(&self.shared.borrow()).is_none()) {
                self.connected.notified().await;
            }
        };
        if timeout(SPREAD_WAIT + 3 * self.round_trip.get().unwrap_or_default(), opened).await.is_err() {
            self.spreads_from.set(after(Some(SPREAD_PAUSE)));
        }
        wanted.is_some()
    }

    /// Whether an open HTTP/2 connection takes another stream.
    pub(super) fn has_room(&self) -> bool {
        self.shared.borrow().iter().any(|member| member.connection.has_room())
    }

    fn open_further(self: &Rc<Self>, target: &Arc<Target>, endpoint: usize) {
        let wanted = self.wanted(&self.shared.borrow());
        if wanted.is_some_and(|(count, _)| self.shared.borrow().len() + self.connecting.get() < count) {
            self.connect_in_background(Arc::clone(target), endpoint);
        }
    }

    /// Finds out whether a silent endpoint answers again.
    pub(super) fn probe(self: &Rc<Self>, target: Arc<Target>, endpoint: usize) {
        if self.connecting.get() == 0 && self.probed.get().is_none_or(|probed| clock::now() >= probed + PROBE_EVERY) {
            self.probed.set(Some(clock::now()));
            self.connect_in_background(target, endpoint);
        }
    }

    /// Opens a connection without a request.
    fn connect_in_background(self: &Rc<Self>, target: Arc<Target>, endpoint: usize) {
        drop(Attempt(Some(Box::pin(Connecting::begin(self).connect(target, endpoint, Want::Fresh)))));
    }

    /// An idle connection to the endpoint, or a new stream of an open HTTP/2 connection.
    pub(super) fn at_once(&self, cx: &mut Context<'_>, target: &Target, want: Want) -> Option<Opened> {
        if may_share(target, want)
            && let Some(stream) = self.stream(target, true)
        {
            return Some(stream);
        }

        // An idle connection to an endpoint that speaks HTTP/2 is from the time before its protocol has changed.
        let may_reuse = matches!(want, Want::Any | Want::Soonest) && target.speaks() != Protocol::Http2;
        if may_reuse { self.waiting(cx, target) } else { None }
    }

    /// A new stream of the least busy HTTP/2 connection to the endpoint; `None`: a further connection is needed, or
    /// is wanted by a request that `may_wait`.
    fn stream(&self, target: &Target, may_wait: bool) -> Option<Opened> {
        let mut shared = self.shared.borrow_mut();
        let is_for_tunnels = target.speaks() == Protocol::Tcp;
        let settings = &target.cluster.connections;
        shared.retain(|member| {
            let is_current = same(member.identity.as_ref(), target.identity.as_ref());
            // The certificate or the protocol of the cluster has changed since the connection was opened, or the
            // connection was used enough: it ends after its last stream.
            if !is_current || member.is_for_tunnels != is_for_tunnels || !member.usage.is_allowed(settings) {
                member.connection.drain();
            }
            !member.connection.is_draining()
        });

        let with_room = shared.iter().enumerate().filter(|(_, member)| member.connection.has_room());
        let (load, _, least) =
            with_room.map(|(index, member)| (member.connection.load(), member.used_at, index)).min()?;
        if may_wait && load > 0 && self.needs_more(&shared, load) {
            return None;
        }
        self.stream_of(&mut shared[least], target)
    }

    /// Whether a stream should get a further connection, because each of the open ones has at least this `load`.
    fn needs_more(&self, shared: &[Shared], load: usize) -> bool {
        let is_short = match self.wanted(shared) {
            Some((count, from)) => shared.len() < count && load >= from,
            None => self.threads.is_some() && self.connecting.get() > 0,
        };
        is_short && self.spreads_from.get().is_none_or(|from| clock::now() >= from)
    }

    /// The result of [`connections_for`] this endpoint; `None`: its settings have not arrived.
    fn wanted(&self, shared: &[Shared]) -> Option<(usize, usize)> {
        let peer = shared.iter().find_map(|member| member.connection.peer_threads())?;
        Some(connections_for(self.threads?, peer, self.round_trip.get().unwrap_or_default()))
    }

    fn stream_of(&self, shared: &mut Shared, target: &Target) -> Option<Opened> {
        let stream = if shared.is_for_tunnels { shared.connection.tunnel()? } else { shared.connection.stream()? };

        self.streams.set(self.streams.get() + 1);
        shared.used_at = self.streams.get();
        shared.idle_max = target.cluster.connections.idle_max;
        shared.usage.requests += 1;
        Some(Opened { conn: Box::new(Conn::of_stream(stream)), usage: shared.usage })
    }

    /// An idle connection to the endpoint that can be reused. Connections that were opened with a former certificate
    /// are closed.
    fn waiting(&self, cx: &mut Context<'_>, target: &Target) -> Option<Opened> {
        loop {
            let mut idle = self.idle.pop()?;
            let is_current = same(idle.identity.as_ref(), target.identity.as_ref());
            let is_valid =
                is_current && !is_past(idle.until) && idle.opened.usage.is_allowed(&target.cluster.connections);
            if is_valid && idle.opened.conn.is_quiet(cx) {
                return Some(idle.opened);
            }
        }
    }

    /// Keeps a connection for the next request, unless it is an HTTP/2 stream.
    pub(super) fn give_back(&self, opened: Opened, settings: &ConnectionSettings, identity: Option<Arc<Identity>>) {
        let Opened { conn, usage } = opened;
        // A connection with unread input is not reused: the next request would take that input for its response.
        if conn.stream().is_none() && conn.input.is_empty() && conn.output.is_empty() {
            let usage = Usage { requests: usage.requests.saturating_add(1), ..usage };
            if usage.is_allowed(settings) {
                let until = after(settings.idle_max);
                self.idle.push(Idle { opened: Opened { conn, usage }, until, identity });
            }
        }
    }

    /// Keeps the shortest round trip time that was measured.
    fn note_round_trip(&self, measured: Duration) {
        let shortest = self.round_trip.get().map_or(measured, |shortest| shortest.min(measured));
        self.round_trip.set(Some(shortest));
    }

    /// Closes connections that were idle for too long. Returns whether any are left.
    pub(super) fn tidy(&self) -> bool {
        let mut shared = self.shared.borrow_mut();
        shared.retain(|member| {
            if member.idle_max.is_some_and(|limit| member.connection.is_idle_for(limit)) {
                member.connection.drain();
            }
            !member.connection.is_draining()
        });
        self.idle.tidy() || !shared.is_empty()
    }
}

/// The end of a time limit that begins now; `None`: there is no limit.
fn after(limit: Option<Duration>) -> Option<Instant> {
    limit.and_then(|limit| clock::now().checked_add(limit))
}

pub(super) fn is_past(until: Option<Instant>) -> bool {
    until.is_some_and(|until| clock::now() >= until)
}

/// Whether a request may share its connection to the endpoint with other requests.
fn may_share(target: &Target, want: Want) -> bool {
    match want {
        Want::Any | Want::Soonest | Want::Fresh => target.identity.is_some() || target.speaks() == Protocol::Http2,
        Want::Upgrade => target.speaks() == Protocol::Http2,
        Want::Raw => false,
    }
}

/// How many connections each of this proxy's `own` threads opens to a sidecar with `peer` threads, and how many streams
/// each connection has before a further one is opened. The sidecar gives the connections of a caller to its threads in
/// turn, so all get the same load if the caller's threads together open a multiple of them.
fn connections_for(own: usize, peer: usize, round_trip: Duration) -> (usize, usize) {
    let for_threads = (peer / gcd(peer, own)).max(1);
    match (round_trip.as_millis() / ROUND_TRIP_PART.as_millis()).min(LONG_LINK_MAX as u128) as usize {
        ..2 => (for_threads, SPREAD_FROM),
        for_link => (for_link.next_multiple_of(for_threads), 1),
    }
}

const fn gcd(one: usize, other: usize) -> usize {
    if other == 0 { one } else { gcd(other, one % other) }
}

/// The limits for the silence of an endpoint. Applications get no pings unless the cluster asks for them.
fn keepalive(target: &Target) -> Option<Keepalive> {
    let patience = target.cluster.connect_timeout;
    match target.cluster.connections.pings {
        // The pings would reach an application, and gRPC servers end a connection with too many.
        _ if target.is_detected => None,
        Some(pings) => {
            let interval = Some(pings.interval);
            let close_after = pings.timeout;
            Some(Keepalive { interval, drain_after: patience.min(close_after), close_after })
        }
        None if target.identity.is_some() => {
            Some(Keepalive { interval: None, drain_after: patience, close_after: SILENCE_MAX.max(patience) })
        }
        None => None,
    }
}

/// Marks that a connection to an endpoint is being opened. Other requests wait until this value is dropped, whether the
/// connection was opened or not.
struct Connecting(Rc<EndpointPool>);

impl Connecting {
    fn begin(pool: &Rc<EndpointPool>) -> Self {
        pool.connecting.set(pool.connecting.get() + 1);
        *pool.failure.borrow_mut() = None;
        Self(Rc::clone(pool))
    }

    /// Opens a connection to an endpoint, and records the result for load balancing and for the waiting requests. An
    /// HTTP/2 connection is added to the pool; any other is returned to the request.
    ///
    /// `target.is_detected` means that the cluster is configured as TCP, but its client was found to speak HTTP/2.
    async fn connect(self, target: Arc<Target>, endpoint: usize, want: Want) -> Result<Established, ConnectError> {
        let pool = Rc::clone(&self.0);
        let load = Arc::clone(target.balance.load(endpoint));
        let begun = Instant::now();
        let endpoint = &target.endpoints.list[endpoint];
        let connected = connect(&target, endpoint, want, pool.client).await;

        target.stats.connected(connected.is_ok());
        // An endpoint that is marked as silent only gets requests if there is no other one.
        match connected {
            Ok(_) => load.set_silent(false),
            // The pings of an open connection show whether the endpoint is silent.
            Err(ConnectError::TimedOut)
                if pool.shared.borrow().iter().all(|member| member.connection.is_draining()) =>
            {
                load.set_silent(true);
            }
            Err(_) => {}
        }
        // After a failure, pause opening connections that would only spread the load.
        pool.spreads_from.set(after(connected.is_err().then_some(SPREAD_PAUSE)));
        *pool.failure.borrow_mut() = connected.as_ref().err().cloned();

        let (conn, is_for_tunnels) = match connected? {
            Connected::Shared { conn, is_for_tunnels } => (conn, is_for_tunnels),
            Connected::Single(conn) => {
                // Only a connection that could have had HTTP/2 streams shows that the endpoint does not support them.
                if may_share(&target, want) {
                    pool.is_single.set(true);
                    for member in &pool.shared.take() {
                        member.connection.drain();
                    }
                }
                return Ok(Established::Single(Box::new(conn)));
            }
        };
        pool.is_single.set(false);

        // Dropping `self` wakes the waiting requests. With a detected protocol, they wait until this function returns,
        // because the connection may still fail below. On the first connection to a sidecar, they wait for its first
        // event, normally the SETTINGS frame with its number of threads. Otherwise they wake now. `wanted` is `None`
        // until a pooled connection has received that frame, and always in a pool for health checks.
        let is_first_to_sidecar = target.identity.is_some() && pool.wanted(&pool.shared.borrow()).is_none();
        let mut held_until_event = None;
        let _held_until_return;
        if target.is_detected {
            _held_until_return = self;
        } else if is_first_to_sidecar {
            held_until_event = Some(self);
        } else {
            drop(self);
        }

        // Run the HTTP/2 connection in a task of its own.
        let (mut ready_sender, ready) = target.is_detected.then(oneshot::channel).unzip();
        let sidecar_pool = if target.identity.is_some() { Rc::downgrade(&pool) } else { Weak::new() };
        let opened = Instant::now();
        let on_event = move |event| {
            if matches!(event, Event::Silent) {
                load.set_silent(true);
            }
            if matches!(event, Event::Ready)
                && let Some(pool) = sidecar_pool.upgrade()
            {
                // The handshakes of TCP and TLS take two round trips, and the settings another one.
                pool.note_round_trip(((opened - begun) / 2).min(opened.elapsed()));
            }
            if let Some(sender) = ready_sender.take() {
                let _ = sender.send(());
            }
            drop(held_until_event.take());
        };
        let (connection, running) = Connection::open(conn, keepalive(&target), on_event);
        spawn_local(async move {
            if let Err(error) = running.await {
                tracing::debug!(%error, "a connection to an endpoint has failed");
            }
        });

        // A sidecar accepts a connection before it knows whether its application does, so a detected protocol waits
        // for the SETTINGS frame. A timeout is no failure: some servers send theirs only after the first request.
        // `Ok(Err(_))` means that the connection has ended before any event, which drops `on_event` and its sender.
        if let Some(ready) = ready
            && matches!(timeout(SETTINGS_WAIT, ready).await, Ok(Err(_)))
        {
            connection.drain();
            let failure = ConnectError::Failed("the application has not answered in HTTP/2".to_owned());
            *pool.failure.borrow_mut() = Some(failure.clone());
            return Err(failure);
        }

        pool.shared.borrow_mut().push(Shared {
            connection,
            usage: Usage::begin(),
            is_for_tunnels,
            used_at: 0,
            idle_max: target.cluster.connections.idle_max,
            identity: target.identity.clone(),
        });
        Ok(Established::Shared)
    }
}

impl Drop for Connecting {
    fn drop(&mut self) {
        self.0.connecting.set(self.0.connecting.get() - 1);
        self.0.connected.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_threads_and_longer_links_get_more_connections() {
        let wanted = |own, peer, millis| connections_for(own, peer, Duration::from_millis(millis));
        assert_eq!(
            [wanted(1, 1, 0), wanted(2, 8, 9), wanted(3, 8, 1), wanted(8, 2, 1)],
            [(1, 2), (4, 2), (8, 2), (1, 2)]
        );
        assert_eq!([wanted(1, 1, 10), wanted(1, 1, 50), wanted(2, 8, 50)], [(2, 1), (10, 1), (12, 1)]);
        assert_eq!(wanted(1, 1, 5000), (16, 1));
    }
}
