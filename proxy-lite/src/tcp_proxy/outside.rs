//! The connections of the application to hosts outside the mesh.
//!
//! ```text
//! called address ─allowed─> connect at once ─┐
//!        └─not known─> wait for a name ──────┴─> rules, with the name ─> an address of this name, the called one, or none
//! ```
//!
//! No byte passes before the rules have decided. A name is the claim of the client, so the proxy resolves it itself. A rule
//! may lead to a terminating gateway instead, which then does the same with the same bytes.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};
use weft_names::outside::{Called, Pattern, Rule, Rules};

use super::addresses::{self, RECENT, URGENT};
use super::{Log, Next};
use crate::access_log::agent::{self, EgressEvent};
use crate::access_log::{Entry, Flags};
use crate::address::NetAddr;
use crate::clock;
use crate::config::Endpoint;
use crate::conn::{Conn, HalfClose, tunnel};
use crate::inspect::{INSPECTED_MAX, Unparsed, client_hello, host, proxy_header};
use crate::listener::{ListenerHandle, Service, Tcp};
use crate::upstream::{Client, Connected, Target, Want, connect};

/// How long a silent client waits before the hosts of the rules are resolved, and before it is refused.
const SILENCE: Duration = Duration::from_millis(100);
const NAME_MAX: Duration = Duration::from_secs(1);

/// How long a terminating gateway waits for the address that a caller's application has called.
const HEADER_MAX: Duration = Duration::from_secs(10);

/// The number of addresses of a name that are tried.
const TRIES_MAX: usize = 3;

/// What the first bytes of a connection say.
enum FirstBytes {
    Name(String),
    NoName,
    /// The client has sent nothing, or not enough.
    Silent,
    /// One of the connections was reset.
    Failed,
}

/// A connection to the called address that is opened before the rules have decided, for servers that speak first.
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each connection")]
enum EarlyConnection {
    NotTried,
    Failed,
    Open(Conn),
}

impl EarlyConnection {
    fn into_open(self) -> Option<Conn> {
        if let Self::Open(conn) = self { Some(conn) } else { None }
    }
}

/// Reports connections to the agent, unless another proxy does so.
#[derive(Clone, Copy)]
struct Reporter {
    is_enabled: bool,
}

impl Reporter {
    fn report(self, called: SocketAddr, name: Option<&str>, event: EgressEvent) {
        if self.is_enabled {
            agent::outside(called, name, event);
        }
    }
}

/// Serves the connection of a sidecar at a terminating gateway, subject to the egress rules. It must begin with a PROXY
/// protocol header, which has the original destination of the sidecar's application.
pub(super) async fn serve_caller(
    down: &mut Conn,
    log: &Log<'_>,
    target: &Target,
    tcp: &Tcp,
    current: &ListenerHandle,
) -> Next {
    let read_header = async {
        loop {
            match proxy_header::read(&down.input) {
                Err(Unparsed::Incomplete) if down.input.len() < INSPECTED_MAX => {}
                header => return header.ok(),
            }
            if down.fill().await.ok()? == 0 {
                return None;
            }
        }
    };
    let Ok(Some(header)) = timeout(HEADER_MAX, read_header).await else { return log.write(down, &log.entry()) };
    down.consume(header.length);

    // A rule for a network must not let a caller reach the gateway's own machine or its cloud's metadata service.
    // Such an address is dropped, which closes the connection, unless only a host name could allow it.
    let is_safe = |called: &SocketAddr| {
        addresses::is_outside(called.ip().to_canonical())
            || current_rules(current).is_some_and(|rules| !rules.allows(destination(*called, None)))
    };
    down.called = header.ends.map(|(_, called)| called).filter(is_safe);

    match serve(down, log, target, tcp, current).await {
        Break(next) => next,
        // A gateway passes no connection on to another one.
        Continue(_) => Next::Close,
    }
}

/// Applies the egress rules to a connection, and forwards it if they allow it. Returns `Break` when the connection is
/// finished, or `Continue` with the cluster of a terminating gateway to which the caller has to forward it.
///
/// `down` is the client's connection, and `called` its original destination. Reports go to the agent.
pub(super) async fn serve(
    down: &mut Conn,
    log: &Log<'_>,
    target: &Target,
    tcp: &Tcp,
    current: &ListenerHandle,
) -> ControlFlow<Next, Arc<Target>> {
    let Some((called, rules)) = down.called.zip(current_rules(current)) else { return Break(Next::Close) };
    let called = SocketAddr::new(called.ip().to_canonical(), called.port());
    // A connection that passes a gateway is reported by the caller's own sidecar.
    let reporter = Reporter { is_enabled: log.caller.is_none() };

    // Look for a host name in the client's first bytes. If the rules permit, `inspect` already connects to `called`
    // (the early connection), so that the wait also ends if the server speaks first.
    let mut early = EarlyConnection::NotTried;
    let first = inspect(down, target, &rules, called, &mut early).await;
    if matches!(first, FirstBytes::Failed) {
        if let EarlyConnection::Open(up) = early {
            up.reset();
        }
        log.write(down, &log.entry());
        return Break(Next::Reset);
    }
    // The rules may have changed while a silent client was waited for.
    let rules = current_rules(current).unwrap_or(rules);
    let has_connected_early = !matches!(early, EarlyConnection::NotTried);
    // If the client names no host, this may use DNS to find a host of the rules that has the called address.
    let name = host_name(down, first, &rules, called, has_connected_early).await;

    // A rule may lead through a gateway. An exact host has a cluster of its own, which tells the gateway where to
    // connect and counts the connection. For a range, that takes a PROXY protocol header and a report.
    if let Some(cluster) = gateway(&rules, called, name.as_deref()) {
        if rules.deciding(destination(called, name.as_deref())).is_some_and(|rule| rule.pattern.is_range()) {
            reporter.report(called, name.as_deref(), EgressEvent::Opened);
            down.input.splice(..0, proxy_header::write(true, Some((called, called))));
        }
        return gateway_cluster(current, cluster).map_or(Break(Next::Reset), Continue);
    }

    // This enforces the rules: a denied connection has no candidates. If the decision depends on the name, which is
    // only the client's claim, the candidates come from DNS and need not include the called address.
    let candidates = candidates(&rules, called, name.as_deref()).await;
    if candidates.is_empty() {
        tracing::debug!(listener = log.live.name, name, "a connection to {called} is refused");
        reporter.report(called, name.as_deref(), EgressEvent::Refused);
        log.write(down, &Entry { termination: Some("outside_denied"), ..log.entry() });
        return Break(Next::Reset);
    }
    // Any other address than the called one comes from the proxy's own lookup, so it belongs to the name.
    let is_verified = Rc::new(Cell::new(candidates != [called.ip()]));
    spawn_local(report_opened(reporter, Arc::clone(&rules), called, name.clone(), Rc::clone(&is_verified)));

    // Try the allowed addresses in order. The early connection counts as the attempt for the called one.
    let is_first_tried = has_connected_early && candidates[0] == called.ip();
    let mut opened = early.into_open();
    if !is_first_tried {
        opened = None;
    }
    let mut address = called;
    for candidate in &candidates[usize::from(is_first_tried)..] {
        if opened.is_some() {
            break;
        }
        address.set_ip(*candidate);
        opened = open(target, address, Client::bound(down)).await;
    }
    let address = NetAddr::Ip(address);
    let entry = Entry { upstream: Some(&address), attempts: 1, ..log.entry() };
    let Some(mut up) = opened else {
        log.write(down, &Entry { flags: Flags::UPSTREAM_CONNECTION_FAILURE, ..entry });
        return Break(Next::Reset);
    };

    // Copy bytes in both directions, for as long as the rules allow the connection.
    let mut unobserved = ();
    let has_failed = tokio::select! {
        biased;
        () = until_denied(current, reporter, called, name, rules, &is_verified) => true,
        ended = tunnel(down, &mut up, tcp.proxy.idle, HalfClose::Allowed, &mut unobserved) => ended.is_err(),
    };

    target.stats.sent(up.sent);
    target.stats.received(up.received);
    log.write(down, &entry);
    if has_failed {
        up.reset();
        return Break(Next::Reset);
    }
    Break(Next::Close)
}

/// Looks for a host name in the client's first bytes. If the rules permit, it connects to the called address first and
/// leaves the result in `early`, so that the wait also ends when the server speaks.
async fn inspect(
    down: &mut Conn,
    target: &Target,
    rules: &Rules,
    called: SocketAddr,
    early: &mut EarlyConnection,
) -> FirstBytes {
    // The address leads to a gateway, and no name could change that.
    if gateway(rules, called, None).is_some() && !rules.at(called.port()).any(|rule| rule.pattern.is_name()) {
        return FirstBytes::NoName;
    }
    if !may_connect_early(rules, called) {
        return first_bytes_within(SILENCE, down).await;
    }

    *early = open(target, called, Client::bound(down)).await.map_or(EarlyConnection::Failed, EarlyConnection::Open);
    let EarlyConnection::Open(up) = early else { return first_bytes_within(Duration::ZERO, down).await };
    tokio::select! {
        biased;
        first = first_bytes(down, !rules.allows_all()) => first,
        read = up.fill() => if read.is_ok() { FirstBytes::NoName } else { FirstBytes::Failed },
        () = sleep(agent::REPORT_AGAIN) => FirstBytes::NoName,
    }
}

/// The cluster of the terminating gateway that an allowed connection has to pass.
fn gateway<'a>(rules: &'a Rules, called: SocketAddr, name: Option<&str>) -> Option<&'a str> {
    rules.deciding(destination(called, name)).filter(|rule| rule.is_allowed)?.via.as_deref()
}

fn gateway_cluster(current: &ListenerHandle, name: &str) -> Option<Arc<Target>> {
    let Service::Tcp(tcp) = &current.get()?.service else { return None };
    tcp.target_named(name).filter(|target| target.cluster.name == name).map(|target| Arc::clone(target.member()))
}

const fn destination(called: SocketAddr, name: Option<&str>) -> Called<'_> {
    Called { name, address: Some(called.ip()), port: called.port() }
}

/// The rules of the listener, without the grants that have ended.
fn current_rules(current: &ListenerHandle) -> Option<Arc<Rules>> {
    let Service::Tcp(tcp) = &current.get()?.service else { return None };
    let rules = tcp.proxy.outside.as_ref()?;
    let now = u64::try_from(clock::since_1970().as_millis()).ok()?;
    Some(if rules.next_end().is_some_and(|end| end <= now) { Arc::new(rules.at_time(now)) } else { Arc::clone(rules) })
}

async fn open(target: &Target, address: SocketAddr, client: Option<Client>) -> Option<Conn> {
    let connected = connect(target, &Endpoint::at(NetAddr::Ip(address)), Want::Raw, client).await;
    target.stats.connected(connected.is_ok());
    let connected =
        connected.inspect_err(|why| tracing::debug!("a connection to {address} cannot be forwarded: {why}"));
    let (Connected::Single(conn) | Connected::Shared { conn, .. }) = connected.ok()?;
    Some(conn)
}

/// The exact hosts of the rules at a port, and whether each is allowed.
fn hosts(rules: &Rules, port: u16) -> impl Iterator<Item = (&str, bool)> {
    rules.at(port).filter_map(|rule| {
        if let Pattern::Host(name) = &rule.pattern { Some((name.as_str(), rule.is_allowed)) } else { None }
    })
}

/// Whether a name at this port is denied, or a host has to be called through a gateway.
fn restricts_name(rules: &Rules, port: u16) -> bool {
    rules.denies_name(port) || rules.at(port).any(|rule| rule.via.is_some() && !rule.pattern.is_range())
}

/// Whether the proxy may connect to an address before it knows a name, so that a server that speaks first does not wait.
fn may_connect_early(rules: &Rules, called: SocketAddr) -> bool {
    // A firewall may drop the packets that go around a gateway.
    let has_gateway = |rule: &Rule| rule.via.is_some() && rule.pattern.is_name();
    if gateway(rules, called, None).is_some() || rules.at(called.port()).any(has_gateway) {
        return false;
    }

    // Either the address is allowed and no denied host is known to have it, or an allowed host has it.
    let has_address = |name| addresses::known(name).contains(&called.ip());
    let is_harmless = |(name, is_allowed)| is_allowed || (addresses::was_asked(name, RECENT) && !has_address(name));
    (rules.allows(destination(called, None)) && hosts(rules, called.port()).all(is_harmless))
        || hosts(rules, called.port()).any(|(name, is_allowed)| is_allowed && has_address(name))
}

/// Reads until the bytes show a name or that there is none. Unless it `waits`, the first bytes decide.
async fn first_bytes(down: &mut Conn, waits: bool) -> FirstBytes {
    loop {
        match host::name(&down.input) {
            Ok(name) => return FirstBytes::Name(name),
            Err(Unparsed::Incomplete) if down.input.is_empty() || (waits && down.input.len() < INSPECTED_MAX) => {}
            Err(_) => return FirstBytes::NoName,
        }
        let limit = if down.input.is_empty() { Duration::MAX } else { NAME_MAX };
        match timeout(limit, down.fill()).await {
            Ok(Ok(1..)) => {}
            Ok(Err(_)) => return FirstBytes::Failed,
            Ok(Ok(0)) | Err(_) => return FirstBytes::NoName,
        }
    }
}

async fn first_bytes_within(limit: Duration, down: &mut Conn) -> FirstBytes {
    timeout(limit, first_bytes(down, true)).await.unwrap_or(FirstBytes::Silent)
}

/// The name that the client has given, or else that of a rule whose host has the called address.
async fn host_name(
    down: &mut Conn,
    first: FirstBytes,
    rules: &Rules,
    called: SocketAddr,
    has_connected_early: bool,
) -> Option<String> {
    let is_allowed = rules.allows(destination(called, None));
    let claim = match first {
        FirstBytes::Name(name) => name,
        _ if has_connected_early && is_allowed => return None,
        FirstBytes::NoName | FirstBytes::Failed => return host_at(rules, called).await,
        FirstBytes::Silent => {
            let host = host_at(rules, called).await;
            let limit = if host.is_none() && !is_allowed { NAME_MAX } else { Duration::ZERO };
            let FirstBytes::Name(name) = first_bytes_within(limit, down).await else { return host };
            name
        }
    };

    // With ECH, the claim may hide a denied host. The address must never allow such a connection, because any other host
    // can share it, and browsers send the extension to all hosts.
    let may_be_denied = is_allowed && !has_connected_early && rules.denies_name(called.port());
    if may_be_denied
        && is_unlisted(rules, called, &claim)
        && client_hello::may_hide_name(&down.input)
        && let Some(host) = host_at(rules, called).await
        && !rules.allows(destination(called, Some(&host)))
    {
        return Some(host);
    }
    Some(if has_connected_early { claim } else { effective_name(rules, called, claim).await })
}

fn is_unlisted(rules: &Rules, called: SocketAddr, name: &str) -> bool {
    rules.deciding(destination(called, Some(name))).is_none_or(|rule| !rule.pattern.is_name())
}

/// The name by which a claim is judged. A name that no rule has must not hide the address of a restricted host.
async fn effective_name(rules: &Rules, called: SocketAddr, claim: String) -> String {
    let may_hide = is_unlisted(rules, called, &claim)
        && rules.allows(destination(called, None))
        && restricts_name(rules, called.port());
    if may_hide && !addresses::resolve(&claim, called.ip(), URGENT).await.contains(&called.ip()) {
        return host_at(rules, called).await.unwrap_or(claim);
    }
    claim
}

/// Finds an exact host of the rules that resolves to the called address, preferring an allowed one.
async fn host_at(rules: &Rules, called: SocketAddr) -> Option<String> {
    let hosts: Vec<_> = hosts(rules, called.port()).collect();
    let best_match = || {
        let matching = hosts.iter().filter(|(name, _)| addresses::known(name).contains(&called.ip()));
        matching.max_by_key(|(_, is_allowed)| *is_allowed)
    };
    let has_allowed_match = || best_match().is_some_and(|(_, is_allowed)| *is_allowed);

    // Refresh outdated DNS answers in parallel. They must be fresher if the connection depends on a match.
    let mut lookups = JoinSet::new();
    if !has_allowed_match() {
        let needs_host = !rules.allows(destination(called, None));
        for (name, is_allowed) in &hosts {
            let name = (*name).to_owned();
            let age_max = if *is_allowed && needs_host { URGENT } else { RECENT };
            if !addresses::was_asked(&name, age_max) {
                lookups.spawn_local(async move { addresses::resolve(&name, called.ip(), age_max).await });
            }
        }
    }

    while lookups.join_next().await.is_some() {
        if has_allowed_match() {
            break;
        }
    }
    best_match().map(|(name, _)| (*name).to_owned())
}

/// The addresses that a connection may reach, in the order in which they are tried; none if it is refused.
async fn candidates(rules: &Rules, called: SocketAddr, name: Option<&str>) -> Vec<IpAddr> {
    if !rules.allows(destination(called, name)) {
        return Vec::new();
    }

    let is_direct = rules.allows(destination(called, None)) && gateway(rules, called, None).is_none();
    let needs_name = !is_direct || restricts_name(rules, called.port());
    let rule = rules.deciding(destination(called, name)).filter(|rule| needs_name && rule.pattern.is_name());
    let Some((name, rule)) = name.zip(rule) else { return vec![called.ip()] };

    // The name is only the client's claim, so the connection goes to an address that the name really has.
    let mut resolved = addresses::resolve(name, called.ip(), URGENT).await;
    // An operator has chosen an exact host, but anybody may have chosen a name below a wildcard.
    resolved.retain(|address| {
        addresses::is_outside(*address) || (*address == called.ip() && matches!(rule.pattern, Pattern::Host(_)))
    });
    if resolved.contains(&called.ip()) {
        return vec![called.ip()];
    }
    resolved.truncate(TRIES_MAX);
    resolved
}

/// The name under which a rule could allow a connection: its own, if that can be resolved, or that of a host with its address.
async fn reported_name(
    rules: &Rules,
    called: SocketAddr,
    name: Option<String>,
    is_verified: &Cell<bool>,
) -> Option<String> {
    if let Some(name) = name {
        if is_verified.get() {
            return Some(name);
        }
        let resolved = addresses::resolve(&name, called.ip(), RECENT).await;
        is_verified.set(resolved.contains(&called.ip()));
        if is_verified.get() || resolved.into_iter().any(addresses::is_outside) {
            return Some(name);
        }
    }
    host_at(rules, called).await
}

/// Reports a new connection, which does not wait for the lookups.
async fn report_opened(
    reporter: Reporter,
    rules: Arc<Rules>,
    called: SocketAddr,
    name: Option<String>,
    is_verified: Rc<Cell<bool>>,
) {
    let name = reported_name(&rules, called, name, &is_verified).await;
    reporter.report(called, name.as_deref(), EgressEvent::Opened);
}

/// Checks and reports an open connection every minute, and whenever the rules differ from those that `judged` it last.
/// Returns when they deny it or demand a gateway for it, or when the listener is gone.
///
/// `claim` is the connection's host name. `is_verified` says that the connection has reached an address of that name.
async fn until_denied(
    current: &ListenerHandle,
    reporter: Reporter,
    called: SocketAddr,
    claim: Option<String>,
    mut judged: Arc<Rules>,
    is_verified: &Cell<bool>,
) {
    let mut next_report = std::pin::pin!(sleep(agent::REPORT_AGAIN));
    while let Some(rules) = current_rules(current) {
        // Sleep until the next report, a new configuration, or the end of a temporary grant.
        if rules == judged && !next_report.is_elapsed() {
            let end = rules.next_end().map(|end| Duration::from_millis(end).saturating_sub(clock::since_1970()));
            tokio::select! {
                () = current.changed_within(end) => {}
                () = &mut next_report => {}
            }
            continue;
        }
        next_report.set(sleep(agent::REPORT_AGAIN));

        // Check the claim against DNS, which may set `is_verified`. A missing or unverified claim may be replaced by a
        // host of the rules that resolves to the called address.
        let name = match reported_name(&rules, called, claim.clone(), is_verified).await {
            Some(name) if !is_verified.get() => Some(effective_name(&rules, called, name).await),
            name => name,
        };
        // An unverified claim alone does not keep the connection open.
        let is_proven = name != claim || is_verified.get() || rules.allows(destination(called, None));
        let has_gateway = gateway(&rules, called, name.as_deref()).is_some();
        if !rules.allows(destination(called, name.as_deref())) || !is_proven || has_gateway {
            return reporter.report(called, name.as_deref(), EgressEvent::Refused);
        }

        reporter.report(called, name.as_deref(), EgressEvent::StillOpen);
        judged = rules;
    }
}
