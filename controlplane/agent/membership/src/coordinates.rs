//! Network coordinates (Vivaldi), used to sort results by round-trip time (`?near=`). The agent regularly measures a
//! TCP handshake with a server, and updates its coordinate in the catalog when that has changed notably.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use weft_model::catalog::Node;
use weft_model::coordinate::{Coordinate, DIMENSIONS, NodeCoordinate, Vivaldi};
use weft_model::health::{CheckStatus, SERF_HEALTH};
use weft_model::{Command, NodeName};
use weft_state::{StateView, Store};

use crate::node::SERVER_SERVICE;

/// The pause between two measurements of the round-trip time to a server, without jitter.
const PAUSE: Duration = Duration::from_secs(15);
/// A longer handshake indicates a fault rather than distance, and is ignored.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The smallest move of the coordinate that is published, in seconds of round-trip time. It is far below the round-trip
/// times between sites.
const NOTABLE_MOVE: f64 = 0.000_2;
/// The smallest change of the network coordinate's estimated error that is published.
const NOTABLE_ERROR: f64 = 0.1;

/// The network coordinates that a node reads from the catalog to determine its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coordinates {
    /// Whether the node is registered in the catalog.
    pub is_registered: bool,
    pub own: Option<Coordinate>,
    /// The other healthy servers, to which the node measures round-trip times.
    pub(crate) servers: Vec<ServerCoordinate>,
}

/// A server with its address, and its coordinate if it has published one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerCoordinate {
    pub(crate) node: NodeName,
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) place: Option<Coordinate>,
}

impl Coordinates {
    /// Reads the network coordinates from the state.
    pub fn of(view: &StateView<'_>, node: &NodeName) -> Self {
        let place = |node: &NodeName| view.coordinate(node).map(|place| place.coord);
        let is_alive = |node: &NodeName| {
            view.check(node, &SERF_HEALTH.into()).is_some_and(|check| check.value.status != CheckStatus::Critical)
        };

        let mut servers = Vec::new();
        for server in view.instances(&SERVER_SERVICE.into()) {
            let Node { name, address, .. } = &*server.node.value;
            let service = &server.service.value;
            if name != node && service.id == SERVER_SERVICE && service.port != 0 && is_alive(name) {
                servers.push(ServerCoordinate {
                    node: name.clone(),
                    address: address.clone(),
                    port: service.port,
                    place: place(name),
                });
            }
        }

        Self { is_registered: view.node(node).is_some(), own: place(node), servers }
    }
}

/// Reads and publishes network coordinates.
pub trait CoordinateCatalog: Send + Sync {
    /// The coordinates that `node` needs; `None` if they cannot be read at the moment.
    fn coordinates(&self, node: &NodeName) -> impl Future<Output = Option<Coordinates>> + Send;

    /// Publishes this node's network coordinate; `false`: the server has refused it.
    fn publish(&self, own: NodeCoordinate) -> impl Future<Output = bool> + Send;
}

/// A server reads its own state.
impl CoordinateCatalog for Arc<Store> {
    async fn coordinates(&self, node: &NodeName) -> Option<Coordinates> {
        Some(Coordinates::of(&StateView::new(&self.current()), node))
    }

    async fn publish(&self, own: NodeCoordinate) -> bool {
        if let Err(error) = self.propose(Command::CoordinatesUpdate(vec![own])).await {
            tracing::debug!(%error, "cannot update the network coordinate");
        }
        true
    }
}

/// Measures and publishes the network coordinate of a node for as long as its agent runs.
pub async fn run(catalog: impl CoordinateCatalog, node: NodeName) {
    let mut vivaldi = Vivaldi::default();
    let mut known = false;
    loop {
        let mut is_allowed = true;
        if let Some(coordinates) = catalog.coordinates(&node).await {
            if !known && let Some(stored) = &coordinates.own {
                vivaldi = Vivaldi::at(stored.clone());
            }
            known |= coordinates.own.is_some();
            measure(&mut vivaldi, &coordinates.servers).await;
            if coordinates.is_registered && coordinates.own.is_none_or(|stored| is_notable(&stored, vivaldi.place())) {
                let node = node.clone();
                let coord = vivaldi.place().clone();
                is_allowed = catalog.publish(NodeCoordinate { node, segment: String::new(), coord }).await;
            }
        }
        let pause = if known || !is_allowed { PAUSE } else { Duration::from_secs(1) };
        sleep(pause.mul_f64(rand::random_range(1.0..1.25))).await;
    }
}

/// Measures the round-trip time to a random server, and updates the own coordinate.
async fn measure(vivaldi: &mut Vivaldi, others: &[ServerCoordinate]) {
    vivaldi.retain(|node| others.iter().any(|other| other.node == *node));
    if others.is_empty() {
        return;
    }
    let other = &others[rand::random_range(0..others.len())];
    let Some(rtt) = round_trip(other).await else { return };
    let Some(place) = &other.place else { return };
    let direction: [f64; DIMENSIONS] = std::array::from_fn(|_| rand::random_range(-0.5..0.5));
    vivaldi.measured(&other.node, place, rtt, &direction);
}

/// The duration of a TCP handshake, which is one round trip.
async fn round_trip(other: &ServerCoordinate) -> Option<Duration> {
    let begun = Instant::now();
    let connected = timeout(TIMEOUT, TcpStream::connect((other.address.as_str(), other.port))).await;
    let took = begun.elapsed();
    connected.ok()?.ok().map(|_| took)
}

fn is_notable(stored: &Coordinate, now: &Coordinate) -> bool {
    let parts = stored.vec.iter().zip(&now.vec).map(|(a, b)| a - b);
    let heights = [stored.height - now.height, stored.adjustment - now.adjustment];
    let moved = parts.chain(heights).map(|part| part * part).sum::<f64>().sqrt();
    moved > NOTABLE_MOVE || (stored.error - now.error).abs() > NOTABLE_ERROR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_notable_changes_are_published() {
        let stored = Coordinate::default();
        let mut now = stored.clone();
        assert!(!is_notable(&stored, &now));
        now.vec[3] += NOTABLE_MOVE / 2.0;
        assert!(!is_notable(&stored, &now));
        now.height += 2.0 * NOTABLE_MOVE;
        assert!(is_notable(&stored, &now));
        assert!(is_notable(&stored, &Coordinate { error: 0.5, ..stored.clone() }));
    }
}
