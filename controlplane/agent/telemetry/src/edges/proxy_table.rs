//! A bounded table with one expiring value for each proxy. Without IO.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weft_mesh::ProxyId;
use weft_model::ServiceName;

/// The total size of all values, and of those of one service's proxies, so that one token cannot fill the table.
const SIZE_MAX: usize = 50_000;
const OF_SERVICE_MAX: usize = 5000;

const SWEEP_EVERY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct ProxyTable<T> {
    rows: BTreeMap<ProxyId, Row<T>>,
    sizes: BTreeMap<ServiceName, usize>,
    size: usize,
    swept_at: Option<Instant>,
}

pub(super) struct Row<T> {
    pub(super) service: ServiceName,
    pub(super) value: T,
    /// The number of elements in the value.
    pub(super) size: usize,
    pub(super) written_at: Instant,
    pub(super) ttl: Duration,
}

impl<T> Row<T> {
    fn is_current(&self, now: Instant) -> bool {
        now < self.written_at + self.ttl
    }
}

impl<T> ProxyTable<T> {
    /// Replaces the row of a proxy. An empty value is not kept, nor is one for which there is no room.
    pub(super) fn insert(&mut self, proxy: &ProxyId, row: Row<T>) {
        self.take(proxy, row.written_at);
        let of_service = self.sizes.get(&row.service).copied().unwrap_or_default() + row.size;
        if row.size == 0 || of_service > OF_SERVICE_MAX || self.size + row.size > SIZE_MAX {
            return;
        }

        self.size += row.size;
        self.sizes.insert(row.service.clone(), of_service);
        self.rows.insert(proxy.clone(), row);
    }

    /// Removes the row of a proxy, and returns it unless it has expired.
    pub(super) fn take(&mut self, proxy: &ProxyId, now: Instant) -> Option<Row<T>> {
        self.sweep(now);
        let row = self.rows.remove(proxy)?;

        self.size -= row.size;
        if let Some(size) = self.sizes.get_mut(&row.service) {
            *size -= row.size;
        }
        if row.is_current(now) { Some(row) } else { None }
    }

    pub(super) fn current(&self, now: Instant) -> impl Iterator<Item = &Row<T>> {
        self.rows.values().filter(move |row| row.is_current(now))
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|swept_at| now < swept_at + SWEEP_EVERY) {
            return;
        }
        self.swept_at = Some(now);
        self.rows.retain(|_, row| row.is_current(now));

        self.sizes.clear();
        for row in self.rows.values() {
            *self.sizes.entry(row.service.clone()).or_default() += row.size;
        }
        self.size = self.sizes.values().sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_service_cannot_fill_the_proxy_table_and_expired_rows_make_room() {
        let start = Instant::now();
        let mut table = ProxyTable::default();
        let mut insert = |service: &str, id: &'static str, written_at| {
            let row = Row { service: service.into(), value: id, size: OF_SERVICE_MAX, written_at, ttl: SWEEP_EVERY };
            table.insert(&ProxyId { node: "n1".into(), id: id.into() }, row);
            Vec::from_iter(table.current(written_at).map(|row| row.value))
        };

        assert_eq!(insert("web", "web-1", start), ["web-1"]);
        assert_eq!(insert("web", "web-1", start), ["web-1"]);
        assert_eq!(insert("web", "web-2", start), ["web-1"]);
        assert_eq!(insert("api", "api-1", start), ["api-1", "web-1"]);
        assert_eq!(insert("web", "web-2", start + SWEEP_EVERY), ["web-2"]);
    }
}
