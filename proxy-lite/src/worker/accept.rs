//! Accepts the connections of clients, applies the limits of a gateway, and selects the filter chain.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::{timeout, timeout_at};
use weft_names::gateway_path::PathName;
use weft_names::on_demand::WAIT_MS;

use super::connection::{NewConnection, serve, serve_tcp};
use super::spread::{Accepted, Assigned, Spread};
use super::{Shared, Socket, first_bytes, probes};
use crate::address::NetAddr;
use crate::clients::{AddressOf, Client, Exceeded};
use crate::config::{self, ConnectionSource};
use crate::conn::{Conn, Stream};
use crate::demand::InUse;
use crate::listener::ListenerHandle;
use crate::seldom::Seldom;
use crate::stats::DownstreamEvent::{self, InspectionTimeout, InvalidProxyHeader, NoFilterChain};
use crate::tcp_proxy;

/// The pause after a client's connection could not be accepted, because the process has too many connections.
const PAUSE: Duration = Duration::from_millis(50);
/// How long an application may send nothing before its redirected connection counts as one without a server name.
const SERVER_NAME_MAX: Duration = Duration::from_secs(1);

/// Accepts the connections of a listener until `closed` is ready.
pub(super) async fn accept(
    socket: Rc<Socket>,
    mut spread: Spread,
    current: ListenerHandle,
    shared: Shared,
    mut closed: oneshot::Receiver<()>,
) {
    loop {
        let next = tokio::select! {
            accepted = socket.accept() => accepted.and_then(|accepted| spread.assign(accepted)),
            Some(handed) = spread.handed() => handed.map(Some),
            _ = &mut closed => break,
        };
        match next {
            Ok(Some((accepted, assigned))) => start(accepted, assigned, &current, &shared),
            // The connection was handed to another thread.
            Ok(None) => {}
            Err(error) => pause(&error).await,
        }
    }

    // The clients of these connections were accepted already, so no other process can serve them.
    spread.close();
    while let Some(handed) = spread.handed().await {
        if let Ok((accepted, assigned)) = handed {
            start(accepted, assigned, &current, &shared);
        }
    }
}

/// Starts the task that serves a client's new connection, or closes the connection if the listener does not take it.
fn start(accepted: Accepted, assigned: Option<Assigned>, current: &ListenerHandle, shared: &Shared) {
    let (stream, remote) = match accepted {
        Accepted::Tcp(stream, remote) => (stream, remote),
        Accepted::Unix(stream) => {
            let conn = Conn::new(Stream::Unix(stream));
            return spawn(shared, assigned, serve(conn, None, None, current.begun(), Rc::clone(&shared.pools)));
        }
    };
    let Some(live) = current.get() else { return };

    match &live.source {
        // The client's address is not among those that the listener allows.
        ConnectionSource::Sources(sources) if !sources.contain(remote.ip()) => {}
        ConnectionSource::Address
        | ConnectionSource::Sources(_)
        | ConnectionSource::Listener
        | ConnectionSource::ServerNames(_) => {
            let new = NewConnection::new(stream, remote, shared);
            spawn(shared, assigned, serve_direct(new, current.clone(), shared.clone()));
        }
        ConnectionSource::Redirected { uses_tproxy, .. } => {
            // The original destination. TPROXY keeps it as the local address; after NAT, the kernel has to be asked.
            let called = if *uses_tproxy { stream.local_addr().ok() } else { first_bytes::called(&stream, remote) };
            let Some(called) = called else { return };

            // A client that calls the listener itself would make the proxy call itself for ever.
            if NetAddr::Ip(called) == live.address || Some(called) == live.admission.ipv6 {
                return;
            }
            spawn(shared, assigned, serve_redirected(stream, remote, called, current.clone(), shared.clone()));
        }
    }
}

/// Runs the task of a connection. `assigned` counts the connection for this thread until the task ends.
fn spawn(shared: &Shared, assigned: Option<Assigned>, serving: impl Future<Output = ()> + 'static) {
    // The box keeps the large future from being in the task twice.
    let serving = Box::pin(serving);
    shared.connections.spawn_local(async move {
        serving.await;
        drop(assigned);
    });
}

/// Serves a connection that the kernel has redirected.
async fn serve_redirected(
    stream: TcpStream,
    remote: SocketAddr,
    called: SocketAddr,
    current: ListenerHandle,
    shared: Shared,
) {
    match timeout(Duration::from_millis(WAIT_MS), find_chain(&stream, called, &current, &shared)).await {
        Ok(Some((chain, _in_use))) => {
            let bound_source = crate::upstream::bound_source::of(remote, called);
            let new =
                NewConnection { called: Some(called), bound_source, ..NewConnection::new(stream, remote, &shared) };
            serve_tcp(new, chain.begun(), Rc::clone(&shared.pools)).await;
        }
        Ok(None) => {}
        Err(_) => tracing::warn!("closing a connection to {called}: the control plane has not sent its destination"),
    }
}

/// Finds the filter chain for a connection that was redirected from the address `called`, and waits if the control
/// plane has not sent it yet. Returns `None` if the proxy does not serve the address.
///
/// Some destinations are loaded on demand. For those, the returned guard keeps the destination subscribed.
async fn find_chain(
    stream: &TcpStream,
    called: SocketAddr,
    current: &ListenerHandle,
    shared: &Shared,
) -> Option<(ListenerHandle, Option<InUse>)> {
    let mut in_use = None;
    let mut server_name = None;
    loop {
        // Subscribe before reading the configuration, so that no update is missed.
        let configured = shared.demand.configured.notified();
        let live = current.get()?;
        let ConnectionSource::Redirected { chains, .. } = &live.source else { return None };
        if in_use.is_none() && chains.is_asked_for(called.ip()) {
            in_use = shared.demand.connect(called.ip());
        }

        // `None` means that only a later configuration can tell.
        let mut is_served = chains.serves(called);
        // The chains of this address are about to be removed, so no new connection may take them.
        if is_served.is_some() && shared.demand.is_leaving(called.ip()) {
            is_served = None;
        }

        match is_served {
            Some(false) => return None,
            Some(true) if server_name.is_none() && chains.needs_server_name(called) => {
                // Peek at the TLS server name once. The configuration may change meanwhile, so start over.
                let peeked = timeout(SERVER_NAME_MAX, first_bytes::server_name(stream)).await;
                server_name = Some(peeked.ok().flatten().unwrap_or_default());
                continue;
            }
            Some(true) => {
                let Some(chain) = chains.chain(called, server_name.as_deref().unwrap_or_default()) else {
                    // No chain matches, so the listener's default one applies.
                    return Some((current.clone(), in_use));
                };
                if let Some(chain) = shared.chains.borrow().get(&config::Listener::of_chain_named(&live.name, chain)) {
                    return Some((chain.clone(), in_use));
                }
            }
            None => {}
        }
        configured.await;
    }
}

/// Serves a connection that a client has made to the listener's own address: reads a PROXY protocol header if the
/// listener takes one, applies a gateway's limits for clients, and selects the filter chain. If a step closes the
/// connection, the reason is counted.
async fn serve_direct(mut new: NewConnection, current: ListenerHandle, shared: Shared) {
    let Some((admission, stats)) = current.get().map(|live| (live.admission, Arc::clone(&live.stats))) else { return };

    let served = async {
        // Until the header names the real client, the connection counts against the load balancer's address.
        if admission.has_proxy_protocol || admission.accepts_proxy_header {
            let balancer = admit(&shared, new.remote, AddressOf::LoadBalancer)?;
            let reading = timeout_at(new.deadline, first_bytes::proxy_header(&mut new.stream));
            let header = unless_evicted(balancer.as_deref(), pin!(reading)).await?.map_err(|_| InspectionTimeout)?;
            if header.is_none() && admission.has_proxy_protocol {
                return Err(InvalidProxyHeader);
            }
            if let Some((remote, local)) = header.and_then(|header| header.ends) {
                new.balancer = Some(Box::new(new.remote.ip()));
                new.remote = remote;
                new.called = Some(local);
            }
        }

        let address_kind = if admission.is_behind_proxies { AddressOf::Proxy } else { AddressOf::Client };
        let client = admit(&shared, new.remote, address_kind)?;
        new.client.clone_from(&client);

        // A gateway at its limits may evict this client at any time.
        let serving = pin!(async {
            let chain = timeout_at(new.deadline, select_chain(&mut new, &current, &shared)).await;
            let chain = chain.map_err(|_| InspectionTimeout)?.ok_or(NoFilterChain)?;
            if !probes::pass(&mut new, &current, &chain).await {
                serve_tcp(new, chain.begun(), Rc::clone(&shared.pools)).await;
            }
            Ok(())
        });
        unless_evicted(client.as_deref(), serving).await?
    };

    if let Err(event) = served.await {
        tracing::debug!(?event, "closing the connection of a client");
        stats.happened(event);
    }
}

/// Counts a connection for the limits of a gateway; `None`: the proxy is a sidecar.
fn admit(shared: &Shared, remote: SocketAddr, kind: AddressOf) -> Result<Option<Rc<Client>>, DownstreamEvent> {
    shared.clients.as_ref().map(|clients| clients.admit(remote.ip(), kind)).transpose().map_err(|limit| match limit {
        Exceeded::ConnectionsOfAddress => DownstreamEvent::Overflow,
        Exceeded::Connections => DownstreamEvent::GlobalOverflow,
        Exceeded::Memory => DownstreamEvent::Overload,
    })
}

async fn unless_evicted<T>(
    client: Option<&Client>,
    work: impl Future<Output = T> + Unpin,
) -> Result<T, DownstreamEvent> {
    let Some(client) = client else { return Ok(work.await) };
    let evicted = pin!(client.evicted());
    tokio::select! {
        biased;
        () = Seldom::new(evicted) => Err(DownstreamEvent::Evicted),
        result = work => Ok(result),
    }
}

/// The filter chain for the server name of a connection, or else the listener's own. `None`: nobody serves the name.
async fn select_chain(new: &mut NewConnection, current: &ListenerHandle, shared: &Shared) -> Option<ListenerHandle> {
    if !matches!(current.get()?.source, ConnectionSource::ServerNames(_)) {
        return Some(current.clone());
    }

    let hello = first_bytes::hello(&new.stream).await?;
    new.is_probe = hello.is_probe;
    let name = hello.server_name;
    loop {
        let configured = shared.demand.configured.notified();
        let live = current.get()?;
        let key = if let ConnectionSource::ServerNames(names) = &live.source { names.chain(&name) } else { None };
        let Some(key) = key else { return (!live.closes_connections()).then(|| current.clone()) };

        if let Some(chain) = shared.chains.borrow().get(&config::Listener::of_chain_named(&live.name, key)) {
            let path = PathName::parse(&name);
            if chain.get()?.is_by_server_name() {
                let cluster = path.map_or(name.as_str(), |path| path.cluster);
                new.target = Some(Arc::clone(shared.config.borrow().target(cluster)?));
                new.selector = path.map(|path| path.instance);
            } else if let Some(path) = path {
                new.selector = Some(path.gateway);
            } else if let Some(cluster) = chain.get()?.cluster_without_ring() {
                new.target = shared.config.borrow().target(&cluster).cloned();
            }
            return Some(chain.clone());
        }
        // The chain is new, and its routes or certificates have not arrived yet.
        configured.await;
    }
}

/// Serves the connections that the clusters of this thread open to internal listeners.
pub(super) async fn accept_internal(mut connections: mpsc::Receiver<(String, UnixStream)>, shared: Shared) {
    while let Some((name, stream)) = connections.recv().await {
        if let Some(listener) = shared.chains.borrow().get(&name) {
            let conn = Conn::new(Stream::Unix(stream));
            let listener = listener.begun();
            let pools = Rc::clone(&shared.pools);
            spawn_local(async move { tcp_proxy::serve(conn, None, None, listener, &Cell::default(), pools).await });
        }
    }
}

async fn pause(error: &io::Error) {
    tracing::warn!(%error, "a connection cannot be accepted");
    tokio::time::sleep(PAUSE).await;
}
