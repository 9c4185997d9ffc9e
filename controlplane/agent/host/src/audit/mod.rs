//! The audit log of an agent: who has done what, as lines of JSON. This module has no IO.
//!
//! ```text
//! request ─> Record ─┬─> queue ─────────────> the thread that encodes lines and writes them to the sinks
//!                    └─> count ─> summary ──────^
//! ```

mod changes;
mod record;
mod summaries;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use weft_model::{Datacenter, NodeName, Timestamp};

pub use changes::{Change, changes, shortened_id, shown_accessor};
pub use record::{Actor, Audit, AuditResult, Record};
use summaries::Summaries;

/// How many bytes may wait for a slow sink. Further records are lost, because requests must not wait.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// The queue of an agent's audit log. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<Shared>);

struct Shared {
    datacenter: Datacenter,
    agent: NodeName,
    queue: Mutex<Queue>,
}

struct Queue {
    records: Vec<(Timestamp, Record)>,
    bytes: usize,
    summaries: Summaries,
    lost: u64,
}

impl AuditLog {
    #[must_use]
    pub fn new(datacenter: Datacenter, agent: NodeName) -> Self {
        let queue = Queue { records: Vec::new(), bytes: 0, summaries: Summaries::new(Instant::now()), lost: 0 };
        Self(Arc::new(Shared { datacenter, agent, queue: Mutex::new(queue) }))
    }

    /// Queues a record, or counts it for a summary. Never waits for a sink.
    pub fn record(&self, mut record: Record) {
        record.trim();
        let time = crate::now();
        let mut queue = self.0.queue.lock();
        if !queue.summaries.admit(&record, time) {
            return;
        }

        if queue.bytes >= QUEUE_BYTES_MAX {
            queue.lost += 1;
            return;
        }
        queue.bytes += record.bytes();
        queue.records.push((time, record));
    }

    /// Replaces `lines` by the queued records and the summaries that are due. At the end, `now` is `None`, and all are due.
    pub fn take(&self, now: Option<Instant>, lines: &mut Vec<u8>) {
        // Both buffers fit the previous batch, so they rarely grow, and shrink after a burst.
        lines.shrink_to(lines.len() * 4);
        lines.clear();

        let mut queue = self.0.queue.lock();
        let next = Vec::with_capacity(queue.records.len() * 2);
        let records = std::mem::replace(&mut queue.records, next);
        queue.bytes = 0;
        let summaries = queue.summaries.close(now);
        drop(queue);

        for (time, record) in records {
            record.encode(time, self.0.datacenter.as_str(), self.0.agent.as_str(), lines);
        }
        for summary in summaries {
            self.encode(&summary, lines);
        }
    }

    /// Appends a record to `lines` instead of the queue.
    pub fn encode(&self, record: &Record, lines: &mut Vec<u8>) {
        record.encode(crate::now(), self.0.datacenter.as_str(), self.0.agent.as_str(), lines);
    }

    /// Counts records that a sink has not taken.
    pub fn add_lost(&self, records: u64) {
        self.0.queue.lock().lost += records;
    }

    /// The number of lost records since the start.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.0.queue.lock().lost
    }
}
