//! The open connections of a gateway by client address, and the decisions about which of them are refused or closed.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv6Net;
use tokio::sync::Notify;
use weft_metrics::limits::{Limit, Usage as LimitUsage};

/// An address may use the handshakes of this time at once.
const BURST: Duration = Duration::from_secs(4);

/// The limit that a new connection would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exceeded {
    ConnectionsOfAddress,
    Connections,
    Memory,
}

/// The place of a connection in the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) address: IpAddr,
    id: u64,
    pub(super) memory: usize,
}

pub(super) struct Table {
    addresses: HashMap<IpAddr, Usage>,
    connections: Resource,
    memory: Resource,
    last_id: u64,
    /// When each address has its whole burst of handshakes again, and when the past times were last removed.
    refilled: HashMap<IpAddr, Duration>,
    swept: Duration,
}

#[derive(Default)]
struct Usage {
    /// The signals that close the connections, by their memory and ID.
    connections: BTreeMap<(usize, u64), Arc<Notify>>,
    memory: usize,
    /// The limit under which the last connection was admitted; 0: none.
    connections_max: usize,
}

/// Something of which all addresses together may use a limited amount.
struct Resource {
    /// 0: no limit.
    limit: usize,
    total: usize,
    by_amount: BTreeSet<(usize, IpAddr)>,
}

impl Resource {
    const fn new(limit: usize) -> Self {
        Self { limit, total: 0, by_amount: BTreeSet::new() }
    }

    fn change(&mut self, address: IpAddr, before: usize, after: usize) {
        self.total = self.total + after - before;
        self.by_amount.remove(&(before, address));
        self.by_amount.extend((after > 0).then_some((after, address)));
    }

    /// The address that uses the most, with its amount, if `more` does not fit.
    fn excess(&self, more: usize) -> Option<(usize, IpAddr)> {
        let is_exceeded = self.limit > 0 && self.total + more > self.limit;
        if is_exceeded { self.by_amount.last().copied() } else { None }
    }
}

impl Table {
    pub(super) fn usage(&self) -> Vec<LimitUsage> {
        let by_count = self.connections.by_amount.iter().rev().filter_map(|(_, address)| self.addresses.get(address));
        let mut of_clients = by_count.map(|usage| (usage.connections.len(), usage.connections_max));
        let (count, most) = of_clients.find(|(_, most)| *most > 0).unwrap_or_default();

        vec![
            Limit::GatewayConnectionsOfClient.usage(count, most),
            Limit::GatewayConnections.usage(self.connections.total, self.connections.limit),
            Limit::GatewayMemory.usage(self.memory.total, self.memory.limit),
        ]
    }

    pub(super) fn new(connections: usize, memory: usize) -> Self {
        let connections = Resource::new(connections);
        let memory = Resource::new(memory);
        Self { addresses: HashMap::new(), connections, memory, last_id: 0, refilled: HashMap::new(), swept: BURST }
    }

    /// Adds a connection, of which its address may have at `most` this number. In a full table, the connection replaces
    /// one of an address that would still use more.
    pub(super) fn admit(
        &mut self,
        ip: IpAddr,
        most: usize,
        memory: usize,
        close: Arc<Notify>,
    ) -> Result<Slot, Exceeded> {
        let address = network(ip);
        let (count, bytes) =
            self.addresses.get(&address).map_or((0, 0), |usage| (usage.connections.len(), usage.memory));
        if most > 0 && count >= most {
            return Err(Exceeded::ConnectionsOfAddress);
        }
        if self.connections.excess(1).is_some_and(|(largest, _)| largest <= count + 1) {
            return Err(Exceeded::Connections);
        }
        if self.memory.excess(memory).is_some_and(|(largest, _)| largest <= bytes + memory) {
            return Err(Exceeded::Memory);
        }
        self.last_id += 1;
        let slot = Slot { address, id: self.last_id, memory };
        self.insert(slot, close);
        if let Some(usage) = self.addresses.get_mut(&address) {
            usage.connections_max = most;
        }
        Ok(slot)
    }

    pub(super) fn resize(&mut self, slot: Slot, memory: usize) -> Slot {
        let resized = Slot { memory, ..slot };
        if let Some(close) = self.remove(slot) {
            self.insert(resized, close);
        }
        resized
    }

    /// `None`: the connection was evicted before.
    pub(super) fn remove(&mut self, slot: Slot) -> Option<Arc<Notify>> {
        self.change(slot.address, |usage| {
            usage.connections.remove(&(slot.memory, slot.id)).inspect(|_| usage.memory -= slot.memory)
        })
    }

    /// Adds a connection, and evicts the largest ones of the largest addresses until the limits hold.
    fn insert(&mut self, slot: Slot, close: Arc<Notify>) {
        self.change(slot.address, |usage| {
            usage.connections.insert((slot.memory, slot.id), close);
            usage.memory += slot.memory;
        });
        while let Some((_, address)) = self.connections.excess(0).or_else(|| self.memory.excess(0)) {
            self.change(address, |usage| {
                if let Some(((memory, _), close)) = usage.connections.pop_last() {
                    usage.memory -= memory;
                    close.notify_one();
                }
            });
        }
    }

    fn change<T>(&mut self, address: IpAddr, change: impl FnOnce(&mut Usage) -> T) -> T {
        let usage = self.addresses.entry(address).or_default();
        let count = usage.connections.len();
        let memory = usage.memory;
        let result = change(usage);
        self.connections.change(address, count, usage.connections.len());
        self.memory.change(address, memory, usage.memory);
        if usage.connections.is_empty() {
            self.addresses.remove(&address);
        }
        result
    }

    /// Counts a TLS handshake; `false`: the address has more than `rate` in a second.
    pub(super) fn take_handshake(&mut self, slot: Slot, rate: u32, now: Duration) -> bool {
        if now > self.swept + BURST {
            self.refilled.retain(|_, refilled| *refilled > now);
            self.swept = now;
        }
        let refilled = self.refilled.entry(slot.address).or_default();
        let next = now.max(*refilled) + Duration::from_secs(1) / rate;
        let is_allowed = next <= now + BURST;
        if is_allowed {
            *refilled = next;
        }
        is_allowed
    }
}

/// One machine can use all addresses of an IPv6 network, so they count as one.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Net::new_assert(ip, 64).network().into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    fn admit(table: &mut Table, ip: &str, most: usize) -> Result<Slot, Exceeded> {
        table.admit(ip.parse().unwrap(), most, 10, Arc::default())
    }

    #[test]
    fn a_modest_client_is_served_whatever_others_use_and_the_limits_hold() {
        let mut rng = weft_testkit::seeded();
        let mut table = Table::new(40, 1000);
        let mut open = Vec::new();
        let lasting = admit(&mut table, "10.0.0.9", 0).unwrap();
        for _ in 0..5000 {
            let position = rng.random_range(0..=open.len());
            match (rng.random_range(0..4), open.get_mut(position)) {
                (0, Some(slot)) => *slot = table.resize(*slot, rng.random_range(10..400)),
                (1, Some(_)) => drop(table.remove(open.swap_remove(position))),
                _ => open.extend(admit(&mut table, &format!("10.0.0.{}", rng.random_range(0..4)), 0)),
            }
            let short = admit(&mut table, "10.0.0.9", 0).unwrap();
            let sizes = Vec::from_iter(
                table.addresses.values().flat_map(|address| address.connections.keys().map(|key| key.0)),
            );
            assert!(sizes.len() <= 40 && sizes.iter().sum::<usize>() <= 1000);
            assert!(table.remove(short).is_some());
        }
        assert!(table.remove(lasting).is_some());
        open.into_iter().for_each(|slot| drop(table.remove(slot)));
        assert_eq!((table.addresses.len(), table.connections.total, table.memory.total), (0, 0, 0));
    }

    #[test]
    fn a_refusal_names_its_limit() {
        for (connections, memory, most, wanted) in
            [(1, 0, 0, Exceeded::Connections), (0, 15, 0, Exceeded::Memory), (0, 0, 1, Exceeded::ConnectionsOfAddress)]
        {
            for (first, second) in [("2001:db8::1", "2001:db8::2"), ("10.0.0.1", "::ffff:10.0.0.1")] {
                let mut table = Table::new(connections, memory);
                admit(&mut table, first, most).unwrap();
                assert_eq!(admit(&mut table, second, most).unwrap_err(), wanted);
            }
        }
    }

    #[test]
    fn each_address_has_a_burst_of_handshakes_and_then_its_rate() {
        let mut table = Table::new(0, 0);
        let [one, other] = ["10.0.0.1", "10.0.0.2"].map(|ip| admit(&mut table, ip, 0).unwrap());
        let mut take = |slot, second| {
            (0..100).map(|_| usize::from(table.take_handshake(slot, 5, Duration::from_secs(second)))).sum::<usize>()
        };
        assert_eq!([take(one, 0), take(one, 1), take(other, 1), take(one, 60)], [20, 5, 20, 20]);
        assert_eq!(table.refilled.len(), 1);
    }
}
