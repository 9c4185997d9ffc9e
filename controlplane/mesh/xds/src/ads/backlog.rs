//! Counts the authorized streams that wait for their first resources. A listener begins no handshake while they are many,
//! so that a server finishes some proxies before it begins with further ones. Otherwise all proxies that connect at once
//! would hold their buffers, and run into their timeouts, at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

const STREAMS_MAX: usize = 128;

/// A stream that waits longer, as for the rate limit of the CA, keeps no other proxy out.
const COUNTED_MAX: Duration = Duration::from_secs(1);
/// No handshake waits longer, so that a client which keeps opening streams keeps no proxy out.
const WAIT_MAX: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// The number of streams that wait for their first resources. Clones share it.
#[derive(Clone, Default)]
pub struct Backlog(Arc<AtomicUsize>);

struct Counted<'a>(&'a AtomicUsize);

impl Backlog {
    /// Waits until few streams wait.
    pub async fn wait_until_short(&self) {
        let end = Instant::now() + WAIT_MAX;
        while self.0.load(Ordering::Relaxed) >= STREAMS_MAX && Instant::now() < end {
            sleep(POLL).await;
        }
    }

    /// Counts a stream until it has its first resources.
    pub(super) async fn count<T>(&self, first: impl Future<Output = T>) -> T {
        let mut first = std::pin::pin!(first);
        self.0.fetch_add(1, Ordering::Relaxed);
        let counted = Counted(&self.0);
        match timeout(COUNTED_MAX, &mut first).await {
            Ok(first) => first,
            Err(_) => {
                drop(counted);
                first.await
            }
        }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_backlog_that_stays_full_only_delays_handshakes() {
        let start = Instant::now();
        Backlog(Arc::new(STREAMS_MAX.into())).wait_until_short().await;
        assert!((WAIT_MAX..=WAIT_MAX + POLL).contains(&start.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn handshakes_wait_for_a_full_backlog_but_not_for_streams_that_are_stuck() {
        let short = Duration::from_millis(200);
        let long = Duration::from_secs(60);
        for (streams, work, wanted) in
            [(STREAMS_MAX - 1, long, Duration::ZERO), (STREAMS_MAX, short, short), (STREAMS_MAX, long, COUNTED_MAX)]
        {
            let backlog = Backlog::default();
            let start = Instant::now();
            let handshake = async {
                tokio::task::yield_now().await;
                backlog.wait_until_short().await;
                start.elapsed()
            };
            let (_, waited) =
                tokio::join!(biased; join_all((0..streams).map(|_| backlog.count(sleep(work)))), handshake);
            assert!((wanted..=wanted + POLL).contains(&waited), "{streams} streams: {waited:?}");
        }
    }
}
