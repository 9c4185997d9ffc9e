//! The time of the last message from a leader that this server follows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

pub(crate) struct LastContact {
    start: Instant,
    /// The time of the leader's last message, in milliseconds after `start`; 0 before the first message.
    last: AtomicU64,
}

impl LastContact {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), last: AtomicU64::new(0) }
    }

    /// Records that a message from the leader arrived at the time `at`.
    pub(crate) fn record(&self, at: Instant) {
        let millis = at.saturating_duration_since(self.start).as_millis();
        self.last.fetch_max(u64::try_from(millis).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    /// Whether a leader has sent a message since this server started.
    pub(crate) fn exists(&self) -> bool {
        self.last.load(Ordering::Relaxed) > 0
    }

    /// The time since the leader's last message, or since the start of this server if there was none.
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed().saturating_sub(Duration::from_millis(self.last.load(Ordering::Relaxed)))
    }
}
