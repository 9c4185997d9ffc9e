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

/// Counts are kept for each second at first, and for each minute from this age on.
const EXACT_FOR: Duration = Duration::from_secs(60);

/// What happened to the connections of a row in one second or minute.
#[derive(Clone, Copy, Default)]
struct Counts {
    last: Timestamp,
    opened: u32,
    refused: u32,
    /// Whether a proxy has reported an open connection again.
    is_open: bool,
}

struct Row {
    /// Without its counts.
    call: OutsideCall,
    /// The oldest first.
    counts: Vec<Counts>,
}

impl Row {
    fn count(&mut self, kind: AccessLogType, now: Timestamp) {
        let opened = kind == AccessLogType::TcpUpstreamConnected;
        let is_open = kind == AccessLogType::TcpPeriodic;
        self.counts.retain(|one| now.since(one.last) < KEPT);
        self.counts.push(Counts { last: now, opened: opened.into(), refused: (!opened && !is_open).into(), is_open });
        let period = |one: &Counts| {
            let second = one.last.since(Timestamp::default()).as_secs();
            if now.since(one.last) < EXACT_FOR { (false, second) } else { (true, second / 60) }
        };
        self.counts.dedup_by(|next, sum| {
            let is_same = period(next) == period(sum);
            if is_same {
                (sum.last, sum.is_open) = (next.last, sum.is_open || next.is_open);
                sum.opened = sum.opened.saturating_add(next.opened);
                sum.refused = sum.refused.saturating_add(next.refused);
            }
            is_same
        });
        self.call.last = now;
    }

    /// A connection that was opened before the window and is still open counts once.
    fn within(&self, window: Duration, now: Timestamp) -> Option<OutsideCall> {
        let counts = || self.counts.iter().filter(|one| now.since(one.last) <= window);
        counts().next()?;
        let opened: u64 = counts().map(|one| u64::from(one.opened)).sum();
        let connections = opened.max(counts().any(|one| one.is_open).into());
        let refused = counts().map(|one| u64::from(one.refused)).sum();
        Some(OutsideCall { connections, refused, ..self.call.clone() })
    }
}

/// The rows of each service, by their host and port.
#[derive(Default)]
pub(super) struct OutsideTable {
    services: BTreeMap<ServiceName, BTreeMap<(String, u16), Row>>,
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
            self.services.values_mut().for_each(|rows| rows.retain(|_, row| now.since(row.call.last) < KEPT));
            self.services.retain(|_, rows| !rows.is_empty());
            (self.size, self.swept) = (self.services.values().map(BTreeMap::len).sum(), now);
        }
        let rows = self.services.entry(from.clone()).or_default();
        let address = called.ip().to_canonical();
        let key = (name.clone().unwrap_or_else(|| address.to_string()), called.port());
        let has_room = rows.contains_key(&key) || (rows.len() < OF_SERVICE_MAX && self.size < ALL_MAX);
        let (key, name) = if has_room { (key, name) } else { Default::default() };
        self.size += usize::from(!rows.contains_key(&key));
        let port = key.1;
        let call = || OutsideCall { from: from.clone(), name, port, ..OutsideCall::default() };
        let row = rows.entry(key).or_insert_with(|| Row { call: call(), counts: Vec::new() });
        let addresses = &mut row.call.addresses;
        addresses.extend((has_room && addresses.len() < OutsideCall::ADDRESSES_MAX).then_some(address));
        row.count(kind, now);
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Vec<OutsideCall> {
        let services =
            self.services.iter().filter(|(from, _)| query.from.iter().chain(&query.service).all(|it| it == *from));
        services.flat_map(|(_, rows)| rows.values()).filter_map(|row| row.within(query.window, now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_has_only_its_own_connections() {
        let mut table = OutsideTable::default();
        let from = "web".into();
        let at = |second: u64| Timestamp::default().plus(KEPT + Duration::from_secs(second));
        let mut add = |kind, second| table.add(&from, (None, ([192, 0, 2, 1], 443).into()), kind, at(second));
        add(AccessLogType::TcpConnectionEnd, 0);
        (1..=3000).for_each(|second| add(AccessLogType::TcpUpstreamConnected, second));
        add(AccessLogType::TcpPeriodic, 3010);
        let counts = |seconds| {
            let query = RefusalQuery { window: Duration::from_secs(seconds), ..RefusalQuery::default() };
            table.select(&query, at(3015)).first().map(|row| (row.connections, row.refused))
        };
        assert_eq!([1, 10, 24, 3600].map(counts), [None, Some((1, 0)), Some((10, 0)), Some((3000, 1))]);
        assert!(table.services[&from].values().all(|row| row.counts.len() <= 120));
    }

    #[test]
    fn further_hosts_share_a_row_until_old_ones_are_forgotten() {
        let mut table = OutsideTable::default();
        let query = RefusalQuery { window: KEPT, ..RefusalQuery::default() };
        let from = "web".into();
        let start = Timestamp::default().plus(KEPT);
        let opened = AccessLogType::TcpUpstreamConnected;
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
