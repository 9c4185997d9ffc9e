//! Vivaldi, the algorithm that updates a node's network coordinate after each measured round trip, with the heights and
//! adjustments of Serf's implementation. The caller supplies the random values.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::{Coordinate, DIMENSIONS};
use crate::names::NodeName;

/// The weight of a round-trip measurement in the coordinate's error estimate.
const ERROR_RATE: f64 = 0.25;
/// The share of the difference between distance and round-trip time by which a round-trip measurement moves the node.
const FORCE_RATE: f64 = 0.25;
/// The number of round-trip measurements over which the coordinate's adjustment is averaged.
const ADJUSTMENT_WINDOW: usize = 20;
/// The number of recent round-trip times of a node whose median is used.
const MEDIAN_WINDOW: usize = 3;
/// Controls the pull towards the origin, which keeps the coordinates of all nodes from drifting. Larger is weaker.
const GRAVITY: f64 = 150.0;
/// Coordinates at most this many seconds apart count as equal. Shorter round-trip times are rounded up to this value.
const ZERO_THRESHOLD: f64 = 1.0e-6;

/// The network coordinate of the local node, with recent round-trip measurements.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Vivaldi {
    place: Coordinate,
    differences: VecDeque<f64>,
    measured: BTreeMap<NodeName, VecDeque<f64>>,
}

impl Vivaldi {
    /// Starts from a network coordinate that the node had before.
    #[must_use]
    pub fn at(place: Coordinate) -> Self {
        Self { place, ..Self::default() }
    }

    /// The current network coordinate of the local node.
    #[must_use]
    pub fn place(&self) -> &Coordinate {
        &self.place
    }

    /// Drops the round-trip measurements of nodes that are not `known`.
    pub fn retain(&mut self, known: impl Fn(&NodeName) -> bool) {
        self.measured.retain(|node, _| known(node));
    }

    /// Updates the network coordinate after a round trip to `node`, whose coordinate is `other`. If both coordinates
    /// are equal, the node moves in `direction`, which should be random.
    pub fn measured(&mut self, node: &NodeName, other: &Coordinate, rtt: Duration, direction: &[f64; DIMENSIONS]) {
        if !other.is_valid() {
            return;
        }
        let rtt = self.median_rtt(node, rtt.as_secs_f64()).max(ZERO_THRESHOLD);
        self.update_position(other, rtt, direction);
        self.update_adjustment(other, rtt);
        self.apply_gravity(direction);
        if !self.place.is_valid() {
            *self = Self::default();
        }
    }

    fn median_rtt(&mut self, node: &NodeName, rtt: f64) -> f64 {
        let recent = self.measured.entry(node.clone()).or_default();
        recent.push_back(rtt);
        if recent.len() > MEDIAN_WINDOW {
            recent.pop_front();
        }
        let mut sorted: Vec<f64> = recent.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }

    fn update_position(&mut self, other: &Coordinate, rtt: f64, direction: &[f64; DIMENSIONS]) {
        let distance = self.place.distance(other).as_secs_f64();
        let relative_error = (distance - rtt).abs() / rtt;
        let weight = self.place.error / (self.place.error + other.error).max(ZERO_THRESHOLD);
        let share = ERROR_RATE * weight;
        self.place.error = (relative_error * share + self.place.error * (1.0 - share)).min(Coordinate::ERROR_MAX);
        self.push(FORCE_RATE * weight * (rtt - distance), other, direction);
    }

    /// Moves the local node's coordinate away from `other` by `force`, or towards it if `force` is negative.
    fn push(&mut self, force: f64, other: &Coordinate, direction: &[f64; DIMENSIONS]) {
        let difference: Vec<f64> = self.place.vec.iter().zip(&other.vec).map(|(own, other)| own - other).collect();
        let apart = length(&difference);
        let is_apart = apart > ZERO_THRESHOLD;
        let (way, scale) = if is_apart { (&difference[..], apart) } else { (&direction[..], length(direction)) };
        if scale > ZERO_THRESHOLD {
            for (own, part) in self.place.vec.iter_mut().zip(way) {
                *own += part / scale * force;
            }
        }
        if is_apart {
            let height = (self.place.height + other.height) * force / apart + self.place.height;
            self.place.height = height.max(Coordinate::HEIGHT_MIN);
        }
    }

    fn update_adjustment(&mut self, other: &Coordinate, rtt: f64) {
        self.differences.push_back(rtt - self.place.raw_distance(other));
        if self.differences.len() > ADJUSTMENT_WINDOW {
            self.differences.pop_front();
        }
        let window = u32::try_from(ADJUSTMENT_WINDOW).map_or(1.0, f64::from);
        self.place.adjustment = self.differences.iter().sum::<f64>() / (2.0 * window);
    }

    fn apply_gravity(&mut self, direction: &[f64; DIMENSIONS]) {
        let origin = Coordinate::default();
        let distance = origin.distance(&self.place).as_secs_f64();
        self.push(-(distance / GRAVITY).powi(2), &origin, direction);
    }
}

fn length(vector: &[f64]) -> f64 {
    vector.iter().map(|part| part * part).sum::<f64>().sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pseudo-random number generator with a fixed seed.
    struct Rng(u64);

    impl Rng {
        fn sample(&mut self) -> f64 {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            f64::from(u32::try_from(self.0 >> 33).unwrap_or(0)) / f64::from(u32::MAX >> 1)
        }
    }

    #[test]
    fn coordinates_converge_to_the_measured_round_trip_times() {
        // The test simulates two sites: the round-trip time is 1 ms within a site and 40 ms between the sites.
        let site = |node: usize| node % 2;
        let rtt = |a: usize, b: usize| Duration::from_micros(if site(a) == site(b) { 1_000 } else { 40_000 });
        let mut rng = Rng(7);
        let mut nodes: Vec<Vivaldi> = (0..6).map(|_| Vivaldi::default()).collect();
        let names: Vec<NodeName> = (0..6).map(|node| format!("n{node}").into()).collect();
        for round in 0..3_000 {
            let a = round % 6;
            let b = (round / 6 + round + 1) % 6;
            if a != b {
                let other = nodes[b].place().clone();
                let direction = std::array::from_fn(|_| rng.sample() - 0.5);
                nodes[a].measured(&names[b], &other, rtt(a, b), &direction);
            }
        }
        for a in 0..6 {
            for b in (0..6).filter(|b| *b != a) {
                let told = nodes[a].place().distance(nodes[b].place());
                let real = rtt(a, b);
                let off = told.as_secs_f64() - real.as_secs_f64();
                assert!(off.abs() < 0.004, "from {a} to {b}: estimated {told:?}, expected {real:?}");
            }
            assert!(nodes[a].place().error < 0.5, "{}", nodes[a].place().error);
        }
    }

    #[test]
    fn a_single_slow_response_is_ignored() {
        let mut node = Vivaldi::default();
        let other = Coordinate::default();
        let direction = [1.0; DIMENSIONS];
        for _ in 0..50 {
            node.measured(&"a".into(), &other, Duration::from_millis(2), &direction);
        }
        let before = node.place().clone();
        node.measured(&"a".into(), &other, Duration::from_secs(2), &direction);
        assert!(before.distance(node.place()) < Duration::from_millis(10));
        node.retain(|_| false);
        assert!(node.measured.is_empty());
    }
}
