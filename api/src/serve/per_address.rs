//! Limits the concurrent connections per client address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use weft_metrics::limits::{Limit, Measure, Usage, watched};

/// The largest number of connections per client address, which can be changed at runtime. Clones share the value.
#[derive(Clone, Debug)]
pub struct ConnectionLimit(Arc<AtomicUsize>);

impl ConnectionLimit {
    /// Changes the connection limit. Existing connections above it stay open.
    pub fn set(&self, most: usize) {
        self.0.store(most, Ordering::Relaxed);
    }

    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl From<usize> for ConnectionLimit {
    fn from(most: usize) -> Self {
        Self(Arc::new(AtomicUsize::new(most)))
    }
}

type Open = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// Counts connections by client address. Clones share the counts.
#[derive(Clone, Debug)]
pub struct PerAddress {
    most: ConnectionLimit,
    counts_loopback: bool,
    open: Open,
}

/// A permit for one connection; dropping it releases the permit.
///
/// An address without a limit gets an empty permit.
#[derive(Debug)]
pub struct ConnectionPermit(Option<(IpAddr, Open)>);

impl PerAddress {
    /// Limits each client address to `most` connections; loopback addresses only if `counts_loopback` is set.
    #[must_use]
    pub fn new(most: ConnectionLimit, counts_loopback: bool) -> Self {
        Self { most, counts_loopback, open: Arc::default() }
    }

    /// Reports the busiest address as the usage of `limit`, until the result is dropped.
    #[must_use]
    pub fn measure_as(&self, limit: Limit) -> Arc<dyn Measure> {
        watched(MeasuredAddresses { limit, addresses: self.clone() })
    }

    /// Returns a permit for a connection, or `None` if the client address has reached its limit.
    #[must_use]
    pub fn acquire(&self, address: IpAddr) -> Option<ConnectionPermit> {
        // On an IPv6 socket, IPv4 clients have mapped addresses.
        let address = address.to_canonical();
        if !self.counts_loopback && address.is_loopback() {
            return Some(ConnectionPermit(None));
        }
        let mut open = self.open.lock();
        let count = open.entry(address).or_default();
        if *count >= self.most.get() {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit(Some((address, Arc::clone(&self.open)))))
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let Some((address, open)) = &self.0 else { return };
        let mut open = open.lock();
        let Some(count) = open.get_mut(address) else { return };
        *count -= 1;
        if *count == 0 {
            open.remove(address);
        }
    }
}

struct MeasuredAddresses {
    limit: Limit,
    addresses: PerAddress,
}

impl Measure for MeasuredAddresses {
    fn measure(&self) -> Vec<Usage> {
        let open = self.addresses.open.lock();
        let busiest = open.iter().max_by_key(|(_, count)| **count);
        Vec::from_iter(busiest.map(|(address, count)| self.limit.usage(*count, self.addresses.most.get()).of(address)))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn permits_are_counted_by_address_and_released() {
        let most = ConnectionLimit::from(2);
        let limit = PerAddress::new(most.clone(), true);
        let one = Ipv4Addr::LOCALHOST.into();
        let other = Ipv4Addr::new(127, 0, 0, 2).into();
        let first = limit.acquire(one);
        let second = limit.acquire(one);
        assert!(first.is_some() && second.is_some());
        assert!(limit.acquire(one).is_none());
        assert!(limit.acquire(other).is_some());
        drop(first);
        let third = limit.acquire(one);
        assert!(third.is_some());
        most.set(1);
        drop(third);
        assert!(limit.acquire(one).is_none(), "the remaining connection reaches the lowered limit");
        drop(second);
        assert!(limit.open.lock().is_empty(), "addresses without connections are removed");
    }

    #[test]
    fn loopback_addresses_are_unlimited_unless_counted() {
        let limit = PerAddress::new(1.into(), false);
        for address in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
            let address: IpAddr = address.parse().unwrap();
            let permits: Vec<_> = (0..10).map(|_| limit.acquire(address)).collect();
            assert!(permits.iter().all(Option::is_some), "{address}");
        }
        let other: IpAddr = "::ffff:10.0.0.1".parse().unwrap();
        let permit = limit.acquire(other);
        assert!(permit.is_some() && limit.acquire("10.0.0.1".parse().unwrap()).is_none());
    }
}
