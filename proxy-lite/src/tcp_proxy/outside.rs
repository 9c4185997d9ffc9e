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
use crate::access_log::agent::{self, Outcome};
use crate::access_log::{Entry, Flags};
use crate::address::NetAddr;
use crate::clock;
use crate::conn::{Conn, HalfClose, tunnel};
use crate::inspect::{INSPECTED_MAX, Unparsed, host, proxy_header};
use crate::listener::{ListenerHandle, Service, Tcp};
use crate::upstream::{Connected, Target, Want, connect};

/// How long a silent client waits before the hosts of the rules are resolved, and before it is refused.
const SILENCE: Duration = Duration::from_millis(100);
const NAME_MAX: Duration = Duration::from_secs(1);

/// How long a terminating gateway waits for the address that a caller's application has called.
const HEADER_MAX: Duration = Duration::from_secs(10);

/// The number of addresses of a name that are tried.
const TRIES_MAX: usize = 3;

/// What the first bytes of a connection say.
enum First {
    Name(String),
    NoName,
    /// The client has sent nothing, or not enough.
    Silent,
    /// One of the connections was reset.
    Failed,
}

/// Serves the connection of a sidecar at a terminating gateway.
pub(super) async fn serve_caller(
    down: &mut Conn,
    to: (&Log<'_>, &Target),
    tcp: &Tcp,
    current: &ListenerHandle,
) -> Next {
    let header = async {
        loop {
            match proxy_header::read(&down.input) {
                Err(Unparsed::Incomplete) if down.input.len() < INSPECTED_MAX => {}
                header => return header.ok(),
            }
            down.fill().await.ok().filter(|read| *read > 0)?;
        }
    };
    let Ok(Some(header)) = timeout(HEADER_MAX, header).await else { return to.0.write(down, &to.0.entry()) };
    down.consume(header.length);
    // No network lets a caller reach the gateway's own machine, or the metadata service of its cloud.
    let is_safe = |called: &SocketAddr| {
        addresses::is_outside(called.ip().to_canonical())
            || newest(current).is_some_and(|rules| !rules.allows(about(*called, None)))
    };
    down.called = header.ends.map(|(_, called)| called).filter(is_safe);
    serve(down, to, tcp, current).await.break_value().unwrap_or(Next::Close)
}

/// `Continue`: the connection goes to this cluster of a terminating gateway.
pub(super) async fn serve(
    down: &mut Conn,
    (log, target): (&Log<'_>, &Target),
    tcp: &Tcp,
    current: &ListenerHandle,
) -> ControlFlow<Next, Arc<Target>> {
    let Some((called, rules)) = down.called.zip(newest(current)) else { return Break(Next::Close) };
    let called = SocketAddr::new(called.ip().to_canonical(), called.port());
    // The caller's own sidecar reports a connection that passes a gateway.
    let tell: Tell = if log.caller.is_some() { |_, _, _| {} } else { agent::outside };
    let mut early = None;
    let first = if gateway(&rules, called, None).is_some() && !rules.at(called.port()).any(|it| it.pattern.is_name()) {
        First::NoName
    } else if is_open(&rules, called) {
        early = Some(open(target, called).await);
        match early.as_mut().and_then(Option::as_mut) {
            Some(up) => tokio::select! {
                biased;
                first = first_bytes(down, !rules.allows_all()) => first,
                read = up.fill() => read.map_or(First::Failed, |_| First::NoName),
                () = sleep(agent::REPORT_AGAIN) => First::NoName,
            },
            None => within(Duration::ZERO, down).await,
        }
    } else {
        within(SILENCE, down).await
    };
    if matches!(first, First::Failed) {
        early.flatten().into_iter().for_each(Conn::reset);
        log.write(down, &log.entry());
        return Break(Next::Reset);
    }
    // A silent client may have waited long.
    let rules = newest(current).unwrap_or(rules);
    let name = name(down, first, (&rules, called), early.is_some()).await;
    if let Some(cluster) = gateway(&rules, called, name.as_deref()) {
        // The cluster of an exact host tells the gateway where to connect, and counts the connection as any upstream does.
        if rules.deciding(about(called, name.as_deref())).is_some_and(|rule| rule.pattern.is_range()) {
            tell(called, name.as_deref(), Outcome::Opened);
            down.input.splice(..0, proxy_header::write(true, Some((called, called))));
        }
        return gateway_cluster(current, cluster).map_or(Break(Next::Reset), Continue);
    }
    let candidates = candidates(&rules, called, name.as_deref()).await;
    if candidates.is_empty() {
        tracing::debug!(listener = log.live.name, name, "a connection to {called} is refused");
        tell(called, name.as_deref(), Outcome::Refused);
        log.write(down, &Entry { termination: Some("outside_denied"), ..log.entry() });
        return Break(Next::Reset);
    }
    let is_verified = Rc::new(Cell::new(candidates != [called.ip()]));
    spawn_local(report(tell, Arc::clone(&rules), called, name.clone(), Rc::clone(&is_verified)));
    let mut opened = early.filter(|_| candidates[0] == called.ip());
    let mut address = called;
    for other in &candidates[usize::from(opened.is_some())..] {
        if opened.as_ref().is_none_or(Option::is_none) {
            address.set_ip(*other);
            opened = Some(open(target, address).await);
        }
    }
    let address = NetAddr::Ip(address);
    let entry = Entry { upstream: Some(&address), attempts: 1, ..log.entry() };
    let Some(mut up) = opened.flatten() else {
        log.write(down, &Entry { flags: Flags::UPSTREAM_CONNECTION_FAILURE, ..entry });
        return Break(Next::Reset);
    };
    let mut unobserved = ();
    let has_failed = tokio::select! {
        biased;
        () = until_denied((current, tell), (called, name), rules, &is_verified) => true,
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

/// Reports a connection to the agent.
type Tell = fn(SocketAddr, Option<&str>, Outcome);

/// The cluster of the terminating gateway that an allowed connection has to pass.
fn gateway<'a>(rules: &'a Rules, called: SocketAddr, name: Option<&str>) -> Option<&'a str> {
    rules.deciding(about(called, name)).filter(|rule| rule.is_allowed)?.via.as_deref()
}

fn gateway_cluster(current: &ListenerHandle, name: &str) -> Option<Arc<Target>> {
    let Service::Tcp(tcp) = &current.get()?.service else { return None };
    tcp.target_named(name).filter(|target| target.cluster.name == name).map(|target| Arc::clone(target.member()))
}

const fn about(called: SocketAddr, name: Option<&str>) -> Called<'_> {
    Called { name, address: Some(called.ip()), port: called.port() }
}

/// The rules of the listener, without the grants that have ended.
fn newest(current: &ListenerHandle) -> Option<Arc<Rules>> {
    let Service::Tcp(tcp) = &current.get()?.service else { return None };
    let rules = tcp.proxy.outside.as_ref()?;
    let now = u64::try_from(clock::since_1970().as_millis()).ok()?;
    Some(if rules.next_end().is_some_and(|end| end <= now) { Arc::new(rules.at_time(now)) } else { Arc::clone(rules) })
}

async fn open(target: &Target, address: SocketAddr) -> Option<Conn> {
    let connected = connect(target, (&NetAddr::Ip(address), None), Want::Raw, None).await;
    target.stats.connected(connected.is_ok());
    let connected =
        connected.inspect_err(|why| tracing::debug!("a connection to {address} cannot be forwarded: {why}"));
    let (Connected::Single(up) | Connected::Shared(up, _)) = connected.ok()?;
    Some(up)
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
fn is_open(rules: &Rules, called: SocketAddr) -> bool {
    // A firewall may drop the packets that go around a gateway.
    let has_gateway = |rule: &Rule| rule.via.is_some() && rule.pattern.is_name();
    if gateway(rules, called, None).is_some() || rules.at(called.port()).any(has_gateway) {
        return false;
    }
    let has_address = |name| addresses::known(name).contains(&called.ip());
    let is_harmless = |(name, is_allowed)| is_allowed || (addresses::was_asked(name, RECENT) && !has_address(name));
    (rules.allows(about(called, None)) && hosts(rules, called.port()).all(is_harmless))
        || hosts(rules, called.port()).any(|(name, is_allowed)| is_allowed && has_address(name))
}

/// Reads until the bytes show a name or that there is none. Unless it `waits`, the first bytes decide.
async fn first_bytes(down: &mut Conn, waits: bool) -> First {
    loop {
        match host::name(&down.input) {
            Ok(name) => return First::Name(name),
            Err(Unparsed::Incomplete) if down.input.is_empty() || (waits && down.input.len() < INSPECTED_MAX) => {}
            Err(_) => return First::NoName,
        }
        let limit = if down.input.is_empty() { Duration::MAX } else { NAME_MAX };
        match timeout(limit, down.fill()).await {
            Ok(Ok(1..)) => {}
            Ok(Err(_)) => return First::Failed,
            Ok(Ok(0)) | Err(_) => return First::NoName,
        }
    }
}

async fn within(limit: Duration, down: &mut Conn) -> First {
    timeout(limit, first_bytes(down, true)).await.unwrap_or(First::Silent)
}

/// The name that the client has given, or else that of a rule whose host has the called address.
async fn name(down: &mut Conn, first: First, (rules, called): (&Rules, SocketAddr), is_open: bool) -> Option<String> {
    let is_allowed = rules.allows(about(called, None));
    let claim = match first {
        First::Name(name) => name,
        _ if is_open && is_allowed => return None,
        First::NoName | First::Failed => return host_at(rules, called).await,
        First::Silent => {
            let host = host_at(rules, called).await;
            let limit = if host.is_none() && !is_allowed { NAME_MAX } else { Duration::ZERO };
            let First::Name(name) = within(limit, down).await else { return host };
            name
        }
    };
    Some(if is_open { claim } else { unhidden(rules, called, claim).await })
}

/// The name by which a claim is judged. A name that no rule has must not hide the address of a restricted host.
async fn unhidden(rules: &Rules, called: SocketAddr, claim: String) -> String {
    let is_unlisted = rules.deciding(about(called, Some(&claim))).is_none_or(|rule| !rule.pattern.is_name());
    let may_hide = is_unlisted && rules.allows(about(called, None)) && restricts_name(rules, called.port());
    if may_hide && !addresses::resolve(&claim, called.ip(), URGENT).await.contains(&called.ip()) {
        return host_at(rules, called).await.unwrap_or(claim);
    }
    claim
}

/// The host of a rule that has this address. An allowed one goes first.
async fn host_at(rules: &Rules, called: SocketAddr) -> Option<String> {
    let all = Vec::from_iter(hosts(rules, called.port()));
    let find = || {
        let matching = all.iter().filter(|(name, _)| addresses::known(name).contains(&called.ip()));
        matching.max_by_key(|(_, is_allowed)| *is_allowed)
    };
    let is_found = || find().is_some_and(|(_, is_allowed)| *is_allowed);
    let mut lookups = JoinSet::new();
    let needs_host = !rules.allows(about(called, None));
    for (name, is_allowed) in if is_found() { &[][..] } else { &all } {
        let name = (*name).to_owned();
        let within = if *is_allowed && needs_host { URGENT } else { RECENT };
        if !addresses::was_asked(&name, within) {
            lookups.spawn_local(async move { addresses::resolve(&name, called.ip(), within).await });
        }
    }
    while lookups.join_next().await.is_some() && !is_found() {}
    find().map(|(name, _)| (*name).to_owned())
}

/// The addresses that a connection may reach, in the order in which they are tried; none if it is refused.
async fn candidates(rules: &Rules, called: SocketAddr, name: Option<&str>) -> Vec<IpAddr> {
    if !rules.allows(about(called, name)) {
        return Vec::new();
    }
    let is_direct = rules.allows(about(called, None)) && gateway(rules, called, None).is_none();
    let needs_name = !is_direct || restricts_name(rules, called.port());
    let rule = rules.deciding(about(called, name)).filter(|rule| needs_name && rule.pattern.is_name());
    let Some((name, rule)) = name.zip(rule) else { return vec![called.ip()] };
    let mut all = addresses::resolve(name, called.ip(), URGENT).await;
    // An operator has chosen an exact host, but anybody may have chosen a name below a wildcard.
    all.retain(|address| {
        addresses::is_outside(*address) || (*address == called.ip() && matches!(rule.pattern, Pattern::Host(_)))
    });
    if all.contains(&called.ip()) {
        return vec![called.ip()];
    }
    all.truncate(TRIES_MAX);
    all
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
        let all = addresses::resolve(&name, called.ip(), RECENT).await;
        is_verified.set(all.contains(&called.ip()));
        if is_verified.get() || all.into_iter().any(addresses::is_outside) {
            return Some(name);
        }
    }
    host_at(rules, called).await
}

/// Reports a new connection, which does not wait for the lookups.
async fn report(tell: Tell, rules: Arc<Rules>, called: SocketAddr, name: Option<String>, is_verified: Rc<Cell<bool>>) {
    tell(called, reported_name(&rules, called, name, &is_verified).await.as_deref(), Outcome::Opened);
}

/// Reports a connection every minute, and returns when the rules deny it. A name allows it only if it `is_verified` that the
/// connection has reached an address of that name.
async fn until_denied(
    (current, tell): (&ListenerHandle, Tell),
    (called, claim): (SocketAddr, Option<String>),
    mut judged: Arc<Rules>,
    is_verified: &Cell<bool>,
) {
    let mut pause = std::pin::pin!(sleep(agent::REPORT_AGAIN));
    while let Some(rules) = newest(current) {
        if rules == judged && !pause.is_elapsed() {
            let end = rules.next_end().map(|end| Duration::from_millis(end).saturating_sub(clock::since_1970()));
            tokio::select! {
                () = current.changed_within(end) => {}
                () = &mut pause => {}
            }
            continue;
        }
        pause.set(sleep(agent::REPORT_AGAIN));
        let name = match reported_name(&rules, called, claim.clone(), is_verified).await {
            Some(name) if !is_verified.get() => Some(unhidden(&rules, called, name).await),
            name => name,
        };
        let is_proven = name != claim || is_verified.get() || rules.allows(about(called, None));
        let has_gateway = gateway(&rules, called, name.as_deref()).is_some();
        if !rules.allows(about(called, name.as_deref())) || !is_proven || has_gateway {
            return tell(called, name.as_deref(), Outcome::Refused);
        }
        tell(called, name.as_deref(), Outcome::StillOpen);
        judged = rules;
    }
}
