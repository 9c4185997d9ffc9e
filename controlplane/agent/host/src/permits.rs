//! The limits on the requests that stay open on one agent.

use std::sync::Arc;

use tokio::sync::Semaphore;
use weft_metrics::limits::Limit;

pub const WAITS_MAX: usize = 1000;

pub const STREAMS_MAX: usize = 512;

/// Limits the number of requests that wait for proxies on one server. Clones share the limit.
#[derive(Clone, Debug)]
pub struct ChangeWaits(pub Arc<Semaphore>);

impl Default for ChangeWaits {
    fn default() -> Self {
        Self(Limit::WaitingWrites.semaphore(WAITS_MAX))
    }
}

/// Limits the number of an agent's event streams. Clones share the limit.
#[derive(Clone, Debug)]
pub struct EventStreams(pub Arc<Semaphore>);

impl Default for EventStreams {
    fn default() -> Self {
        Self(Limit::EventStreams.semaphore(STREAMS_MAX))
    }
}
