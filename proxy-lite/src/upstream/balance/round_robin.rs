//! Weighted round robin: endpoints take turns, and those with a larger weight have more of them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::random::Weighted;

/// The time between two turns of an endpoint with the weight 1.
const TURN: f64 = (1_u64 << 32) as f64;

/// The next turn of each endpoint. The earliest one is on top.
#[derive(Debug, Default)]
pub(super) struct Turns(BinaryHeap<Reverse<Turn>>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    /// The time of the turn. It has no unit, and begins at 0.
    at: u128,
    endpoint: usize,
    /// The time between two turns of the endpoint.
    every: u64,
}

impl Turns {
    /// The first turns are at random times, so that the worker threads do not select the same endpoint at the same
    /// time.
    pub(super) fn new(endpoints: &[Weighted]) -> Self {
        let turns = endpoints.iter().map(|candidate| {
            let every = ((TURN / candidate.weight) as u64).max(1);
            Reverse(Turn { at: rand::random_range(0..every).into(), endpoint: candidate.endpoint, every })
        });
        Self(turns.collect())
    }

    /// Selects the endpoint whose turn is next.
    pub(super) fn next(&mut self) -> Option<usize> {
        let mut next = self.0.peek_mut()?;
        next.0.at += u128::from(next.0.every);
        Some(next.0.endpoint)
    }

    /// Selects the next endpoint that is not in `skipped`, whose turn does not count.
    pub(super) fn next_except(&self, skipped: &[usize]) -> Option<usize> {
        let left = self.0.iter().filter(|turn| !skipped.contains(&turn.0.endpoint));
        left.max().map(|turn| turn.0.endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_take_turns_by_weight() {
        let endpoints = [1.0, 1.0, 2.0].into_iter().enumerate();
        let endpoints: Vec<_> = endpoints.map(|(endpoint, weight)| Weighted { endpoint, weight }).collect();
        let mut turns = Turns::new(&endpoints);
        for _ in 0..100 {
            let mut round: Vec<_> = (0..4).filter_map(|_| turns.next()).collect();
            round.sort_unstable();
            assert_eq!(round, [0, 1, 2, 2]);
        }
        assert_eq!(turns.next_except(&[0, 2]), Some(1));
        assert_eq!(turns.next_except(&[0, 1, 2]), None);
    }
}
