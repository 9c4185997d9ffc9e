//! The callers of the last hour that have reached a permissive service without TLS, by their address. Without IO.

use std::net::IpAddr;

use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{PlainCaller, RefusalQuery};

use super::expiring_table::ExpiringTable;

#[derive(Default)]
pub(super) struct PlainCallerTable {
    /// The number of connections from each address.
    rows: ExpiringTable<IpAddr, u64>,
}

impl PlainCallerTable {
    /// Notes a connection that is open now, and counts it if it `is_new`.
    pub(super) fn add(&mut self, to: &ServiceName, address: IpAddr, is_new: bool, now: Timestamp) {
        let connections = &mut self.rows.touch(to, address.to_canonical(), now).value;
        // A connection that was opened before the row existed counts once.
        if is_new || *connections == 0 {
            *connections += 1;
        }
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Vec<PlainCaller> {
        // A caller without TLS has no service name that could match.
        if query.from.is_some() {
            return Vec::new();
        }

        let mut callers = Vec::new();
        for (to, rows) in self.rows.by_service() {
            if query.to.iter().chain(&query.service).any(|wanted| wanted != to) {
                continue;
            }
            for (&address, row) in rows {
                if now.since(row.updated_at) <= query.window {
                    callers.push(PlainCaller { to: to.clone(), address, connections: row.value, last: row.updated_at });
                }
            }
        }
        callers
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::expiring_table::OF_SERVICE_MAX;
    use super::*;

    #[test]
    fn strangers_cannot_fill_the_table_or_hide_that_they_call() {
        let mut table = PlainCallerTable::default();
        let start = Timestamp(1 << 60);
        for number in 0..1000_u32 {
            table.add(&"db".into(), std::net::Ipv4Addr::from(number).into(), true, start);
        }
        let later = Timestamp(start.0 + 3_000_000_000_000);
        table.add(&"db".into(), [0, 0, 0, 7].into(), false, later);
        let query = |seconds| RefusalQuery { window: Duration::from_secs(seconds), ..RefusalQuery::default() };
        let all = table.select(&query(3600), later);
        assert_eq!((all.len(), all[0].address, all[0].connections), (OF_SERVICE_MAX + 1, None, 800));
        let open = PlainCaller { to: "db".into(), address: Some([0, 0, 0, 7].into()), connections: 1, last: later };
        assert_eq!(table.select(&query(60), later), [open]);
    }
}
