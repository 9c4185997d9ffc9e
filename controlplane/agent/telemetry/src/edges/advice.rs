//! The reports of Envoy's advisors. Any server can have the Envoy's xDS stream or get its next report, so the server that
//! receives advice passes it to all others.
//!
//! ```text
//! advisor ─OTLP─> any server ─Advice─> each server ─┬─> the endpoints on the Envoy's stream
//!                                                   ├─> the table of symptoms
//!                                                   └─> counts, which join the Envoy's next report
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use weft_calls::Call;
use weft_host::advice::DegradedEndpoints;
use weft_mesh::ProxyId;
use weft_mesh::report_interval::LONGEST_INTERVAL;
use weft_model::ServiceName;
use weft_policy::observed::SymptomReport;
use weft_resilience::report::{ENTRIES_MAX, SickInstance};
use weft_resilience::wire::{ABANDONED_STAT, SHED_STAT};

use super::otlp::Point;
use super::outcomes;
use super::proxy_table::{ProxyTable, Row};

pub(super) const ADVICE: Call<Advice, ()> = Call::new("advice");

/// The number of counts that can wait for the report of one Envoy. The oldest ones make room.
const PENDING_MAX: usize = 1024;

/// The increases of counters, by the full names of their metrics.
pub(super) type Increases = BTreeMap<String, u64>;

/// One report of an authenticated advisor.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Advice {
    /// The service of the Envoy.
    pub(super) service: ServiceName,
    pub(super) report: SymptomReport,
    pub(super) degraded: DegradedEndpoints,
    pub(super) counts: Increases,
}

pub(super) fn degraded(entries: &[SickInstance]) -> DegradedEndpoints {
    let mut degraded = DegradedEndpoints::new();
    for entry in entries.iter().filter(|entry| entry.remedy.withholds_calls()) {
        degraded.entry(entry.cluster.clone()).or_default().insert(entry.address);
    }
    degraded
}

/// Selects the counters that an advisor may report.
pub(super) fn counts<'a>(metrics: impl Iterator<Item = (&'a str, Point<'a>)>) -> Increases {
    let mut counts = Increases::new();
    for (name, point) in metrics.take(ENTRIES_MAX) {
        if let Point::Sum(number) = point
            && let Some(increase @ 1..) = number.value
            && let Some((_, ABANDONED_STAT | SHED_STAT)) = outcomes::split(name)
        {
            counts.insert(name.to_owned(), increase);
        }
    }
    counts
}

/// The counts of advisors that wait for the next reports of their Envoys.
#[derive(Default)]
pub(super) struct PendingCounts(ProxyTable<Vec<PendingCount>>);

struct PendingCount {
    metric: String,
    increase: u64,
    arrived_at: Instant,
}

impl PendingCounts {
    pub(super) fn add(&mut self, proxy: &ProxyId, service: ServiceName, counts: Increases, now: Instant) {
        if counts.is_empty() {
            return;
        }

        let mut pending = self.0.take(proxy, now).map(|row| row.value).unwrap_or_default();
        pending.retain(|count| now < count.arrived_at + LONGEST_INTERVAL);
        pending.extend(counts.into_iter().map(|(metric, increase)| PendingCount { metric, increase, arrived_at: now }));
        pending.drain(..pending.len().saturating_sub(PENDING_MAX));

        let size = pending.len();
        self.0.insert(proxy, Row { service, value: pending, size, written_at: now, ttl: LONGEST_INTERVAL });
    }

    /// Removes the counts of a proxy, and returns those of the time that its report covers. Another server has added the
    /// earlier ones to an earlier report.
    pub(super) fn take(&mut self, proxy: &ProxyId, covered: Duration, now: Instant) -> Increases {
        let mut counts = Increases::new();
        for count in self.0.take(proxy, now).into_iter().flat_map(|row| row.value) {
            if now.duration_since(count.arrived_at) <= covered {
                let sum = counts.entry(count.metric).or_default();
                *sum = sum.saturating_add(count.increase);
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRIC: &str = "cluster.api.upstream_rq_abandoned";

    #[test]
    fn each_count_of_an_advisor_joins_one_report_although_all_servers_have_it() {
        let start = Instant::now();
        let proxy = ProxyId { node: "n1".into(), id: "web".into() };
        let mut servers: [PendingCounts; 3] = Default::default();

        for round in 0..6_u8 {
            let now = start + Duration::from_secs(5) * u32::from(round);
            for server in &mut servers {
                let metrics = [METRIC, "cluster.api.upstream_rq_2xx"].map(|name| (name, Point::increase(7)));
                server.add(&proxy, "web".into(), counts(metrics.into_iter()), now);
            }

            let server = &mut servers[usize::from(round % 3)];
            let taken = server.take(&proxy, Duration::from_secs(5), now + Duration::from_secs(2));
            assert_eq!(taken, Increases::from([(METRIC.to_owned(), 7)]));
        }
    }

    #[test]
    fn the_call_for_advice_keeps_its_wire_format() {
        ADVICE.assert_wire_format();
    }
}
