//! How long the writes to the Raft log take.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A write that ended longer ago says nothing about the disk.
const REMEMBERED: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct DiskLatency(Mutex<Writes>);

#[derive(Default)]
struct Writes {
    pending_since: Option<Instant>,
    /// The end and the duration of the last write with a sync.
    last_sync: Option<(Instant, Duration)>,
}

impl DiskLatency {
    pub(crate) fn begin_write(&self) {
        self.0.lock().pending_since = Some(Instant::now());
    }

    pub(crate) fn record_sync(&self) {
        let now = Instant::now();
        let mut writes = self.0.lock();
        writes.last_sync = writes.pending_since.map(|since| (now, now - since));
    }

    pub(crate) fn end_write(&self) {
        self.0.lock().pending_since = None;
    }

    /// How long the current write has taken so far; zero if there is none.
    pub(super) fn pending(&self) -> Duration {
        self.0.lock().pending_since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// How long the next write will probably take.
    pub(super) fn expected(&self) -> Duration {
        let last_sync = self.0.lock().last_sync;
        match last_sync {
            Some((ended, duration)) if ended.elapsed() < REMEMBERED => duration.max(self.pending()),
            Some(_) | None => self.pending(),
        }
    }
}
