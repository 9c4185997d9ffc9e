//! Network coordinates. The distance between the coordinates of two nodes estimates their round-trip time.

mod vivaldi;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::names::NodeName;

pub use vivaldi::Vivaldi;

/// The number of dimensions of a network coordinate, not counting its height.
pub const DIMENSIONS: usize = 8;

/// The network coordinate of a node. All values are in seconds, except `error`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Coordinate {
    /// The position in Euclidean space, in seconds.
    pub vec: Vec<f64>,
    /// The estimated relative error of the network coordinate. 0 is exact.
    pub error: f64,
    /// An offset that corrects the average difference between measured round-trip times and distances.
    pub adjustment: f64,
    /// The latency of the node's access link, which is part of every distance.
    pub height: f64,
}

/// A node with its network coordinate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(extend("required" = ["Node", "Coord"])))]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeCoordinate {
    /// The name of the node.
    pub node: NodeName,
    /// The network segment that was reported with the coordinate; usually empty.
    pub segment: String,
    pub coord: Coordinate,
}

impl Default for Coordinate {
    /// The origin of the coordinate space, at which every node starts.
    fn default() -> Self {
        Self { vec: vec![0.0; DIMENSIONS], error: Self::ERROR_MAX, adjustment: 0.0, height: Self::HEIGHT_MIN }
    }
}

impl Coordinate {
    /// The largest value of [`Coordinate::error`].
    pub const ERROR_MAX: f64 = 1.5;
    /// The smallest value of [`Coordinate::height`].
    pub const HEIGHT_MIN: f64 = 10.0e-6;

    /// Whether the network coordinate has the right number of dimensions and only finite values.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let rest = [self.error, self.adjustment, self.height];
        self.vec.len() == DIMENSIONS && self.vec.iter().chain(&rest).all(|number| number.is_finite())
    }

    /// The estimated round-trip time between two nodes with these network coordinates.
    #[must_use]
    pub fn distance(&self, other: &Self) -> Duration {
        let raw = self.raw_distance(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        Duration::try_from_secs_f64(if adjusted > 0.0 { adjusted } else { raw }).unwrap_or(Duration::MAX)
    }

    /// The distance between two network coordinates in seconds, without the adjustments.
    #[must_use]
    pub fn raw_distance(&self, other: &Self) -> f64 {
        let squares = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b));
        squares.sum::<f64>().sqrt() + self.height + other.height
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(x: f64, height: f64, adjustment: f64) -> Coordinate {
        let mut place = Coordinate { height, adjustment, ..Coordinate::default() };
        place.vec[0] = x;
        place
    }

    #[test]
    fn the_distance_includes_both_heights_and_adjustments() {
        let a = at(0.0, 0.001, 0.0);
        let b = at(0.01, 0.002, 0.0);
        assert_eq!(a.distance(&b).as_micros(), 13_000);
        assert_eq!(a.distance(&at(0.01, 0.002, 0.001)).as_micros(), 14_000);
        let pulled_below_zero = at(0.01, 0.002, -1.0);
        assert_eq!(a.distance(&pulled_below_zero).as_micros(), 13_000);
    }

    #[test]
    fn only_finite_values_are_valid() {
        assert!(Coordinate::default().is_valid());
        assert!(!at(f64::NAN, 0.0, 0.0).is_valid());
        assert!(!Coordinate { vec: vec![0.0], ..Coordinate::default() }.is_valid());
    }
}
