//! The OTLP reports of sidecars. The metrics are encoded once for each service.

use std::time::Duration;

use prost::Message;
use weft_proto::otlp::common::v1::{AnyValue, KeyValue, any_value};
use weft_proto::otlp::metrics::v1::metric::Data;
use weft_proto::otlp::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, ResourceMetrics,
    ScopeMetrics, Sum, number_data_point,
};
use weft_proto::otlp::resource::v1::Resource;

use crate::mesh::ProxyKind;
use crate::mesh::catalog::{Instance, name};

/// The start of each report in nanoseconds. Servers use only the length of its interval.
const START: u64 = 1;

/// The counters that successful requests on an open connection raise. Only Envoy reports the last one.
const COUNTERS: [&str; 4] =
    ["upstream_rq_2xx", "upstream_cx_rx_bytes_total", "upstream_cx_tx_bytes_total", "upstream_rq_total"];

/// `ExportMetricsServiceRequest` with one encoded `ResourceMetrics`.
#[derive(Message)]
pub(super) struct Report {
    #[prost(bytes = "vec", tag = "1")]
    resource_metrics: Vec<u8>,
}

impl Report {
    /// Concatenating encoded messages merges their fields.
    pub(super) fn new(identity: &[u8], metrics: &[u8]) -> Self {
        Self { resource_metrics: [identity, metrics].concat() }
    }
}

/// The part of a report that names the sidecar.
pub(super) fn identity(instance: Instance) -> Vec<u8> {
    let attribute = |(key, text): (&str, String)| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(any_value::Value::StringValue(text)) }),
        ..KeyValue::default()
    };
    let names = [
        ("service.name", name(instance.service)),
        ("service.instance.id", instance.sidecar_id()),
        ("weft.node", instance.node()),
    ];
    let resource = Some(Resource { attributes: names.map(attribute).into(), ..Resource::default() });
    ResourceMetrics { resource, ..ResourceMetrics::default() }.encode_to_vec()
}

/// The part of a report with 100 requests to each of these services.
pub(super) fn metrics(kind: ProxyKind, called: &[usize], trust_domain: &str, interval: Duration) -> Vec<u8> {
    let end = START + interval.as_nanos() as u64;
    let (counters, bounds) = match kind {
        ProxyKind::Envoy => (&COUNTERS[..], 12),
        ProxyKind::Own => (&COUNTERS[..3], 19),
    };
    let metric = |name, data| Metric { name, data: Some(data), ..Metric::default() };
    let gauge = Data::Gauge(Gauge { data_points: vec![point(1, end)] });
    let aggregation_temporality = AggregationTemporality::Delta.into();
    let sum = Data::Sum(Sum { data_points: vec![point(100, end)], aggregation_temporality, is_monotonic: true });
    let times = Data::Histogram(Histogram { data_points: vec![latencies(bounds, end)], aggregation_temporality });
    let mut metrics = vec![metric("server.live".to_owned(), gauge.clone())];
    for &service in called {
        let cluster = format!("cluster.{}.default.dc1.internal.{trust_domain}", name(service));
        let sums = counters.iter().map(|&counter| (counter, &sum));
        let stats = sums.chain([("upstream_rq_time", &times), ("upstream_cx_active", &gauge)]);
        metrics.extend(stats.map(|(stat, data)| metric(format!("{cluster}.{stat}"), data.clone())));
    }
    let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
    ResourceMetrics { scope_metrics, ..ResourceMetrics::default() }.encode_to_vec()
}

fn point(value: i64, end: u64) -> NumberDataPoint {
    let value = Some(number_data_point::Value::AsInt(value));
    NumberDataPoint { start_time_unix_nano: START, time_unix_nano: end, value, ..NumberDataPoint::default() }
}

fn latencies(bounds: i32, end: u64) -> HistogramDataPoint {
    HistogramDataPoint {
        start_time_unix_nano: START,
        time_unix_nano: end,
        count: 100,
        bucket_counts: (0..=bounds).map(|bucket| if bucket < 4 { 25 } else { 0 }).collect(),
        explicit_bounds: (0..bounds).map(|bucket| 2_f64.powi(bucket)).collect(),
        ..HistogramDataPoint::default()
    }
}
