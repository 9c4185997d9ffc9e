//! The metrics of an agent. Each crate registers its own series.
//!
//! ```text
//! Timer, Counter ─> rolling sums ─┬─> Report: Consul's JSON of the last interval
//! Gauge, read when asked ─────────┼─> Prometheus' text since the start
//!                                 └─> push: statsd, statsite, DogStatsD
//! ```
//!
//! Names are Consul's where it has the metric: <https://developer.hashicorp.com/consul/docs/agent/monitor/telemetry>.

pub mod limits;
pub mod process;
mod prometheus;
mod push;
mod report;
mod rolling_sum;
mod telemetry;
mod trace_parent;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

pub use prometheus::CONTENT_TYPE;
pub use push::{Sink, push};
pub use report::Report;
pub use telemetry::Telemetry;
pub use trace_parent::{TraceParent, hex_id};

use push::{Event, Events};
use report::{Sample, Shown};
use rolling_sum::Recorder;

/// The labels of a metric: their names and values.
pub type Labels = Vec<(&'static str, String)>;

/// A metric whose value is read when somebody asks for the metrics.
#[derive(Clone, Debug, PartialEq)]
pub struct Gauge {
    pub name: &'static str,
    pub labels: Labels,
    pub value: f64,
}

impl Gauge {
    /// Creates a gauge whose value is a whole number.
    #[must_use]
    pub fn new(name: &'static str, labels: Labels, value: u64) -> Self {
        Self { name, labels, value: report::count(value) }
    }

    /// Creates a gauge whose value is a number of objects.
    #[must_use]
    pub fn count(name: &'static str, labels: Labels, things: usize) -> Self {
        Self::new(name, labels, u64::try_from(things).unwrap_or(u64::MAX))
    }
}

/// The registered metric series of one agent.
#[derive(Default)]
pub struct Metrics {
    series: Mutex<Vec<Arc<Series>>>,
    /// Receives each recorded event if metrics are sent to statsd, statsite or DogStatsD.
    events: Arc<OnceLock<Events>>,
}

struct Series {
    name: &'static str,
    labels: Labels,
    /// Whether the series counts its events, instead of recording their durations.
    is_counter: bool,
    recorder: Recorder,
    events: Arc<OnceLock<Events>>,
}

/// A metric series of durations.
#[derive(Clone)]
pub struct Timer(Arc<Series>);

/// A series of events.
#[derive(Clone)]
pub struct Counter(Arc<Series>);

impl Timer {
    /// Adds a duration.
    pub fn record(&self, took: Duration) {
        self.0.record(Some(took));
    }
}

impl Counter {
    /// Adds one event.
    pub fn increment(&self) {
        self.0.record(None);
    }
}

impl Series {
    fn record(&self, took: Option<Duration>) {
        self.recorder.record(took.unwrap_or_default());
        if let Some(events) = self.events.get() {
            // A full queue drops the event: requests do not wait for metrics.
            drop(events.try_send(Event { name: self.name, labels: self.labels.clone(), took }));
        }
    }
}

impl Metrics {
    /// Registers a metric series of durations.
    pub fn timer(&self, name: &'static str, labels: Labels) -> Timer {
        Timer(self.register(name, labels, false))
    }

    /// Registers a metric series that counts events.
    pub fn counter(&self, name: &'static str, labels: Labels) -> Counter {
        Counter(self.register(name, labels, true))
    }

    /// Ends the series of a counter whose labels name something that is gone.
    pub fn remove(&self, counter: &Counter) {
        self.series.lock().retain(|series| !Arc::ptr_eq(series, &counter.0));
    }

    fn register(&self, name: &'static str, labels: Labels, is_counter: bool) -> Arc<Series> {
        let recorder = Recorder::default();
        let events = Arc::clone(&self.events);
        let series = Arc::new(Series { name, labels, is_counter, recorder, events });
        self.series.lock().push(Arc::clone(&series));
        series
    }

    /// The metrics of the last complete interval, with the current values of gauges.
    pub fn report(&self, telemetry: &Telemetry, gauges: Vec<Gauge>) -> Report {
        Report::new(telemetry, rolling_sum::last_interval(SystemTime::now()), self.shown(gauges))
    }

    /// The metrics since the start in Prometheus' text format, with the current values of gauges.
    pub fn prometheus(&self, telemetry: &Telemetry, gauges: Vec<Gauge>) -> String {
        prometheus::text(telemetry, self.shown(gauges))
    }

    /// The time until the current metrics interval ends.
    #[must_use]
    pub fn until_next_interval() -> Duration {
        rolling_sum::rest(SystemTime::now())
    }

    /// All gauges, and the metric series with at least one event.
    fn shown(&self, gauges: Vec<Gauge>) -> Shown {
        let series = self.series.lock().clone();
        let (counters, timers): (Vec<_>, Vec<_>) = series.iter().partition(|series| series.is_counter);
        let sample = |series: &Arc<Series>| Sample::of(series.name, series.labels.clone(), &series.recorder);
        Shown {
            gauges,
            counters: counters.into_iter().filter_map(sample).map(Sample::counted).collect(),
            samples: timers.into_iter().filter_map(sample).collect(),
        }
    }

    /// Sends all future events to the queue `events`. Only the first call has an effect.
    fn send_to(&self, events: Events) {
        drop(self.events.set(events));
    }
}
