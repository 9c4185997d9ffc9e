//! The changes of the statistics of clusters as OTLP metrics, in the form of Envoy's OpenTelemetry sink. Without IO.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use weft_names::{cluster_name, detection};
use weft_proto::otlp::metrics::v1::metric::Data;
use weft_proto::otlp::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum, number_data_point,
};

use super::histogram::{BOUNDS_US, millis};
use super::{ClusterStats, Stats};

/// The totals of a cluster that the control plane needs.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// Under Envoy's names.
    pub(super) counters: BTreeMap<&'static str, u64>,
    /// The number of requests in each latency bucket.
    pub(super) buckets: [u64; BOUNDS_US.len() + 1],
    pub(super) sum_us: u64,
    pub(super) open: u64,
    /// The bits of the detected protocols.
    pub(super) detected: u8,
}

/// Remembers what was reported last.
pub(crate) struct Deltas {
    time: u64,
    clusters: BTreeMap<String, (Arc<ClusterStats>, Totals)>,
}

impl Deltas {
    pub(crate) fn new(now: SystemTime) -> Self {
        Self { time: nanos(now), clusters: BTreeMap::new() }
    }

    /// The metrics of the interval that ends now.
    pub(crate) fn next(&mut self, stats: &Stats, now: SystemTime) -> Vec<Metric> {
        let start = std::mem::replace(&mut self.time, nanos(now));
        let interval = (start, nanos(now));
        let mut metrics = vec![metric("server.live".to_owned(), gauge(1, interval))];

        let mut before = std::mem::take(&mut self.clusters);
        let clusters = stats.with_plain_callers();
        let is_reported = |name: &str| cluster_name::is_of_service(name) || name.starts_with("local_app");
        for (name, cluster) in clusters.into_iter().filter(|(name, _)| is_reported(name)) {
            // The counters of a cluster that was removed and added again begin at 0.
            let previous = match before.remove(&name) {
                Some((known, totals)) if Arc::ptr_eq(&known, &cluster) => totals,
                Some(_) | None => Totals::default(),
            };

            let totals = cluster.totals();
            for (stat, data) in changes(&previous, &totals, interval) {
                metrics.push(metric(format!("cluster.{name}.{stat}"), data));
            }
            self.clusters.insert(name, (cluster, totals));
        }
        metrics
    }
}

/// What a cluster's counters and histogram have gained in an interval, and its gauges. Zeros are left out.
fn changes(last: &Totals, now: &Totals, interval: (u64, u64)) -> Vec<(&'static str, Data)> {
    let aggregation_temporality = AggregationTemporality::Delta.into();
    let mut changes = Vec::new();
    for (stat, total) in &now.counters {
        let increase = total.saturating_sub(last.counters.get(stat).copied().unwrap_or(0));
        if increase > 0 {
            changes.push((*stat, sum(increase, interval)));
        }
    }

    if now.buckets != last.buckets {
        let bucket_counts: Vec<u64> =
            now.buckets.iter().zip(last.buckets).map(|(now, last)| now.saturating_sub(last)).collect();
        let data_points = vec![HistogramDataPoint {
            start_time_unix_nano: interval.0,
            time_unix_nano: interval.1,
            count: bucket_counts.iter().sum(),
            sum: Some(millis(now.sum_us.saturating_sub(last.sum_us))),
            bucket_counts,
            explicit_bounds: BOUNDS_US.map(millis).into(),
            ..HistogramDataPoint::default()
        }];
        changes.push(("upstream_rq_time", Data::Histogram(Histogram { data_points, aggregation_temporality })));
    }

    if now.open > 0 {
        changes.push(("upstream_cx_active", gauge(now.open, interval)));
    }
    if now.detected != 0 && !changes.is_empty() {
        changes.push((detection::GAUGE, gauge(now.detected.into(), interval)));
    }
    changes
}

/// The increase of a counter, without an interval.
pub(crate) fn increase(name: String, count: u64) -> Metric {
    metric(name, sum(count, (0, 0)))
}

fn sum(increase: u64, interval: (u64, u64)) -> Data {
    let aggregation_temporality = AggregationTemporality::Delta.into();
    Data::Sum(Sum { data_points: vec![point(increase, interval)], aggregation_temporality, is_monotonic: true })
}

fn metric(name: String, data: Data) -> Metric {
    Metric { name, data: Some(data), ..Metric::default() }
}

fn gauge(value: u64, interval: (u64, u64)) -> Data {
    Data::Gauge(Gauge { data_points: vec![point(value, interval)] })
}

fn point(value: u64, (start_time_unix_nano, time_unix_nano): (u64, u64)) -> NumberDataPoint {
    let value = Some(number_data_point::Value::AsInt(value.try_into().unwrap_or(i64::MAX)));
    NumberDataPoint { start_time_unix_nano, time_unix_nano, value, ..NumberDataPoint::default() }
}

fn nanos(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().try_into().unwrap_or(u64::MAX)
}
