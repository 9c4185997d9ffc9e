//! The connections of a listener with a TCP proxy.

mod addresses;
mod detection;
mod held;
mod outcomes;
mod outside;
mod plain_requests;
mod streams;

use std::cell::Cell;
use std::ops::ControlFlow::{Break, Continue};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use memchr::memmem;
use tokio::task::spawn_local;
use weft_names::gateway_path::Selector;

use crate::access_log::{Entry, Flags};
use crate::address::NetAddr;
use crate::clock;
use crate::config::{Discovery, Endpoint, Protocol};
use crate::conn::{Conn, Connection};
use crate::filter::ClientAddresses;
use crate::listener::{ActiveListener, ListenerHandle, Service, Tcp};
use crate::request::Check;
use crate::routes::hash_of_source;
use crate::seldom::Seldom;
use crate::stats::{Active, ListenerStats, UpstreamEvent, WorkerStats};
use crate::tls::Peer;
use crate::upstream::{
    Choice, Client, ConnectError, Connected, PoolError, PooledConn, Pools, TRIES_MAX, Target, Want, connect,
};
use detection::Detection;
use held::HeldRequests;
use outcomes::Outcomes;
use plain_requests::PlainRequests;

/// Serves the TCP connections that a client tunnels through the streams of an HTTP/2 connection. RBAC rules apply to
/// each of them.
pub(crate) async fn serve_tunnels(conn: Conn, caller: Option<Rc<Peer>>, current: ListenerHandle, pools: Rc<Pools>) {
    let ends = conn.ends;
    let client = conn.client().cloned();
    let threads = pools.threads;
    let listener = current.clone();
    let serve = move |stream| {
        let caller = caller.clone();
        let current = current.clone();
        let pools = Rc::clone(&pools);
        let mut down = Conn::of_stream(stream).limited(client.as_ref());
        spawn_local(async move {
            down.ends = ends;
            if is_tunnel(&mut down).await {
                serve(down, caller, None, current, &Cell::default(), pools).await;
            }
        });
    };
    Connection::accept(conn, threads, listener.until_drained(), serve).await;
}

/// Reads the `CONNECT` request of an HTTP/2 stream; `false`: the stream has none. The stream delivers the head of the
/// request as a whole.
async fn is_tunnel(down: &mut Conn) -> bool {
    if !down.fill().await.is_ok_and(|read| read > 0) || !down.input.starts_with(b"CONNECT ") {
        return false;
    }
    let Some(end) = memmem::find(&down.input, b"\r\n\r\n") else { return false };
    down.consume(end + 4);
    // Count only the bytes of the tunnelled connection, and not the heads of the `CONNECT` request and its response.
    down.received = down.input.len() as u64;
    true
}

/// Answers the `CONNECT` request, if the connection is a tunnel.
fn accept_tunnel(down: &mut Conn) {
    if down.stream().is_some() {
        down.write_head(b"HTTP/1.1 200 OK\r\n\r\n", false);
        down.sent = 0;
    }
}

/// Whether a tunnel is only accepted once the application has, so that its caller can still try another instance. An
/// authorization service may take longer than the caller waits.
fn accepts_after_application(tcp: &Tcp, target: &Target) -> bool {
    target.cluster.resilience.is_inbound && tcp.proxy.outside.is_none() && tcp.proxy.authorizers.is_empty()
}

/// Forwards a client's TCP connection to the cluster of the listener, until it ends or the RBAC rules deny the client.
/// `selected` is the cluster that the server name of the connection has selected instead.
///
/// `carries_http` is set when the proxy detects HTTP. If the listener then becomes one for HTTP, the connection is returned
/// between two requests.
pub(crate) async fn serve(
    mut down: Conn,
    caller: Option<Rc<Peer>>,
    selected: Option<Arc<Target>>,
    current: ListenerHandle,
    carries_http: &Cell<bool>,
    pools: Rc<Pools>,
) -> Option<Box<Conn>> {
    WorkerStats::called();
    let mut has_moved = false;
    loop {
        let live = current.get()?;
        let Service::Tcp(tcp) = &live.service else { return None };
        // If the listener's cluster is an aggregate one, `target` is the member that gets this connection.
        let cluster = selected.as_ref().or_else(|| tcp.target())?;
        let target = if selected.is_some() { cluster } else { cluster.member() };
        if !accepts_after_application(tcp, target) {
            accept_tunnel(&mut down);
        }

        let log = Log::begin(&live, target, &down, caller.as_deref());
        let carries_http = tcp.proxy.detects_protocol.then_some(carries_http);
        // The destination comes from the egress rules, is the connection's original one, or is load-balanced.
        let next = if tcp.proxy.outside.is_some() {
            Box::pin(serve_outside(&mut down, &log, target, tcp, &current, &pools)).await
        } else if matches!(target.cluster.discovery, Discovery::Called) {
            serve_called(&mut down, &log, target, tcp, &current, Detection::new(target, &current, carries_http)).await
        } else {
            let to = Balanced { cluster, target, carries_http, has_moved };
            serve_balanced(&mut down, &log, to, tcp, &current, &pools).await
        };

        match next {
            Next::Close => {}
            // The client has to see that data may be missing.
            Next::Reset => down.reset(),
            Next::Moves => {
                has_moved = true;
                continue;
            }
            Next::Requests => return Some(Box::new(down)),
            // HTTP/2 was detected, so the proxy serves the client itself and balances each stream. Besides RBAC,
            // `until_denied` ends this if the listener is removed, stops forwarding TCP or gains an authorization service.
            Next::Streams => {
                let _connection = target.request();
                tokio::select! {
                    () = Box::pin(streams::serve(down, cluster, &current, pools)) => {}
                    () = until_denied(&current, tcp, &log) => {}
                }
            }
        }
        return None;
    }
}

/// Checks a connection against the listener's RBAC rules, connection limit, rate limits and authorization services.
/// Returns a guard that counts the connection against the limit, or the access log entry for its refusal.
async fn admit<'a>(log: &'a Log<'_>, tcp: &Tcp, pools: &Rc<Pools>) -> Result<Active<ListenerStats>, Box<Entry<'a>>> {
    let Log { live, caller, .. } = *log;
    // Only the chain in which a transparent proxy closes denied connections has this log.
    if live.logs.has_refusals {
        crate::access_log::agent::refused_connection(&log.entry());
    }

    let is_admitted = rbac_allows(tcp, caller, log.addresses);
    if tcp.rules.is_some() {
        live.stats.judged(is_admitted);
    }
    if !is_admitted {
        tracing::debug!(listener = live.name, caller = caller.map(|peer| &peer.id), "RBAC: access denied");
        let termination = Some("rbac_access_denied_matched_policy[none]");
        if live.connection_logs.has_refusals {
            crate::access_log::agent::refused_connection(&log.entry());
        }
        return Err(Box::new(Entry { termination, ..log.entry() }));
    }

    let Some(admitted) = live.stats.admit(live.admission.connections_max) else {
        return Err(Box::new(Entry { flags: Flags::RATE_LIMITED, ..log.entry() }));
    };
    if !tcp.proxy.rates.iter().all(|rate| rate.admit(clock::since_start())) {
        live.stats.limited(true);
        return Err(Box::new(Entry { flags: Flags::RATE_LIMITED, ..log.entry() }));
    }

    for authorizer in tcp.authorizers() {
        let check = Check::new(authorizer, live, log.ends.as_ref(), caller, "");
        if !Box::pin(check.allows_connection(pools)).await {
            return Err(Box::new(Entry { flags: Flags::UNAUTHORIZED_EXTERNAL_SERVICE, ..log.entry() }));
        }
    }
    Ok(admitted)
}

/// Forwards a connection to a host outside the mesh. It comes from the application, or at a terminating gateway from
/// a sidecar.
async fn serve_outside(
    down: &mut Conn,
    log: &Log<'_>,
    target: &Target,
    tcp: &Tcp,
    current: &ListenerHandle,
    pools: &Rc<Pools>,
) -> Next {
    // The application connects without TLS. The egress rules may send its connection through a terminating gateway.
    if log.live.secured.is_none() {
        let gateway = match outside::serve(down, log, target, tcp, current).await {
            Break(next) => return next,
            Continue(gateway) => gateway,
        };
        let log = Log::begin(log.live, &gateway, down, None);
        let to = Balanced { cluster: &gateway, target: &gateway, carries_http: None, has_moved: false };
        return serve_balanced(down, &log, to, tcp, current, pools).await;
    }

    // At the gateway, the calling sidecar has to pass the listener's filters first.
    let _admitted = match admit(log, tcp, pools).await {
        Ok(admitted) => admitted,
        Err(entry) => return log.write(down, &entry),
    };
    tokio::select! {
        next = outside::serve_caller(down, log, target, tcp, current) => next,
        () = until_denied(current, tcp, log) => Next::Close,
    }
}

/// What the load balancer and the pools need to know about the client of a connection.
fn choice_for(down: &Conn, log: &Log<'_>, tcp: &Tcp) -> Choice {
    let Some(ends @ (remote, _)) = down.ends else { return Choice::default() };

    let hash = if tcp.proxy.hashes_source {
        Some(hash_of_source(remote.ip()))
    } else {
        down.selector.map(Selector::ring_hash)
    };
    let port = if log.live.admission.keeps_called_port { down.called.map(|called| called.port()) } else { None };
    let client = Client { ends, has_identity: log.caller.is_some(), port, bound_source: down.bound_source };
    Choice { hash, client: Some(client), ..Choice::default() }
}

/// Where a load-balanced connection goes.
#[derive(Clone, Copy)]
struct Balanced<'a> {
    /// The cluster of the listener, and its member that is tried first.
    cluster: &'a Arc<Target>,
    target: &'a Arc<Target>,
    /// `None`: the proxy does not detect the protocol.
    carries_http: Option<&'a Cell<bool>>,
    /// Whether the client has had a connection to another endpoint before.
    has_moved: bool,
}

impl<'a> Balanced<'a> {
    /// Connects to an endpoint of the target, or else of a failover target. Also returns the last cluster that was tried.
    async fn connect(
        self,
        choice: &Choice,
        tcp: &Tcp,
        pools: &Pools,
    ) -> (&'a Arc<Target>, Result<PooledConn, PoolError>) {
        // For a TCP cluster, `Fresh` gives a new connection or a tunnel on a shared HTTP/2 connection to a sidecar. An
        // HTTP server needs `Raw`, a connection that no other request shares.
        let want = if self.target.speaks() == Protocol::Tcp { Want::Fresh } else { Want::Raw };
        // The client of a mesh gateway judges the endpoint that it has selected, and must not get another one.
        let is_selected = choice.hash.is_some() && !tcp.proxy.hashes_source;
        let tries_max = if is_selected { 1 } else { tcp.proxy.tries_max.map_or(TRIES_MAX, |tries| tries as usize) };
        let taken = pools.take_within(self.target, want, choice, tries_max).await;

        if matches!(taken, Err(PoolError::Failed(..)))
            && self.target.cluster.resilience.criteria.is_some()
            && let Some(standby) = self.cluster.member_for_undelivered(&[], Some(self.target))
            && !Arc::ptr_eq(standby, self.target)
        {
            return (standby, Box::pin(pools.take_within(standby, want, choice, tries_max)).await);
        }
        (self.target, taken)
    }
}

/// Forwards a connection to a load-balanced endpoint, if the listener's filters allow it. Every way out writes an access
/// log entry.
async fn serve_balanced(
    down: &mut Conn,
    log: &Log<'_>,
    to: Balanced<'_>,
    tcp: &Tcp,
    current: &ListenerHandle,
    pools: &Rc<Pools>,
) -> Next {
    let live = log.live;
    let is_unanswered = accepts_after_application(tcp, to.target);
    let _admitted = match admit(log, tcp, pools).await {
        Ok(admitted) => admitted,
        Err(entry) => {
            // Another instance would deny the caller too.
            if is_unanswered {
                accept_tunnel(down);
            }
            return log.write(down, &entry);
        }
    };

    let (target, taken) = to.connect(&choice_for(down, log, tcp), tcp, pools).await;
    match down.stream() {
        Some(tunnel) if is_unanswered && matches!(taken, Err(PoolError::Failed(..))) => tunnel.refuse(),
        Some(_) if is_unanswered => accept_tunnel(down),
        Some(_) | None => {}
    }

    let mut detection = Detection::new(target, current, to.carries_http);
    let mut connected = None;
    let up = match taken {
        Ok(up) => connected.insert(up),
        Err(why) => {
            if matches!(why, PoolError::Failed(_, ConnectError::TunnelRefused)) {
                target.stats.forwarded();
                target.stats.happened(UpstreamEvent::Closed);
            }
            tracing::debug!(listener = live.name, "a connection cannot be forwarded: {why:?}");
            let flags = match why {
                PoolError::NoneHealthy => Flags::NO_HEALTHY_UPSTREAM,
                PoolError::Overflow => Flags::UPSTREAM_OVERFLOW,
                PoolError::Failed(..) => Flags::UPSTREAM_CONNECTION_FAILURE,
            };
            detection.not_forwarded();
            if let Some(plain) = PlainRequests::of(live, down, target) {
                plain.not_forwarded();
            }
            return log.write(down, &Entry { flags, ..log.entry() });
        }
    };

    // Report the success now: outlier detection counts consecutive failures, and this connection may last long.
    up.attempt().connected();
    detection.outcomes = Outcomes::new(up.attempt(), to.cluster, target, to.has_moved);
    target.stats.forwarded();
    let Ok(_socket) = down.admit_endpoint(&up.conn) else {
        return log.write(down, &Entry { flags: Flags::UPSTREAM_OVERFLOW, ..log.entry() });
    };

    // Copy bytes in both directions. Besides RBAC, `until_denied` ends this if the listener is removed, stops
    // forwarding TCP or gains an authorization service.
    let denied = pin!(until_denied(current, tcp, log));
    let next = tokio::select! {
        biased;
        () = Seldom::new(denied) => {
            tracing::debug!(listener = live.name, "a connection is closed, because RBAC now denies its client");
            Next::Close
        }
        next = async {
            let Some(up) = &mut connected else { return Next::Close };
            if let Some(plain) = PlainRequests::of(live, down, target) {
                plain.forward(down, &mut up.conn, tcp.proxy.idle).await
            } else if let Some(held) = HeldRequests::of(target, log.caller) {
                let reconnect = async |down: &Conn| to.connect(&choice_for(down, log, tcp), tcp, pools).await.1.ok();
                held.forward(down, &mut connected, tcp.proxy.idle, reconnect).await
            } else {
                detection.forward(down, &mut up.conn, tcp.proxy.idle).await
            }
        } => next,
    };

    // A held request has ended without a connection to the application.
    let Some(up) = connected else {
        return log.write(down, &Entry { flags: Flags::UPSTREAM_OVERFLOW, ..log.entry() });
    };
    target.stats.sent(up.conn.sent);
    target.stats.received(up.conn.received);
    log.write(down, &Entry { upstream: Some(up.address()), attempts: 1, ..log.entry() });
    if next == Next::Reset {
        up.reset();
    }
    next
}

/// Forwards a redirected connection of the application to its original destination, without load balancing.
async fn serve_called(
    down: &mut Conn,
    log: &Log<'_>,
    target: &Target,
    tcp: &Tcp,
    current: &ListenerHandle,
    mut detection: Detection<'_>,
) -> Next {
    let Some(address) = down.called.map(NetAddr::Ip) else { return Next::Close };
    let connected = connect(target, &Endpoint::at(address.clone()), Want::Raw, Client::bound(down)).await;
    target.stats.connected(connected.is_ok());
    let mut up = match connected {
        Ok(Connected::Single(conn) | Connected::Shared { conn, .. }) => conn,
        Err(why) => {
            tracing::debug!(listener = log.live.name, "a connection to {address} cannot be forwarded: {why}");
            detection.not_forwarded();
            let flags = Flags::UPSTREAM_CONNECTION_FAILURE;
            log.write(down, &Entry { upstream: Some(&address), flags, attempts: 1, ..log.entry() });
            return Next::Reset;
        }
    };

    let denied = pin!(until_denied(current, tcp, log));
    let next = tokio::select! {
        biased;
        // Outside the mesh, no sidecar closes the connection when an intention denies it.
        () = Seldom::new(denied), if target.cluster.transport.is_none() => Next::Reset,
        next = detection.forward(down, &mut up, tcp.proxy.idle) => next,
    };

    target.stats.sent(up.sent);
    target.stats.received(up.received);
    log.write(down, &Entry { upstream: Some(&address), attempts: 1, ..log.entry() });
    if next == Next::Reset {
        up.reset();
    }
    next
}

/// What happens to a client's connection when its bytes are no longer passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Close,
    Reset,
    /// It speaks HTTP/1, and its next request goes to another endpoint.
    Moves,
    /// It speaks HTTP/2, and each of its streams gets an endpoint.
    Streams,
    /// Its listener now speaks HTTP, and serves its further requests.
    Requests,
}

/// The data of a client's TCP connection for the statistics and the access log.
struct Log<'a> {
    live: &'a ActiveListener,
    cluster: &'a str,
    caller: Option<&'a Peer>,
    begun: Instant,
    started: SystemTime,
    /// The remote and the local address of the client's connection.
    ends: Option<(NetAddr, NetAddr)>,
    addresses: Option<ClientAddresses>,
}

impl<'a> Log<'a> {
    fn begin(live: &'a ActiveListener, target: &'a Target, down: &Conn, caller: Option<&'a Peer>) -> Self {
        let ends = down.ends.map(|(remote, local)| (NetAddr::Ip(remote), NetAddr::Ip(local)));
        let cluster = &target.cluster.name;
        Self {
            live,
            cluster,
            caller,
            begun: Instant::now(),
            started: SystemTime::now(),
            ends,
            addresses: down.client_addresses(),
        }
    }

    fn entry(&self) -> Entry<'_> {
        Entry {
            cluster: Some(self.cluster),
            remote: self.ends.as_ref().map(|(remote, _)| remote),
            local: Some(self.ends.as_ref().map_or(&self.live.address, |(_, local)| local)),
            peer: self.caller,
            server_name: self.live.linked_server_name(),
            own: self.live.secured.as_ref().map(|(_, identity)| &identity.own),
            ..Entry::begun(self.started)
        }
    }

    /// Counts the connection's bytes, and writes its access log entry. Returns [`Next::Close`].
    fn write(&self, down: &mut Conn, entry: &Entry<'_>) -> Next {
        let bytes_received = std::mem::take(&mut down.received);
        let bytes_sent = std::mem::take(&mut down.sent);
        self.live.stats.received(bytes_received);
        self.live.stats.sent(bytes_sent);
        if self.live.logs.is_on() {
            self.live.logs.write(&Entry { bytes_received, bytes_sent, duration: self.begun.elapsed(), ..*entry });
        }
        Next::Close
    }
}

fn rbac_allows(tcp: &Tcp, caller: Option<&Peer>, addresses: Option<ClientAddresses>) -> bool {
    match (&tcp.rules, caller) {
        (None, _) => true,
        (Some(rules), Some(caller)) => rules.allows_connection(&caller.id),
        // A client without a certificate has no identity, so only address lists can allow it.
        (Some(rules), None) => rules.has_addresses() && rules.allows_client(addresses, None),
    }
}

/// Waits until the newest RBAC rules deny the client, the listener is removed, or it has an authorization service that
/// `first`, its configuration at the beginning of the connection, has not asked.
async fn until_denied(current: &ListenerHandle, first: &Tcp, log: &Log<'_>) {
    let caller = log.caller;
    let was_asked = |cluster: &str| first.proxy.authorizers.iter().any(|asked| asked.cluster == cluster);
    loop {
        let Some(live) = current.get().filter(|live| !live.closes_connections()) else { return };
        let Service::Tcp(tcp) = &live.service else { return };

        // Look up the next expiry of a rule before the verdict, so that none can pass unnoticed in between.
        let next_expiry = tcp.rules.as_ref().zip(caller).and_then(|(rules, caller)| rules.next_end(&caller.id));
        if !rbac_allows(tcp, caller, log.addresses)
            || !tcp.proxy.authorizers.iter().all(|authorizer| was_asked(&authorizer.cluster))
        {
            return;
        }
        current.changed_within(next_expiry).await;
    }
}
