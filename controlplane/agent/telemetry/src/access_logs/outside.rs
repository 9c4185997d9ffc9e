//! The connections of the last hour to hosts outside the mesh. Without IO.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use weft_model::{ServiceName, Timestamp};
use weft_names::outside::{HOST_TAG, host_name};
use weft_policy::observed::{OutsideCall, RefusalQuery};
use weft_proto::envoy::access_log_entry::{AccessLogType, TcpAccessLogEntry};

const KEPT: Duration = Duration::from_secs(3600);
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// The number of rows of one service, and of all. The further hosts of a service share a row.
const OF_SERVICE_MAX: usize = 200;
const ALL_MAX: usize = 20_000;

/// The rows of each service, by their host and port.
#[derive(Default)]
pub(super) struct OutsideTable {
    services: BTreeMap<ServiceName, BTreeMap<(String, u16), OutsideCall>>,
    size: usize,
    swept: Timestamp,
}

impl OutsideTable {
    pub(super) fn read(&mut self, from: &ServiceName, entry: &TcpAccessLogEntry, now: Timestamp) {
        let Some(common) = &entry.common_properties else { return };
        // A virtual address without a service is no host.
        let is_virtual = |called: &SocketAddr| matches!(called.ip(), IpAddr::V4(ip) if ip.octets()[0] >= 240);
        let called =
            super::entry::socket(common.downstream_local_address.as_ref()).filter(|called| !is_virtual(called));
        let name = common.custom_tags.get(HOST_TAG).and_then(|name| host_name(name));
        called.into_iter().for_each(|called| self.add(from, (name.clone(), called), common.access_log_type(), now));
    }

    fn add(
        &mut self,
        from: &ServiceName,
        (name, called): (Option<String>, SocketAddr),
        kind: AccessLogType,
        now: Timestamp,
    ) {
        if now.since(self.swept).max(self.swept.since(now)) >= SWEEP_EVERY {
            self.services.values_mut().for_each(|rows| rows.retain(|_, row| now.since(row.last) < KEPT));
            self.services.retain(|_, rows| !rows.is_empty());
            (self.size, self.swept) = (self.services.values().map(BTreeMap::len).sum(), now);
        }
        let (rows, address) = (self.services.entry(from.clone()).or_default(), called.ip().to_canonical());
        let key = (name.clone().unwrap_or_else(|| address.to_string()), called.port());
        let has_room = rows.contains_key(&key) || (rows.len() < OF_SERVICE_MAX && self.size < ALL_MAX);
        let (key, name) = if has_room { (key, name) } else { Default::default() };
        self.size += usize::from(!rows.contains_key(&key));
        let port = key.1;
        let row =
            rows.entry(key).or_insert_with(|| OutsideCall { from: from.clone(), name, port, ..OutsideCall::default() });
        row.addresses.extend((has_room && row.addresses.len() < OutsideCall::ADDRESSES_MAX).then_some(address));
        row.last = now;
        if kind == AccessLogType::TcpUpstreamConnected || (kind == AccessLogType::TcpPeriodic && row.connections == 0) {
            row.connections += 1;
        } else if kind != AccessLogType::TcpPeriodic {
            row.refused += 1;
        }
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Vec<OutsideCall> {
        let services =
            self.services.iter().filter(|(from, _)| query.from.iter().chain(&query.service).all(|it| it == *from));
        services
            .flat_map(|(_, rows)| rows.values())
            .filter(|row| now.since(row.last) <= query.window)
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_hosts_share_a_row_until_old_ones_are_forgotten() {
        let (mut table, query) = (OutsideTable::default(), RefusalQuery { window: KEPT, ..RefusalQuery::default() });
        let (from, start, opened) =
            ("web".into(), Timestamp::default().plus(KEPT), AccessLogType::TcpUpstreamConnected);
        for number in 0..=250 {
            let called = SocketAddr::from(([192, 0, 2, number], 443));
            table.add(&from, (Some("many.test".to_owned()), called), opened, start);
            table.add(&from, (None, called), AccessLogType::TcpConnectionEnd, start);
        }
        let rows = table.select(&query, start);
        let row = |host: Option<&str>| {
            rows.iter()
                .find(|row| row.host().as_deref() == host)
                .map(|row| (row.connections, row.refused, row.addresses.len()))
        };
        assert_eq!((rows.len(), row(Some("many.test")), row(None)), (201, Some((251, 0, 64)), Some((0, 52, 0))));
        table.add(&from, (None, ([192, 0, 2, 255], 22).into()), opened, start.plus(KEPT));
        assert_eq!((table.size, table.select(&query, start.plus(KEPT))[0].port), (1, 22));
    }
}
