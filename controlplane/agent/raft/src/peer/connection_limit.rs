//! Limits the number of connections that a server accepts, per address and in total.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_metrics::limits::{Limit, Measure, Usage};

/// The maximum number of connections from one address, without those of client agents. A server keeps two
/// connections to each peer. The rest leaves room for reconnects and for many servers behind one address.
pub(super) const PER_ADDRESS_MAX: usize = 64;
pub(super) const TOTAL_MAX: usize = 512;

/// The maximum number of connections of client agents from one address. An agent keeps one connection, and
/// all agents of a machine or of a private network may come from one address.
const CLIENTS_PER_ADDRESS_MAX: usize = 4096;
const CLIENTS_MAX: usize = 16_384;

/// The maximum number of connections of servers of other datacenters. All servers of a datacenter may come from one
/// address, and those of all datacenters from one mesh gateway. Callers with a token have the same limits apart.
const DATACENTERS_PER_ADDRESS_MAX: usize = 128;
const DATACENTERS_MAX: usize = 512;

#[derive(Debug)]
pub(super) struct ConnectionLimit {
    open: Mutex<HashMap<IpAddr, usize>>,
    per_address: usize,
    total: usize,
    name: Limit,
}

/// An admitted connection, which counts towards the limits until this value is dropped.
#[derive(Debug)]
pub(super) struct ConnectionPermit {
    connection_limit: Arc<ConnectionLimit>,
    address: IpAddr,
}

impl ConnectionLimit {
    pub(super) fn for_servers() -> Self {
        Self { open: Mutex::default(), per_address: PER_ADDRESS_MAX, total: TOTAL_MAX, name: Limit::ServerConnections }
    }

    pub(super) fn for_clients() -> Self {
        Self {
            open: Mutex::default(),
            per_address: CLIENTS_PER_ADDRESS_MAX,
            total: CLIENTS_MAX,
            name: Limit::AgentConnections,
        }
    }

    pub(super) fn for_datacenters() -> Self {
        Self {
            open: Mutex::default(),
            per_address: DATACENTERS_PER_ADDRESS_MAX,
            total: DATACENTERS_MAX,
            name: Limit::DatacenterConnections,
        }
    }

    pub(super) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let mut open = self.open.lock();
        if open.values().sum::<usize>() >= self.total {
            return None;
        }
        let count = open.entry(address).or_default();
        if *count >= self.per_address {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit { connection_limit: Arc::clone(self), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.connection_limit.open.lock();
        if let Some(count) = open.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.address);
            }
        }
    }
}

impl Measure for ConnectionLimit {
    fn measure(&self) -> Vec<Usage> {
        let open = self.open.lock();
        let mut all = vec![self.name.usage(open.values().sum(), self.total)];
        if let Some((address, count)) = open.iter().max_by_key(|(_, count)| **count) {
            all.push(self.name.usage(*count, self.per_address).of(address));
        }
        all
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_enforced_and_closed_connections_free_their_places() {
        let connection_limit = Arc::new(ConnectionLimit::for_servers());
        let address = |n: u8| IpAddr::from([127, 0, 0, n]);
        let mut permits: Vec<_> =
            (0..PER_ADDRESS_MAX).map(|_| connection_limit.try_acquire(address(1)).unwrap()).collect();
        assert!(connection_limit.try_acquire(address(1)).is_none());
        permits.extend(
            (PER_ADDRESS_MAX..TOTAL_MAX).map(|n| connection_limit.try_acquire(address((n / 60) as u8 + 2)).unwrap()),
        );
        assert!(connection_limit.try_acquire(address(99)).is_none());
        drop(permits);
        assert!(connection_limit.try_acquire(address(1)).is_some());
        assert!(connection_limit.open.lock().is_empty());
    }
}
