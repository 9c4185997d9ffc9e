//! Counters, gauges and response classes, which clusters and listeners have in common.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::histogram::{Counts, Histogram};
use super::metrics::{Scope, Value};

/// Increments a gauge, and decrements it when this value is dropped.
#[must_use = "dropping it decrements the gauge"]
pub(crate) struct Active<T> {
    of: Arc<T>,
    gauge: fn(&T) -> &AtomicU64,
}

impl<T> Active<T> {
    pub(super) fn new(of: &Arc<T>, gauge: fn(&T) -> &AtomicU64) -> Self {
        add(gauge(of), 1);
        Self { of: Arc::clone(of), gauge }
    }
}

impl<T> Drop for Active<T> {
    fn drop(&mut self) {
        (self.gauge)(&self.of).fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) fn add(counter: &AtomicU64, more: u64) {
    counter.fetch_add(more, Ordering::Relaxed);
}

pub(super) fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// The number of HTTP responses and their times, by the class of the status: 1xx to 5xx.
#[derive(Debug, Default)]
pub(super) struct Responses {
    classes: [AtomicU64; 5],
    times: [Histogram; 5],
}

impl Responses {
    pub(super) fn count(&self, status: u16) {
        if let Some(class) = class(status).and_then(|class| self.classes.get(class)) {
            add(class, 1);
        }
    }

    pub(super) fn time(&self, status: u16, duration: Duration) {
        if let Some(times) = class(status).and_then(|class| self.times.get(class)) {
            times.record(duration);
        }
    }

    /// The number of responses of each class.
    pub(super) fn classes(&self) -> [u64; 5] {
        self.classes.each_ref().map(read)
    }

    /// The times of the responses of all classes.
    pub(super) fn times(&self) -> Counts {
        let mut total = Counts::default();
        self.times.iter().for_each(|times| total += &times.counts());
        total
    }

    /// Adds the statistics of HTTP responses, such as `upstream_rq_2xx` and `upstream_rq_time`, to `scope`.
    pub(super) fn export(&self, scope: &mut Scope<'_>, prefix: &str) {
        for (class, count) in self.classes.iter().enumerate() {
            scope.add(&format!("{prefix}_{}xx", class + 1), Value::Counter(read(count)));
        }
        let times = Box::new(self.times.each_ref().map(Histogram::counts));
        scope.add(&format!("{prefix}_time"), Value::Histogram(times));
    }
}

fn class(status: u16) -> Option<usize> {
    usize::from(status / 100).checked_sub(1)
}
