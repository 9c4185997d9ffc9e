//! The calls of each worker thread, which show how evenly the threads are loaded.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::count::{add, read};
use super::metrics::{Metrics, Value};

thread_local! {
    static OWN: OnceCell<Arc<WorkerStats>> = const { OnceCell::new() };
}

/// The alignment keeps the counters of two threads out of one cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct WorkerStats {
    calls: AtomicU64,
}

impl WorkerStats {
    pub(crate) fn count_this_thread(self: Arc<Self>) {
        OWN.with(|cell| drop(cell.set(self)));
    }

    /// Counts an HTTP request or a forwarded TCP connection for this thread.
    pub(crate) fn called() {
        OWN.with(|cell| {
            if let Some(stats) = cell.get() {
                add(&stats.calls, 1);
            }
        });
    }

    pub(super) fn export(&self, number: usize, metrics: &mut Metrics) {
        metrics.scope("server", &format!("worker_{number}")).add("calls_total", Value::Counter(read(&self.calls)));
    }
}
