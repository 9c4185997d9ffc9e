//! Lock delays: after a session that held a lock is invalidated, its keys cannot be locked for a while.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weft_model::{GoDuration, Key};

use crate::diff::differences;
use crate::state::State;

/// The lock delay of a KV key. Only the leader's timers know when the delay ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockDelay {
    /// Log index at which the session that held the lock was invalidated.
    pub since: u64,
    /// The length of the lock delay, which starts when a leader learns of it.
    pub delay: GoDuration,
}

impl LockDelay {
    /// The length of the lock delay.
    #[must_use]
    pub const fn duration(&self) -> Duration {
        self.delay.0
    }
}

impl State {
    /// The KV keys with a lock delay.
    pub fn lock_delays(&self) -> impl Iterator<Item = (&Key, &LockDelay)> {
        self.delays.iter()
    }

    /// The lock delays that were added or restarted (`Some`) or removed (`None`) since the state `older`.
    pub fn lock_delay_changes<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = (&'a Key, Option<&'a LockDelay>)> {
        differences(&older.delays, &self.delays).map(|(key, _, delay)| (key, delay))
    }
}
