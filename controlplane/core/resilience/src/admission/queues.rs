//! The requests that a sidecar holds back. Each caller has a queue, and the caller that has recently been served
//! least comes first.

use std::collections::BTreeMap;
use std::time::Duration;

use super::patience::{Patience, TOLERANCE};
use super::recent::RecentCount;
use super::{CallerId, Held};

/// The most callers whose history is remembered.
const CALLERS_MAX: usize = 1024;

/// A caller is impatient if it has recently left this many held requests, and this many for each admitted one.
const WITHDRAWN_MIN: f64 = 3.0;
const WITHDRAWN_PER_ADMITTED: f64 = 0.25;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// No queue is empty. The key of a request is its ID, so the oldest one comes first.
    by_caller: BTreeMap<CallerId, BTreeMap<u64, Held>>,
    histories: BTreeMap<CallerId, History>,
    last_id: u64,
    length: usize,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) patience: Patience,
    pub(super) admitted: RecentCount,
    /// The held requests that their caller has left, and how long the latest one had waited.
    pub(super) withdrawn: RecentCount,
    pub(super) withdrawn_after: Duration,
}

impl History {
    /// Whether the caller's oldest request, which has `waited`, would probably be answered too late. A caller can have
    /// several timeouts, so a request that has outlasted the others is a patient one.
    fn expects_timeout(&self, waited: Duration, now: Duration) -> bool {
        let is_impatient = self.withdrawn.at(now) >= WITHDRAWN_MIN.max(WITHDRAWN_PER_ADMITTED * self.admitted.at(now));
        self.patience.timeout(now).is_some() || (is_impatient && waited < self.withdrawn_after.mul_f64(TOLERANCE))
    }
}

impl Queues {
    pub(super) const fn len(&self) -> usize {
        self.length
    }

    pub(super) fn push(&mut self, caller: CallerId, now: Duration) -> Held {
        self.last_id += 1;
        let held = Held { id: self.last_id, caller, arrived: now };
        self.by_caller.entry(caller).or_default().insert(held.id, held);
        self.length += 1;
        held
    }

    pub(super) fn remove(&mut self, held: &Held) {
        let Some(queue) = self.by_caller.get_mut(&held.caller) else { return };
        if queue.remove(&held.id).is_some() {
            self.length -= 1;
        }
        if queue.is_empty() {
            self.by_caller.remove(&held.caller);
        }
    }

    /// Takes a request of the next caller: its oldest one, or its newest one if its requests time out. Without a free
    /// slot it is the newest one too, because that caller will wait longest for the response.
    pub(super) fn pop(&mut self, has_slot: bool, now: Duration) -> Option<Held> {
        let admitted = |caller| self.histories.get(caller).map_or(0, |history| history.admitted.at(now) as u64);
        let (caller, queue) = self.by_caller.iter().min_by_key(|(caller, _)| admitted(*caller))?;
        let waited = now.saturating_sub(queue.values().next()?.arrived);
        let times_out = self.histories.get(caller).is_some_and(|history| history.expects_timeout(waited, now));
        let (_, &held) = if times_out || !has_slot { queue.last_key_value() } else { queue.first_key_value() }?;

        self.remove(&held);
        Some(held)
    }

    /// Takes the requests that have waited too long. `wait_max` gets the timeout of their caller, if it has only one.
    pub(super) fn take_overdue(&mut self, wait_max: &dyn Fn(Option<Duration>) -> Duration, now: Duration) -> Vec<Held> {
        let mut overdue = Vec::new();
        for (caller, queue) in &self.by_caller {
            let wait_max = wait_max(self.histories.get(caller).and_then(|history| history.patience.only_timeout(now)));
            overdue.extend(queue.values().take_while(|held| now.saturating_sub(held.arrived) > wait_max));
        }
        for held in &overdue {
            self.remove(held);
        }
        overdue
    }

    /// Notes how long the oldest request of each caller has waited, and returns the longest of these times.
    pub(super) fn note_waits(&mut self, now: Duration) -> Duration {
        let mut longest = Duration::ZERO;
        for (caller, queue) in &self.by_caller {
            let Some((_, oldest)) = queue.first_key_value() else { continue };
            let waited = now.saturating_sub(oldest.arrived);
            longest = longest.max(waited);
            if let Some(history) = self.histories.get_mut(caller) {
                history.patience.note_wait(waited, now);
            }
        }
        longest
    }

    /// `None` if too many callers are known.
    pub(super) fn history_of(&mut self, caller: CallerId, now: Duration) -> Option<&mut History> {
        if self.histories.len() >= CALLERS_MAX && !self.histories.contains_key(&caller) {
            self.histories.retain(|_, history| !history.patience.is_outdated(now));
            if self.histories.len() >= CALLERS_MAX {
                return None;
            }
        }
        Some(self.histories.entry(caller).or_default())
    }

    pub(super) fn timeout(&self, caller: CallerId, now: Duration) -> Option<Duration> {
        self.histories.get(&caller)?.patience.timeout(now)
    }

    pub(super) fn shortest_timeout(&self, now: Duration) -> Option<Duration> {
        self.histories.values().filter_map(|history| history.patience.timeout(now)).min()
    }
}
