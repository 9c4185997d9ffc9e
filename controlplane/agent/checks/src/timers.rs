//! The timers of health checks by key, in one delay queue.

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt;
use tokio_util::time::{DelayQueue, delay_queue::Key};
use weft_model::CheckId;

/// The longest timer: the delay queue supports about two years.
const FARTHEST: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TimerKey {
    /// The TTL of a check has expired.
    TtlExpired(CheckId),
    /// `DeregisterCriticalServiceAfter` has passed.
    DeregisterCritical(CheckId),
    /// After a check result could not be written: compare all health checks with the state again.
    Retry,
}

/// The timers of health checks: at most one for each [`TimerKey`].
#[derive(Default)]
pub(super) struct Timers {
    queue: DelayQueue<TimerKey>,
    keys: HashMap<TimerKey, Key>,
}

impl Timers {
    /// Sets the timer of this key; a running one starts again.
    pub(super) fn set(&mut self, timer_key: TimerKey, after: Duration) {
        let after = after.min(FARTHEST);
        match self.keys.get(&timer_key) {
            Some(key) => self.queue.reset(key, after),
            None => {
                let key = self.queue.insert(timer_key.clone(), after);
                self.keys.insert(timer_key, key);
            }
        }
    }

    pub(super) fn cancel(&mut self, timer_key: &TimerKey) {
        if let Some(key) = self.keys.remove(timer_key) {
            self.queue.remove(&key);
        }
    }

    pub(super) fn is_set(&self, timer_key: &TimerKey) -> bool {
        self.keys.contains_key(timer_key)
    }

    /// Waits for the next timer to expire; forever if none is set.
    pub(super) async fn next(&mut self) -> TimerKey {
        match self.queue.next().await {
            Some(expired) => {
                let timer_key = expired.into_inner();
                self.keys.remove(&timer_key);
                timer_key
            }
            None => std::future::pending().await,
        }
    }
}
