//! Schedules the renewal of leaf certificates: before they expire, soon after a root rotation, and
//! with exponential back-off after failures. Each leaf has its own schedule, so a failing one does
//! not delay the others.

use std::ops::Range;
use std::time::Duration;

use weft_base::backoff::Backoff;
use weft_model::Timestamp;
use weft_model::ca::Leaf;

/// Renewal starts at a random point in this part of a leaf's lifetime, so that leaves issued
/// together are not renewed together.
const WINDOW: (f64, f64) = (0.5, 0.7);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300)).with_jitter(0.5, 1.0);
/// The retries for a leaf that is not valid, so that calls fail.
const URGENT_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10)).with_jitter(0.5, 1.0);

/// When the leaf should be renewed. `unit`, a random number in `0..1`, selects the point in the renewal window.
#[must_use]
pub fn renew_at(leaf: &Leaf, unit: f64) -> Timestamp {
    let life = leaf.valid_before.since(leaf.valid_after);
    leaf.valid_after.plus(life.mul_f64(WINDOW.0 + (WINDOW.1 - WINDOW.0) * unit.clamp(0.0, 1.0)))
}

/// The renewal schedule of one leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    root_id: String,
    validity: Range<Timestamp>,
    /// When the wait for `due_at` has begun. An earlier time means that the clock was set back.
    waits_since: Timestamp,
    due_at: Timestamp,
    failures: u32,
}

impl Schedule {
    /// The renewal schedule of a leaf that was just issued.
    #[must_use]
    pub fn of(leaf: &Leaf, unit: f64) -> Self {
        Self {
            root_id: leaf.root_id.clone(),
            validity: leaf.valid_after..leaf.valid_before,
            waits_since: leaf.valid_after,
            due_at: renew_at(leaf, unit),
            failures: 0,
        }
    }

    /// The root that has signed the leaf, until another one is noted as active.
    #[must_use]
    pub fn root_id(&self) -> &str {
        &self.root_id
    }

    /// Whether the leaf should be replaced now. That includes a leaf that is not valid yet.
    #[must_use]
    pub fn is_due(&self, now: Timestamp) -> bool {
        !(self.waits_since..self.due_at).contains(&now)
    }

    /// The time of the next renewal attempt.
    #[must_use]
    pub fn due_at(&self) -> Timestamp {
        self.due_at
    }

    /// Ends the pause after a failed renewal, because the CA has changed and may be able to sign again.
    pub fn note_ca_change(&mut self) {
        if self.failures > 0 {
            self.due_at = self.waits_since;
        }
    }

    /// Records which CA root is active. A leaf signed by another root becomes due for renewal after `jitter` at the
    /// latest. Repeating the same root changes nothing.
    pub fn note_active_root(&mut self, active_root_id: &str, now: Timestamp, jitter: Duration) {
        if self.root_id != active_root_id {
            active_root_id.clone_into(&mut self.root_id);
            self.due_at = self.due_at.min(now.plus(jitter));
        }
    }

    /// Records a failed renewal of the leaf and schedules the next one with back-off. `unit` is a random number in
    /// `0..1` for the jitter. The current leaf stays in use.
    pub fn note_failure(&mut self, now: Timestamp, unit: f64) {
        let retry = if self.validity.contains(&now) { RETRY } else { URGENT_RETRY };
        self.waits_since = now;
        self.due_at = now.plus(retry.pause_after(self.failures, unit));
        self.failures = self.failures.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use weft_model::ca::PrivateKeyPem;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn leaf() -> Leaf {
        Leaf {
            serial_number: 1,
            cert_pem: String::new(),
            private_key_pem: PrivateKeyPem::default(),
            service: "web".into(),
            service_uri: String::new(),
            valid_after: start(),
            valid_before: start().plus(HOUR),
            root_id: "old".into(),
        }
    }

    fn start() -> Timestamp {
        Timestamp(1_700_000_000_000_000_000)
    }

    proptest! {
        #[test]
        fn renewal_falls_between_50_and_70_percent_of_life(unit in -1.0..2.0f64) {
            let age = renew_at(&leaf(), unit).since(start());
            prop_assert!(age >= HOUR / 2 && age <= HOUR * 7 / 10);
        }
    }

    #[test]
    fn a_leaf_is_due_from_its_drawn_time_on() {
        let schedule = Schedule::of(&leaf(), 0.5);
        let due = start().plus(HOUR * 6 / 10);
        assert_eq!(schedule.due_at(), due);
        assert!(!schedule.is_due(due.minus(Duration::from_nanos(1))) && schedule.is_due(due));
    }

    #[test]
    fn a_leaf_that_is_not_valid_is_due_and_retried_soon() {
        for now in [start().minus(HOUR), start().plus(HOUR * 96)] {
            let mut schedule = Schedule::of(&leaf(), 0.5);
            schedule.note_ca_change();
            assert!(schedule.is_due(now) && !schedule.is_due(start()));
            (0..20).for_each(|_| schedule.note_failure(now, 1.0));
            assert_eq!(schedule.due_at(), now.plus(Duration::from_secs(10)));
            assert!(!schedule.is_due(now) && schedule.is_due(now.minus(HOUR)));
            schedule.note_ca_change();
            assert!(schedule.is_due(now));
        }
    }

    #[test]
    fn a_change_of_root_makes_a_leaf_due_after_the_jitter_once() {
        let mut schedule = Schedule::of(&leaf(), 0.0);
        schedule.note_active_root("old", start(), Duration::ZERO);
        assert!(!schedule.is_due(start()));
        schedule.note_active_root("new", start(), Duration::from_secs(9));
        assert_eq!(schedule.due_at(), start().plus(Duration::from_secs(9)));
        schedule.note_active_root("new", start().plus(HOUR), Duration::from_secs(9));
        assert_eq!(schedule.due_at(), start().plus(Duration::from_secs(9)));
    }

    #[test]
    fn failures_pause_longer_up_to_a_limit() {
        let mut schedule = Schedule::of(&leaf(), 0.0);
        let mut pauses = Vec::new();
        for _ in 0..12 {
            schedule.note_failure(start(), 1.0);
            pauses.push(schedule.due_at().since(start()).as_secs());
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]);
        assert_eq!(schedule.failures, 12);
    }
}
