//! The connections of the last hour to hosts outside the mesh. Without IO.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use weft_metrics::limits::{MeasureTable, Usage};
use weft_model::remembered::Counterpart;
use weft_model::{ServiceName, Timestamp};
use weft_names::outside::{HOST_TAG, host_name};
use weft_policy::observed::{OutsideCall, RefusalQuery};
use weft_proto::envoy::access_log_entry::{AccessLogType, TcpAccessLogEntry};

use super::expiring_table::{ExpiringTable, KEPT};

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

/// The connections of one service to one host and port.
#[derive(Default)]
struct HostCalls {
    /// Without its counts.
    call: OutsideCall,
    /// The oldest first.
    counts: Vec<Counts>,
}

impl HostCalls {
    fn count(&mut self, kind: AccessLogType, now: Timestamp) {
        let opened = kind == AccessLogType::TcpUpstreamConnected;
        let is_open = kind == AccessLogType::TcpPeriodic;
        self.counts.retain(|counts| now.since(counts.last) < KEPT);
        self.counts.push(Counts { last: now, opened: opened.into(), refused: (!opened && !is_open).into(), is_open });

        // Merge the counts of the same second, and older ones of the same minute.
        let period = |counts: &Counts| {
            let second = counts.last.since(Timestamp::default()).as_secs();
            if now.since(counts.last) < EXACT_FOR { (false, second) } else { (true, second / 60) }
        };
        self.counts.dedup_by(|next, sum| {
            let is_same = period(next) == period(sum);
            if is_same {
                sum.last = next.last;
                sum.is_open |= next.is_open;
                sum.opened = sum.opened.saturating_add(next.opened);
                sum.refused = sum.refused.saturating_add(next.refused);
            }
            is_same
        });
        self.call.last = now;
    }

    /// A connection that was opened before the window and is still open counts once.
    fn within(&self, window: Duration, now: Timestamp) -> Option<OutsideCall> {
        let in_window = || self.counts.iter().filter(|counts| now.since(counts.last) <= window);
        if in_window().count() == 0 {
            return None;
        }

        let opened: u64 = in_window().map(|counts| u64::from(counts.opened)).sum();
        let is_open = in_window().any(|counts| counts.is_open);
        let connections = if opened == 0 && is_open { 1 } else { opened };
        let refused = in_window().map(|counts| u64::from(counts.refused)).sum();
        Some(OutsideCall { connections, refused, ..self.call.clone() })
    }
}

/// The rows of each service, by their host and port.
#[derive(Default)]
pub(super) struct OutsideTable {
    rows: ExpiringTable<(String, u16), HostCalls>,
}

impl OutsideTable {
    /// Counts the connection of an entry, and returns its host with the called address.
    pub(super) fn read(
        &mut self,
        from: &ServiceName,
        entry: &TcpAccessLogEntry,
        now: Timestamp,
    ) -> Option<(Counterpart, IpAddr)> {
        let common = entry.common_properties.as_ref()?;
        let called = weft_proto::address::socket(common.downstream_local_address.as_ref())?;
        let address = called.ip().to_canonical();
        // A virtual address without a service is no host.
        if matches!(address, IpAddr::V4(ip) if ip.octets()[0] >= 240) {
            return None;
        }

        let name = common.custom_tags.get(HOST_TAG).and_then(|name| host_name(name));
        let host = name.clone().unwrap_or_else(|| address.to_string());
        self.add(from, name, called, common.access_log_type(), now);
        Some((Counterpart::Host { host, port: called.port() }, address))
    }

    fn add(
        &mut self,
        from: &ServiceName,
        name: Option<String>,
        called: SocketAddr,
        kind: AccessLogType,
        now: Timestamp,
    ) {
        let address = called.ip().to_canonical();
        let host = name.clone().unwrap_or_else(|| address.to_string());
        let row = self.rows.touch(from, (host, called.port()), now);

        // The overflow row stands for many hosts, so it has no name, port or addresses.
        let is_new = row.value.counts.is_empty();
        let call = &mut row.value.call;
        if is_new {
            call.from = from.clone();
            if !row.is_overflow {
                call.name = name;
                call.port = called.port();
            }
        }
        if !row.is_overflow && call.addresses.len() < OutsideCall::ADDRESSES_MAX {
            call.addresses.insert(address);
        }

        row.value.count(kind, now);
    }

    pub(super) fn select(&self, query: &RefusalQuery, now: Timestamp) -> Vec<OutsideCall> {
        let services = self
            .rows
            .by_service()
            .iter()
            .filter(|(from, _)| query.from.iter().chain(&query.service).all(|wanted| wanted == *from));
        services.flat_map(|(_, rows)| rows.values()).filter_map(|row| row.value.within(query.window, now)).collect()
    }
}

impl MeasureTable for OutsideTable {
    fn measure(&mut self) -> Vec<Usage> {
        self.rows.usage(weft_host::now())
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
        let mut add = |kind, second| table.add(&from, None, ([192, 0, 2, 1], 443).into(), kind, at(second));
        add(AccessLogType::TcpConnectionEnd, 0);
        (1..=3000).for_each(|second| add(AccessLogType::TcpUpstreamConnected, second));
        add(AccessLogType::TcpPeriodic, 3010);
        let counts = |seconds| {
            let query = RefusalQuery { window: Duration::from_secs(seconds), ..RefusalQuery::default() };
            table.select(&query, at(3015)).first().map(|row| (row.connections, row.refused))
        };
        assert_eq!([1, 10, 24, 3600].map(counts), [None, Some((1, 0)), Some((10, 0)), Some((3000, 1))]);
        assert!(table.rows.by_service()[&from].values().all(|row| row.value.counts.len() <= 120));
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
            table.add(&from, Some("many.test".to_owned()), called, opened, start);
            table.add(&from, None, called, AccessLogType::TcpConnectionEnd, start);
        }
        let rows = table.select(&query, start);
        let row = |host: Option<&str>| {
            rows.iter()
                .find(|row| row.host().as_deref() == host)
                .map(|row| (row.connections, row.refused, row.addresses.len()))
        };
        assert_eq!((rows.len(), row(Some("many.test")), row(None)), (201, Some((251, 0, 64)), Some((0, 52, 0))));
        table.add(&from, None, ([192, 0, 2, 255], 22).into(), opened, start.plus(KEPT));
        assert_eq!((table.rows.size(), table.select(&query, start.plus(KEPT))[0].port), (1, 22));
    }
}
