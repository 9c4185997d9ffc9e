//! The audit log of an agent: who has done what, as lines of JSON. This module has no IO.
//!
//! ```text
//! request ─> Record ─┬─> line ─> queue ─────> the thread that writes to the sinks
//!                    └─> count ─> summary ──────^
//! ```

mod changes;
mod line;
mod record;
mod summaries;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use weft_model::{Datacenter, NodeName};

pub use changes::{Change, changes, shortened_id, shown_accessor};
use line::Encoder;
pub use record::{Actor, Audit, AuditResult, Record};
use summaries::Summaries;

/// How many bytes may wait for a slow sink. Further records are lost, because requests must not wait.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// A buffer keeps this much of its memory after a burst, so that the next one causes no page faults.
const KEPT_BYTES: usize = 2 << 20;

/// The queue of an agent's audit log. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<Mutex<Queue>>);

/// The queue holds lines, not records. Small allocations that outlive their request, and that another thread frees, would
/// slow down the allocator for all requests.
struct Queue {
    lines: Vec<u8>,
    encoder: Encoder,
    summaries: Summaries,
    lost: u64,
}

impl AuditLog {
    #[must_use]
    pub fn new(datacenter: Datacenter, agent: NodeName) -> Self {
        let encoder = Encoder::new(datacenter.as_str(), agent.as_str());
        let queue = Queue { lines: Vec::new(), encoder, summaries: Summaries::new(Instant::now()), lost: 0 };
        Self(Arc::new(Mutex::new(queue)))
    }

    /// Queues a record, or counts it for a summary. Never waits for a sink.
    pub fn record(&self, record: &Record) {
        let time = crate::now();
        let queue = &mut *self.0.lock();
        if !queue.summaries.admit(record, time) {
            return;
        }

        if queue.lines.len() >= QUEUE_BYTES_MAX {
            queue.lost += 1;
            return;
        }
        queue.encoder.encode(record, time, &mut queue.lines);
    }

    /// Replaces `lines` by the queued records and the summaries that are due. At the end, `now` is `None`, and all are due.
    pub fn take(&self, now: Option<Instant>, lines: &mut Vec<u8>) {
        lines.shrink_to(KEPT_BYTES.max(lines.len() * 4));
        lines.clear();

        let mut queue = self.0.lock();
        std::mem::swap(&mut queue.lines, lines);
        let summaries = queue.summaries.close(now);
        drop(queue);

        for summary in summaries {
            self.encode(&summary, lines);
        }
    }

    /// Appends a record to `lines` instead of the queue.
    pub fn encode(&self, record: &Record, lines: &mut Vec<u8>) {
        self.0.lock().encoder.encode(record, crate::now(), lines);
    }

    /// Counts records that a sink has not taken.
    pub fn add_lost(&self, records: u64) {
        self.0.lock().lost += records;
    }

    /// The number of lost records since the start.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.0.lock().lost
    }
}
