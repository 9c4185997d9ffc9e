//! The number of tokens in the last second.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The precision with which tokens are counted.
const SLOT: Duration = Duration::from_millis(50);
/// The number of slots that cover every part of the last second.
const SLOTS: u128 = 21;

/// The tokens of the last second, in slots since `begun`.
#[derive(Debug)]
pub(super) struct Window {
    begun: Instant,
    slots: VecDeque<(u128, u32)>,
}

impl Window {
    pub(super) fn new(begun: Instant) -> Self {
        Self { begun, slots: VecDeque::new() }
    }

    /// Adds up to `wanted` tokens, so that no second has more than `limit`. Returns their number.
    pub(super) fn take(&mut self, now: Instant, limit: u32, wanted: u32) -> u32 {
        let taken = wanted.min(limit.saturating_sub(self.sum(now)));
        self.add(now, taken);
        taken
    }

    pub(super) fn add(&mut self, now: Instant, tokens: u32) {
        self.expire(now);
        let slot = self.slot(now);
        match self.slots.back_mut() {
            Some((last, sum)) if *last == slot => *sum += tokens,
            _ => self.slots.push_back((slot, tokens)),
        }
    }

    pub(super) fn sum(&mut self, now: Instant) -> u32 {
        self.expire(now);
        self.slots.iter().map(|(_, tokens)| tokens).sum()
    }

    fn expire(&mut self, now: Instant) {
        let slot = self.slot(now);
        while self.slots.front().is_some_and(|(first, _)| first + SLOTS <= slot) {
            self.slots.pop_front();
        }
    }

    fn slot(&self, now: Instant) -> u128 {
        now.saturating_duration_since(self.begun).as_millis() / SLOT.as_millis()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_second_has_more_tokens_than_the_limit() {
        let begun = Instant::now();
        let mut window = Window::new(begun);
        let taken: Vec<u32> = (0..200).map(|slot| window.take(begun + slot * SLOT, 100, 1 + (slot * 7) % 23)).collect();
        for second in taken.windows(20) {
            assert!(second.iter().sum::<u32>() <= 100, "{second:?}");
        }
        let sum: u32 = taken.iter().sum();
        assert!(sum >= 900, "{sum} tokens in 10 seconds");
    }

    #[test]
    fn a_window_that_is_never_read_stays_small() {
        let begun = Instant::now();
        let mut window = Window::new(begun);
        for slot in 0..1000 {
            window.add(begun + SLOT * slot, 1);
        }
        assert_eq!(window.slots.len() as u128, SLOTS);
    }
}
