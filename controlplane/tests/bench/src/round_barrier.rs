//! A barrier at which a benchmark and its clients wait for each other between rounds.

use std::time::Duration;

use anyhow::Context;
use tokio::sync::Barrier;

/// The timeout for waiting at the barrier between two benchmark rounds, much longer than any round.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A barrier with a timeout.
pub(crate) struct RoundBarrier(Barrier);

impl RoundBarrier {
    /// Creates a barrier for this many clients and the benchmark itself.
    pub(crate) fn with(clients: usize) -> Self {
        Self(Barrier::new(clients + 1))
    }

    /// Waits until all clients and the benchmark have reached the barrier.
    pub(crate) async fn wait(&self) -> anyhow::Result<()> {
        let all = tokio::time::timeout(TIMEOUT, self.0.wait()).await;
        all.map(drop).with_context(|| {
            format!("a client has failed or hangs: not all clients finished the round within {TIMEOUT:?}")
        })
    }
}
