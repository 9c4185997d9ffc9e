//! The callers of the last hour that have reached a permissive service without TLS, by their address. Without IO.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use weft_model::{ServiceName, Timestamp};
use weft_policy::observed::{PlainCaller, RefusalQuery};

const KEPT: Duration = Duration::from_secs(3600);
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// The number of addresses of one service, and of all. Further callers of a service share a row without an address.
const OF_SERVICE_MAX: usize = 200;
const ALL_MAX: usize = 20_000;

#[derive(Default)]
pub(super) struct PlainCallerTable {
    services: BTreeMap<ServiceName, BTreeMap<Option<IpAddr>, (u64, Timestamp)>>,
    size: usize,
    swept: Timestamp,
}

impl PlainCallerTable {
    /// Notes a connection that is open now, and counts it if it `is_new`.
    pub(super) fn add(&mut self, to: &ServiceName, address: IpAddr, is_new: bool, now: Timestamp) {
        if now.since(self.swept).max(self.swept.since(now)) >= SWEEP_EVERY {
            self.services.values_mut().for_each(|callers| callers.retain(|_, (_, last)| now.since(*last) < KEPT));
            self.services.retain(|_, callers| !callers.is_empty());
            (self.size, self.swept) = (self.services.values().map(BTreeMap::len).sum(), now);
        }
        let callers = self.services.entry(to.clone()).or_default();
        let has_room = callers.len() < OF_SERVICE_MAX && self.size < ALL_MAX;
        let key = Some(address.to_canonical()).filter(|address| has_room || callers.contains_key(&Some(*address)));
        self.size += usize::from(!callers.contains_key(&key));
        let (connections, last) = callers.entry(key).or_default();
        (*connections, *last) = ((*connections + u64::from(is_new)).max(1), now);
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Vec<PlainCaller> {
        let is_wanted =
            |to: &ServiceName| query.from.is_none() && query.to.iter().chain(&query.service).all(|it| it == to);
        let services = self.services.iter().filter(|(to, _)| is_wanted(to));
        let all = services.flat_map(|(to, callers)| {
            callers.iter().map(|(address, (connections, last))| PlainCaller {
                to: to.clone(),
                address: *address,
                connections: *connections,
                last: *last,
            })
        });
        all.filter(|caller| now.since(caller.last) <= query.window).collect()
    }
}

#[cfg(test)]
mod tests {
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
