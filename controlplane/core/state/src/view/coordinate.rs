//! Queries of network coordinates, and sorting by distance from a node.

use std::time::Duration;

use weft_model::coordinate::{Coordinate, NodeCoordinate};
use weft_model::{NodeName, Topic};

use super::StateView;

impl StateView<'_> {
    /// All network coordinates, sorted by node name.
    #[must_use]
    pub fn coordinates(&self) -> Vec<NodeCoordinate> {
        self.note(Topic::Coordinates);
        self.state.coordinates.values().cloned().collect()
    }

    /// The network coordinate of a node.
    #[must_use]
    pub fn coordinate(&self, node: &NodeName) -> Option<NodeCoordinate> {
        self.note(Topic::Coordinates);
        self.state.coordinates.get(node).cloned()
    }

    /// Sorts `rows` by their distance from the node `from`. Rows of nodes without a coordinate come last, and the sort
    /// is stable. Readers do not depend on the coordinates: these change all the time and must not wake readers.
    pub fn sort_by_distance<T>(&self, from: &NodeName, rows: &mut [T], node: impl Fn(&T) -> &NodeName) {
        let Some(origin) = self.state.coordinates.get(from) else { return };
        rows.sort_by_cached_key(|row| self.distance(&origin.coord, node(row)));
    }

    fn distance(&self, origin: &Coordinate, to: &NodeName) -> Duration {
        self.state.coordinates.get(to).map_or(Duration::MAX, |coordinate| origin.distance(&coordinate.coord))
    }
}
