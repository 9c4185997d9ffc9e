//! The addresses that the application of a transparent proxy uses. Worker threads count their connections here, and the
//! control thread asks the control plane for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use weft_names::on_demand::ADDRESSES_MAX;

#[derive(Default)]
pub(crate) struct Demand {
    table: Mutex<Table>,
    /// Notified when an address is new.
    pub(crate) added: Notify,
    /// Notifies the waiting connections when all threads have a new configuration.
    pub(crate) configured: Notify,
}

#[derive(Default)]
struct Table {
    used: BTreeMap<IpAddr, Usage>,
    /// The addresses whose filter chains are about to be removed from the threads.
    leaving: BTreeSet<IpAddr>,
}

struct Usage {
    connections: usize,
    last: Instant,
}

/// Counts a connection to an address until it is dropped.
pub(crate) struct InUse(Arc<Demand>, IpAddr);

impl Demand {
    /// `None`: there are so many addresses that the control plane sends all destinations.
    pub(crate) fn connect(self: &Arc<Self>, address: IpAddr) -> Option<InUse> {
        let used = &mut self.table.lock().used;
        if !used.contains_key(&address) && used.len() <= ADDRESSES_MAX {
            used.insert(address, Usage { connections: 0, last: Instant::now() });
            self.added.notify_one();
        }
        used.get_mut(&address)?.connections += 1;
        Some(InUse(Arc::clone(self), address))
    }

    /// Whether a connection uses an address, or waits for its destination.
    pub(crate) fn has_connections(&self) -> bool {
        self.table.lock().used.values().any(|usage| usage.connections > 0)
    }

    pub(crate) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.table.lock().used.keys().copied().collect()
    }

    /// Forgets the addresses that have had no connection for this time. A full table stays full, because connections
    /// that it does not count depend on all destinations.
    pub(crate) fn forget_idle(&self, timeout: Duration) {
        let used = &mut self.table.lock().used;
        if used.len() <= ADDRESSES_MAX {
            used.retain(|_, usage| usage.connections > 0 || usage.last.elapsed() < timeout);
        }
    }

    /// Whether the filter chains of an address may be removed. If so, no further connection takes them.
    pub(crate) fn release(&self, address: IpAddr) -> bool {
        let mut table = self.table.lock();
        let is_unused = !table.used.contains_key(&address);
        table.leaving.extend(is_unused.then_some(address));
        is_unused
    }

    pub(crate) fn is_leaving(&self, address: IpAddr) -> bool {
        self.table.lock().leaving.contains(&address)
    }

    /// Records that all threads have a new configuration.
    pub(crate) fn applied(&self) {
        self.table.lock().leaving.clear();
        self.configured.notify_waiters();
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        if let Some(usage) = self.0.table.lock().used.get_mut(&self.1) {
            *usage = Usage { connections: usage.connections - 1, last: Instant::now() };
        }
    }
}
