//! Deadlines of the leader's timers, in their order. The clock is an argument.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::session_ttl::Expired;

/// One deadline for each timer. Setting and removing one takes logarithmic time.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    at: BTreeMap<Expired, Instant>,
    order: BTreeSet<(Instant, Expired)>,
}

impl Deadlines {
    /// Sets the deadline of a timer, or moves it.
    pub(super) fn set(&mut self, key: Expired, at: Instant) {
        if let Some(former) = self.at.insert(key.clone(), at) {
            self.order.remove(&(former, key.clone()));
        }
        self.order.insert((at, key));
    }

    pub(super) fn remove(&mut self, key: &Expired) {
        if let Some(former) = self.at.remove(key) {
            self.order.remove(&(former, key.clone()));
        }
    }

    /// The first deadline.
    pub(super) fn next(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Removes and returns a timer whose deadline is not after `now`.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<Expired> {
        if self.next()? > now {
            return None;
        }
        let (_, key) = self.order.pop_first()?;
        self.at.remove(&key);
        Some(key)
    }
}
