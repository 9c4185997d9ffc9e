//! The limits for the clients of a gateway. All worker threads share one table of the open connections. At a limit for
//! the whole gateway, the address that uses the most loses a connection, so that the others are still served.

mod table;

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use weft_metrics::limits::{Measure, Usage, watched};

pub(crate) use table::Exceeded;

use crate::clock;
use table::{Slot, Table};

/// The memory of a connection or an HTTP/2 stream without its buffers.
pub(crate) const BASE_MEMORY: usize = 8 << 10;
/// The table counts memory in steps of this size, so that small requests do not need its lock.
const STEP: usize = 16 << 10;

/// What the clients of a gateway may use. A count or rate of 0 is no limit.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    pub connections: usize,
    /// `None`: the default of the listener.
    pub connections_per_address: Option<usize>,
    /// The TLS handshakes of one address in a second; `None`: the default of the listener.
    pub handshake_rate: Option<u32>,
    /// The time for the PROXY header and the TLS handshake together.
    pub handshake_timeout: Duration,
    pub header_timeout: Duration,
    /// The bytes per second that the body of a request needs at least.
    pub body_rate: u32,
    /// The bytes that all connections together may occupy.
    pub memory: usize,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            connections: 30_000,
            connections_per_address: None,
            handshake_rate: None,
            handshake_timeout: Duration::from_secs(10),
            header_timeout: Duration::from_secs(30),
            body_rate: 100,
            memory: 1 << 30,
        }
    }
}

/// Whom the address of a connection stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AddressOf {
    Client,
    /// Another proxy with many clients. Only the limits for each address apply that the user has set.
    Proxy,
    /// A load balancer that has not named its client yet. No limit for each address applies.
    LoadBalancer,
}

impl ClientLimits {
    /// The connections that one address may have, and its TLS handshakes in a second.
    fn per_address(&self, kind: AddressOf) -> (usize, u32) {
        match kind {
            AddressOf::Client => (self.connections_per_address.unwrap_or(4096), self.handshake_rate.unwrap_or(500)),
            AddressOf::Proxy => (self.connections_per_address.unwrap_or(0), self.handshake_rate.unwrap_or(0)),
            AddressOf::LoadBalancer => (0, 0),
        }
    }
}

/// The clients of all listeners of a gateway.
pub(crate) struct Clients {
    pub(crate) limits: ClientLimits,
    table: Mutex<Table>,
}

/// A connection that counts for the limits until this value is dropped.
pub(crate) struct Client {
    clients: Arc<Clients>,
    kind: AddressOf,
    slot: Cell<Slot>,
    /// The sum of the connection's charges.
    charged: Cell<usize>,
    evicted: Arc<Notify>,
}

/// A part of the memory that a client's connection occupies.
pub(crate) struct Charge {
    pub(crate) client: Rc<Client>,
    bytes: usize,
}

impl Clients {
    pub(crate) fn new(limits: ClientLimits) -> Arc<Self> {
        watched(Self { limits, table: Mutex::new(Table::new(limits.connections, limits.memory)) })
    }

    pub(crate) fn admit(self: &Arc<Self>, address: IpAddr, kind: AddressOf) -> Result<Rc<Client>, Exceeded> {
        self.add(address, kind, Arc::default())
    }

    fn add(self: &Arc<Self>, address: IpAddr, kind: AddressOf, evicted: Arc<Notify>) -> Result<Rc<Client>, Exceeded> {
        let (most, _) = self.limits.per_address(kind);
        let slot = self.table.lock().admit(address, most, STEP, Arc::clone(&evicted));
        let slot = slot
            .inspect_err(|limit| {
                warn(
                    address,
                    match limit {
                        Exceeded::ConnectionsOfAddress => "--max-connections-per-address",
                        Exceeded::Connections => "--max-connections",
                        Exceeded::Memory => "--max-client-memory",
                    },
                )
            })?
            .into();
        Ok(Rc::new(Client { clients: Arc::clone(self), kind, slot, charged: Cell::new(0), evicted }))
    }
}

impl Measure for Clients {
    fn measure(&self) -> Vec<Usage> {
        self.table.lock().usage()
    }
}

impl Client {
    pub(crate) fn limits(&self) -> &ClientLimits {
        &self.clients.limits
    }

    /// Whether the address of the client may begin another TLS handshake.
    pub(crate) fn may_shake_hands(&self) -> bool {
        let (_, rate) = self.limits().per_address(self.kind);
        let is_allowed =
            rate == 0 || self.clients.table.lock().take_handshake(self.slot.get(), rate, clock::since_start());
        if !is_allowed {
            warn(self.slot.get().address, "--max-handshake-rate");
        }
        is_allowed
    }

    /// Counts the socket to an endpoint that one of the client's HTTP/2 streams occupies, as a further connection.
    pub(crate) fn further_socket(&self) -> Result<Rc<Self>, Exceeded> {
        self.clients.add(self.slot.get().address, self.kind, Arc::clone(&self.evicted))
    }

    /// Waits until the connection has to make room for others.
    pub(crate) async fn evicted(&self) {
        self.evicted.notified().await;
        warn(self.slot.get().address, "--max-connections or --max-client-memory");
    }

    pub(crate) fn charge(self: &Rc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { client: Rc::clone(self), bytes: 0 };
        charge.set(bytes);
        charge
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.clients.table.lock().remove(self.slot.get());
    }
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let Client { clients, slot, charged, .. } = &*self.client;
        charged.set(charged.get() + bytes - std::mem::replace(&mut self.bytes, bytes));
        let memory = (BASE_MEMORY + charged.get()).next_multiple_of(STEP);
        if memory > slot.get().memory || memory < slot.get().memory / 2 {
            slot.set(clients.table.lock().resize(slot.get(), memory));
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Logs that a client is refused, but rarely, so that clients cannot fill the log.
fn warn(address: IpAddr, flag: &str) {
    const EVERY: Duration = Duration::from_secs(10);
    thread_local! {
        static NEXT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    if clock::since_start() >= NEXT.get() {
        NEXT.set(clock::since_start() + EVERY);
        tracing::warn!("refusing connections of {address}: {flag} is reached");
    }
}
