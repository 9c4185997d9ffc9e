//! Decides when to contact each server address next: with back-off while it does not answer, and with jitter.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_base::backoff::Backoff;

/// How often an address that answers is contacted: while the cluster forms, and afterwards.
const FORMING: Duration = Duration::from_millis(300);
const SETTLED: Duration = Duration::from_secs(3);

pub(super) struct Schedule {
    entries: BTreeMap<String, Entry>,
    silent_max: Duration,
}

#[derive(Default)]
struct Entry {
    next: Duration,
    silences: u32,
    under_way: bool,
}

impl Schedule {
    /// `silent_max` limits the interval for contacting server addresses that do not answer.
    pub(super) fn new(silent_max: Duration) -> Self {
        Self { entries: BTreeMap::new(), silent_max }
    }

    /// The server addresses to contact now. `share` is a random number between 0 and 1 for the jitter.
    pub(super) fn due(&mut self, targets: BTreeSet<String>, now: Duration, settled: bool, share: f64) -> Vec<String> {
        self.entries.retain(|address, _| targets.contains(address));
        let mut due = Vec::new();
        for address in targets {
            let entry = self.entries.entry(address.clone()).or_default();
            if entry.under_way || entry.next > now {
                continue;
            }
            let rest = if settled { SETTLED } else { FORMING };
            let backoff = Backoff::new(rest, self.silent_max.max(rest)).with_jitter(0.75, 1.25);
            entry.next = now + backoff.pause_after(entry.silences, share);
            entry.under_way = true;
            due.push(address);
        }
        due
    }

    /// Records whether the server at an address has answered.
    pub(super) fn note(&mut self, address: &str, answered: bool) {
        if let Some(entry) = self.entries.get_mut(address) {
            entry.under_way = false;
            entry.silences = if answered { 0 } else { entry.silences + 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_addresses_are_retried_for_ever_with_back_off() {
        let silent_max = Duration::from_secs(10);
        let mut schedule = Schedule::new(silent_max);
        let targets = BTreeSet::from(["a:1".to_owned()]);
        let mut now = Duration::ZERO;
        let mut asked = Vec::new();
        while now < Duration::from_secs(120) {
            for address in schedule.due(targets.clone(), now, false, 0.5) {
                schedule.note(&address, false);
                asked.push(now);
            }
            now += Duration::from_millis(100);
        }
        assert_eq!(asked[1] - asked[0], FORMING);
        assert!(asked[asked.len() - 1] > Duration::from_secs(109));
        schedule.note("a:1", true);
        let again = schedule.due(targets.clone(), now + silent_max * 2, false, 0.5);
        schedule.note("a:1", true);
        let soon = schedule.due(targets, now + silent_max * 2 + FORMING, false, 0.5);
        assert_eq!((again.len(), soon.len()), (1, 1));
    }
}
