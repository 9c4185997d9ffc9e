//! The callers of the last hour that have reached a permissive service without TLS, by their address. Without IO.

use std::net::{IpAddr, SocketAddr};

use weft_metrics::limits::{MeasureTable, Usage};
use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{PlainCaller, RefusalQuery};

use super::entry::PlainConnection;
use super::expiring_table::ExpiringTable;

/// The number of called addresses that are kept for a caller.
const CALLED_MAX: usize = 4;

#[derive(Default)]
pub(super) struct PlainCallerTable {
    rows: ExpiringTable<IpAddr, Connections>,
}

#[derive(Default)]
struct Connections {
    count: u64,
    /// When each address was last called. The one called longest ago makes room.
    called: Vec<(SocketAddr, Timestamp)>,
}

impl PlainCallerTable {
    /// Notes a connection that is open now, and counts it if it is new.
    pub(super) fn add(&mut self, to: &ServiceName, connection: PlainConnection, now: Timestamp) {
        let connections = &mut self.rows.touch(to, connection.from, now).value;
        // A connection that was opened before the row existed counts once.
        if connection.is_new || connections.count == 0 {
            connections.count += 1;
        }

        if let Some(called) = connection.called {
            connections.called.retain(|(known, _)| *known != called);
            connections.called.truncate(CALLED_MAX - 1);
            connections.called.insert(0, (called, now));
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
                    let in_window = row.value.called.iter().filter(|(_, last)| now.since(*last) <= query.window);
                    let called = in_window.map(|(called, _)| *called).collect();
                    callers.push(PlainCaller {
                        to: to.clone(),
                        address,
                        called,
                        connections: row.value.count,
                        last: row.updated_at,
                    });
                }
            }
        }
        callers
    }
}

impl MeasureTable for PlainCallerTable {
    fn measure(&mut self) -> Vec<Usage> {
        self.rows.usage(weft_host::now())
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
        let [own, floating] = [1, 100].map(|host| SocketAddr::from(([10, 0, 0, host], 5432)));
        for number in 0..1000_u32 {
            let from = std::net::Ipv4Addr::from(number).into();
            table.add(&"db".into(), PlainConnection { from, called: Some(own), is_new: true }, start);
        }
        let later = Timestamp(start.0 + 3_000_000_000_000);
        table.add(
            &"db".into(),
            PlainConnection { from: [0, 0, 0, 7].into(), called: Some(floating), is_new: false },
            later,
        );
        let query = |seconds| RefusalQuery { window: Duration::from_secs(seconds), ..RefusalQuery::default() };
        let all = table.select(&query(3600), later);
        assert_eq!((all.len(), all[0].address, all[0].connections), (OF_SERVICE_MAX + 1, None, 800));
        let open = PlainCaller {
            to: "db".into(),
            address: Some([0, 0, 0, 7].into()),
            called: [floating].into(),
            connections: 1,
            last: later,
        };
        assert_eq!(table.select(&query(60), later), [open]);
    }
}
