//! Stores the network coordinates of nodes.

use weft_model::coordinate::NodeCoordinate;
use weft_model::{NodeName, Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn coordinates_update(&mut self, coordinates: &[NodeCoordinate]) -> Reply {
        for coordinate in coordinates {
            let Some((node, _)) = self.state.nodes.get_key_value(&coordinate.node) else { continue };
            if self.state.coordinates.get(node).is_some_and(|former| former == coordinate) {
                continue;
            }
            self.state.coordinates.insert(node.clone(), coordinate.clone());
            self.touch(Topic::Coordinates);
        }
        Reply::Done
    }

    pub(super) fn remove_coordinate(&mut self, node: &NodeName) {
        if self.state.coordinates.remove(node).is_some() {
            self.touch(Topic::Coordinates);
        }
    }
}
