//! Waiting for a condition, with a deadline.

use std::time::Duration;

use tokio::time::{interval, timeout};

/// Repeats `probe` until it returns a value; `None`: it has returned none within 20 seconds.
pub(crate) async fn until_some<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let mut pauses = interval(Duration::from_millis(10));
    let wait = async {
        loop {
            pauses.tick().await;
            if let Some(found) = probe().await {
                return found;
            }
        }
    };
    timeout(Duration::from_secs(20), wait).await.ok()
}
