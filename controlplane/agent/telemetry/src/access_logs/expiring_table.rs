//! A bounded table with rows for each service, which expire an hour after their last update. Without IO.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_metrics::limits::{Limit, Usage};
use weft_model::{ServiceName, Timestamp};

pub(super) const KEPT: Duration = Duration::from_secs(3600);
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// The number of rows of one service, and of all services, from which new keys go to their service's overflow row.
pub(super) const OF_SERVICE_MAX: usize = 200;
const ALL_MAX: usize = 20_000;

/// The rows of each service by their key. The key `None` is the service's overflow row.
pub(super) struct ExpiringTable<K, V> {
    services: BTreeMap<ServiceName, BTreeMap<Option<K>, Row<V>>>,
    size: usize,
    swept_at: Timestamp,
}

pub(super) struct Row<V> {
    pub(super) value: V,
    pub(super) updated_at: Timestamp,
    /// Whether the row is shared by the keys for which the table had no room.
    pub(super) is_overflow: bool,
}

impl<K, V> Default for ExpiringTable<K, V> {
    fn default() -> Self {
        Self { services: BTreeMap::new(), size: 0, swept_at: Timestamp::default() }
    }
}

impl<K: Ord, V: Default> ExpiringTable<K, V> {
    /// Finds or creates the row in which `key` is counted, and marks it as updated.
    pub(super) fn touch(&mut self, service: &ServiceName, key: K, now: Timestamp) -> &mut Row<V> {
        self.sweep_if_due(now);

        let rows = self.services.entry(service.clone()).or_default();
        let mut key = Some(key);
        let is_full = rows.len() >= OF_SERVICE_MAX || self.size >= ALL_MAX;
        if is_full && !rows.contains_key(&key) {
            key = None;
        }

        let row = rows.entry(key).or_insert_with_key(|key| {
            self.size += 1;
            Row { value: V::default(), updated_at: now, is_overflow: key.is_none() }
        });
        row.updated_at = now;
        row
    }

    /// The rows of each service, with its overflow row first. Expired rows stay until the next sweep.
    pub(super) fn by_service(&self) -> &BTreeMap<ServiceName, BTreeMap<Option<K>, Row<V>>> {
        &self.services
    }

    #[cfg(test)]
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn usage(&mut self, now: Timestamp) -> Vec<Usage> {
        self.sweep_if_due(now);
        let mut all = vec![Limit::ObservedAddresses.usage(self.size, ALL_MAX)];
        if let Some((service, rows)) = self.services.iter().max_by_key(|(_, rows)| rows.len()) {
            all.push(Limit::ObservedAddresses.usage(rows.len().min(OF_SERVICE_MAX), OF_SERVICE_MAX).of(service));
        }
        all
    }

    fn sweep_if_due(&mut self, now: Timestamp) {
        // The system clock may also have jumped back.
        let since_sweep = now.since(self.swept_at).max(self.swept_at.since(now));
        if since_sweep < SWEEP_EVERY {
            return;
        }

        self.services.retain(|_, rows| {
            rows.retain(|_, row| now.since(row.updated_at) < KEPT);
            !rows.is_empty()
        });
        self.size = self.services.values().map(BTreeMap::len).sum();
        self.swept_at = now;
    }
}
