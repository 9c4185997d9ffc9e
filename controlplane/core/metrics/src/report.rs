//! The JSON of Consul's `/v1/agent/metrics`.

use std::collections::BTreeMap;
use std::time::SystemTime;

use serde::Serialize;

use crate::rolling_sum::{INTERVAL, Recorder, Sum, Sums};
use crate::{Gauge, Labels, Telemetry};

/// The sums of a metric series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    pub(super) name: &'static str,
    pub(super) labels: Labels,
    pub(super) sums: Sums,
}

impl Sample {
    /// Reads the sums of a metric series; `None` if the series has no event.
    pub(super) fn of(name: &'static str, labels: Labels, recorder: &Recorder) -> Option<Self> {
        let sums = recorder.sums();
        (sums.total.count > 0).then_some(Self { name, labels, sums })
    }

    /// The sums of a counter, in which each event has the value 1.
    pub(super) fn counted(self) -> Self {
        let ones = |sum: Sum| {
            let ones = count(sum.count);
            let any = f64::from(u8::from(sum.count > 0));
            Sum { count: sum.count, sum: ones, squares: ones, min: any, max: any }
        };
        Self { sums: Sums { last: ones(self.sums.last), total: ones(self.sums.total) }, ..self }
    }
}

/// All metrics to show.
pub(super) struct Shown {
    pub(super) gauges: Vec<Gauge>,
    pub(super) counters: Vec<Sample>,
    pub(super) samples: Vec<Sample>,
}

/// The response of `/v1/agent/metrics`.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The beginning of the interval.
    timestamp: String,
    gauges: Vec<GaugeRow>,
    /// Always empty.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<f64>"))]
    points: [(); 0],
    /// The counters.
    counters: Vec<SampleRow>,
    /// The timers and other samples.
    samples: Vec<SampleRow>,
}

/// The current value of a gauge.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MetricGauge"))]
#[serde(rename_all = "PascalCase")]
struct GaugeRow {
    /// The name of the metric.
    name: String,
    /// Its value.
    value: f64,
    /// Its labels.
    labels: BTreeMap<&'static str, String>,
}

/// The values of a counter or a timer in one interval.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MetricSample"))]
#[serde(rename_all = "PascalCase")]
struct SampleRow {
    /// The name of the metric.
    name: String,
    /// The number of values.
    count: u64,
    /// Their sum per second.
    rate: f64,
    /// Their sum.
    sum: f64,
    /// The smallest value.
    min: f64,
    /// The largest value.
    max: f64,
    /// Their mean.
    mean: f64,
    /// Their standard deviation.
    stddev: f64,
    /// Its labels.
    labels: BTreeMap<&'static str, String>,
}

impl Report {
    pub(super) fn new(telemetry: &Telemetry, begun: SystemTime, shown: Shown) -> Self {
        let full = |name: &str| Some(telemetry.full(name)).filter(|name| telemetry.shows(name));
        let gauge = |gauge: Gauge| {
            let mut name = full(gauge.name)?;
            if telemetry.has_host_in_json
                && let Some(host) = &telemetry.host
            {
                name = telemetry.full(&format!("{host}.{}", gauge.name));
            }
            Some(GaugeRow { name, value: gauge.value, labels: gauge.labels.into_iter().collect() })
        };
        let sample = |sample: Sample| {
            if sample.sums.last.count == 0 {
                return None;
            }
            let name = full(sample.name)?;
            Some(SampleRow::new(name, sample))
        };

        Self {
            timestamp: timestamp(begun),
            gauges: shown.gauges.into_iter().filter_map(gauge).collect(),
            points: [],
            counters: shown.counters.into_iter().filter_map(sample).collect(),
            samples: shown.samples.into_iter().filter_map(sample).collect(),
        }
    }
}

impl SampleRow {
    fn new(name: String, sample: Sample) -> Self {
        let Sum { count: times, sum, squares, min, max } = sample.sums.last;
        let n = count(times);
        // The sample variance, 0 for a single value, as in go-metrics.
        let variance = if times > 1 { (n * squares - sum * sum) / (n * (n - 1.0)) } else { 0.0 };
        Self {
            name,
            count: times,
            rate: sum / INTERVAL.as_secs_f64(),
            sum,
            min,
            max,
            mean: sum / n,
            stddev: variance.max(0.0).sqrt(),
            labels: sample.labels.into_iter().collect(),
        }
    }
}

/// A time in the default format of Go.
fn timestamp(time: SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
}

/// Converts a count to a float. The rounding above 2^53 does not matter.
#[allow(clippy::cast_precision_loss)]
pub(super) fn count(number: u64) -> f64 {
    number as f64
}
