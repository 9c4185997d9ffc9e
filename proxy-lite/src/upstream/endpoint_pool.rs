//! The connections to one endpoint. HTTP/1.1 connections wait for their next request, HTTP/2 connections carry many
//! requests at the same time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::Instant;

use super::connect::{Connected, connect};
use super::latency::Latency;
use super::pool::{PoolError, Want};
use super::target::{Target, same};
use crate::address::NetAddr;
use crate::clock;
use crate::config::{ConnectionSettings, Protocol};
use crate::conn::{Conn, Connection};
use crate::tls::Identity;

/// The connection pool of one endpoint.
#[derive(Default)]
pub(super) struct EndpointPool {
    pub(super) latency: Latency,
    idle: RefCell<Vec<Idle>>,
    shared: RefCell<Vec<Shared>>,
    /// The number of active requests to the endpoint.
    active: Cell<usize>,
    /// The endpoint has negotiated a protocol without streams, so a connection carries one request at a time.
    is_single: Cell<bool>,
    /// A connection to the endpoint is being opened, and other requests wait for the result.
    is_connecting: Cell<bool>,
    connected: Notify,
    failure: RefCell<Option<PoolError>>,
    /// Notified when a request ends; the same as `Pools::freed`.
    freed: Rc<Notify>,
}

struct Idle {
    opened: Opened,
    /// When the connection has been idle for too long; `None`: never.
    until: Option<Instant>,
    /// The certificate of this proxy and the trusted roots with which the connection was opened.
    identity: Option<Arc<Identity>>,
}

/// An open HTTP/2 connection to the endpoint.
struct Shared {
    connection: Connection,
    usage: Usage,
    is_for_tunnels: bool,
    /// When the connection has been without a new request for too long; `None`: never.
    until: Option<Instant>,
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
    fn begin() -> Self {
        Self { begun: clock::now(), requests: 0 }
    }

    /// Whether the connection may have another request. The first one is always allowed.
    fn is_allowed(&self, settings: &ConnectionSettings) -> bool {
        let is_young = || settings.age_max.is_none_or(|most| clock::now() - self.begun < most);
        self.requests == 0 || (settings.requests_max.is_none_or(|most| self.requests < most) && is_young())
    }
}

/// Counts an active request to an endpoint until this value is dropped.
pub(super) struct Call {
    pub(super) pool: Rc<EndpointPool>,
}

impl Call {
    pub(super) fn begin(pool: &Rc<EndpointPool>) -> Self {
        pool.active.set(pool.active.get() + 1);
        Self { pool: Rc::clone(pool) }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.pool.active.set(self.pool.active.get().saturating_sub(1));
        self.pool.freed.notify_waiters();
    }
}

impl EndpointPool {
    /// `freed` is notified when a request to the endpoint ends.
    pub(super) fn new(freed: &Rc<Notify>) -> Rc<Self> {
        Rc::new(Self { freed: Rc::clone(freed), ..Self::default() })
    }

    /// The number of active requests to the endpoint.
    pub(super) fn active(&self) -> usize {
        self.active.get()
    }

    /// Takes an open connection to the endpoint, or opens one; `true`: the connection was open before.
    pub(super) async fn take(
        self: &Rc<Self>,
        target: &Target,
        address: &NetAddr,
        want: Want,
    ) -> Result<(Opened, bool), PoolError> {
        let may_share = may_share(target, want);
        loop {
            if let Some(opened) = std::future::poll_fn(|cx| Poll::Ready(self.at_once(cx, target, want))).await {
                return Ok((opened, true));
            }
            if !may_share || self.is_single.get() || !self.is_connecting.get() {
                break;
            }
            self.connected.notified().await;
            if let Some(failure) = &*self.failure.borrow() {
                return Err(failure.clone());
            }
        }
        let connecting = Connecting::begin(self);
        // The future that opens a connection is in a box, because it is large and rarely needed.
        let connected = Box::pin(connect(target, address, want)).await;
        let connected = connected.map_err(|why| PoolError::Failed(format!("{address}: {why}")));
        target.stats.connected(connected.is_ok());
        *self.failure.borrow_mut() = connected.as_ref().err().cloned();
        match connected? {
            Connected::Single(conn) => {
                // Only a connection that could have had HTTP/2 streams shows whether the endpoint supports them.
                self.is_single.set(may_share || self.is_single.get());
                Ok((Opened { conn: Box::new(conn), usage: Usage::begin() }, false))
            }
            Connected::Shared(conn, is_for_tunnels) => {
                self.is_single.set(false);
                let (connection, running) = Connection::open(conn, target.cluster.connections.pings);
                spawn_local(async move {
                    if let Err(error) = running.await {
                        tracing::debug!(%error, "a connection to an endpoint has failed");
                    }
                });
                let (identity, usage) = (target.identity.clone(), Usage::begin());
                self.shared.borrow_mut().push(Shared { connection, usage, is_for_tunnels, until: None, identity });
                drop(connecting);
                let stream = self.stream(target);
                Ok((stream.ok_or_else(|| PoolError::Failed(format!("{address} accepts no streams")))?, false))
            }
        }
    }

    /// An idle connection to the endpoint, or a new stream of an open HTTP/2 connection.
    pub(super) fn at_once(&self, cx: &mut Context<'_>, target: &Target, want: Want) -> Option<Opened> {
        let stream = may_share(target, want).then(|| self.stream(target)).flatten();
        // An idle connection to an endpoint that speaks HTTP/2 is from the time before its protocol has changed.
        let may_reuse = want == Want::Any && target.speaks() != Protocol::Http2;
        stream.or_else(|| may_reuse.then(|| self.waiting(cx, target)).flatten())
    }

    /// A new stream of an open HTTP/2 connection to the endpoint; `None`: no connection accepts one.
    fn stream(&self, target: &Target) -> Option<Opened> {
        let mut shared = self.shared.borrow_mut();
        shared.retain(|one| !one.connection.is_draining());
        let (is_for_tunnels, settings) = (target.speaks() == Protocol::Tcp, &target.cluster.connections);
        shared.iter_mut().find_map(|one| {
            let is_current = same(one.identity.as_ref(), target.identity.as_ref());
            if !is_current || one.is_for_tunnels != is_for_tunnels || !one.usage.is_allowed(settings) {
                // The certificate or the protocol of the cluster has changed since the connection was opened, or the
                // connection was used enough: it ends after its last stream.
                one.connection.drain();
                return None;
            }
            one.until = after(settings.idle_max);
            let stream = match is_for_tunnels {
                true => one.connection.tunnel(&target.cluster.name),
                false => one.connection.stream(),
            };
            one.usage.requests += u32::from(stream.is_some());
            stream.map(|stream| Opened { conn: Box::new(Conn::of_stream(stream)), usage: one.usage })
        })
    }

    /// An idle connection to the endpoint that can be reused. Connections that were opened with a former certificate
    /// are closed.
    fn waiting(&self, cx: &mut Context<'_>, target: &Target) -> Option<Opened> {
        loop {
            let mut idle = self.idle.borrow_mut().pop()?;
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
                self.idle.borrow_mut().push(Idle { opened: Opened { conn, usage }, until, identity });
            }
        }
    }

    /// Closes connections that were idle for too long. Returns whether any are left.
    pub(super) fn tidy(&self) -> bool {
        let (mut idle, mut shared) = (self.idle.borrow_mut(), self.shared.borrow_mut());
        idle.retain(|idle| !is_past(idle.until));
        shared.retain(|one| {
            if one.connection.load() == 0 && is_past(one.until) {
                one.connection.drain();
            }
            !one.connection.is_draining()
        });
        !idle.is_empty() || !shared.is_empty()
    }
}

/// The end of a time limit that begins now; `None`: there is no limit.
fn after(limit: Option<Duration>) -> Option<Instant> {
    limit.and_then(|limit| clock::now().checked_add(limit))
}

fn is_past(until: Option<Instant>) -> bool {
    until.is_some_and(|until| clock::now() >= until)
}

/// Whether a request may share its connection to the endpoint with other requests.
fn may_share(target: &Target, want: Want) -> bool {
    match want {
        Want::Any | Want::Fresh => target.identity.is_some() || target.speaks() == Protocol::Http2,
        Want::Upgrade => target.speaks() == Protocol::Http2,
        Want::Raw => false,
    }
}

/// Marks that a connection to an endpoint is being opened. Other requests wait until this value is dropped, whether the
/// connection was opened or not.
struct Connecting<'a>(&'a EndpointPool);

impl<'a> Connecting<'a> {
    fn begin(pool: &'a EndpointPool) -> Self {
        pool.is_connecting.set(true);
        *pool.failure.borrow_mut() = None;
        Self(pool)
    }
}

impl Drop for Connecting<'_> {
    fn drop(&mut self) {
        self.0.is_connecting.set(false);
        self.0.connected.notify_waiters();
    }
}
