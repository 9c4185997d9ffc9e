//! Calls between the containers of one machine. A container reaches its neighbours at their bridge addresses, and all other
//! containers only at published ports.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::SocketAddr;

use weft_model::NodeName;
use weft_model::catalog::{ContainerPlaces, Locality};
use weft_names::Network;
use weft_state::StateView;

use crate::ProxyId;
use crate::endpoints::{Endpoint, Endpoints};

/// The key in the metadata of a sidecar whose container has only internal networks, so that it reaches only its neighbours.
pub const INTERNAL_META: &str = "weft-container-internal";

/// The bridge networks of a calling container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bridges {
    pub node: NodeName,
    networks: BTreeSet<Network>,
    pub are_internal: bool,
}

/// A healthy container among the instances of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerEndpoint {
    pub(crate) node: NodeName,
    pub(crate) places: ContainerPlaces,
    /// The public listener of the target's port.
    pub(crate) listener: u16,
    /// Its entry in [`Endpoints::list`].
    pub(crate) published: Option<SocketAddr>,
    pub(crate) weight: u32,
    pub(crate) locality: Option<Locality>,
}

impl Bridges {
    /// `None` unless the proxy is the sidecar of a container.
    #[must_use]
    pub fn of(view: &StateView<'_>, proxy: &ProxyId) -> Option<Self> {
        let sidecar = view.own_service(&proxy.node, &proxy.id)?.value;
        let networks = ContainerPlaces::of(&sidecar)?.networks();
        Some(Self { node: proxy.node.clone(), networks, are_internal: sidecar.meta.contains_key(INTERNAL_META) })
    }

    /// Where the caller reaches a public listener of another container; `None` unless they share a network.
    #[must_use]
    pub fn reach(&self, node: &NodeName, places: &ContainerPlaces, listener: u16) -> Option<SocketAddr> {
        if *node != self.node {
            return None;
        }
        let shared = places.addresses.iter().find(|address| self.networks.contains(&address.network()))?;
        Some(SocketAddr::new(shared.ip, *places.listeners.get(&listener)?))
    }
}

impl Endpoints {
    /// The endpoints for one caller.
    #[must_use]
    pub fn seen_from(&self, bridges: Option<&Bridges>) -> Cow<'_, Self> {
        let mut seen = Cow::Borrowed(self);
        let Some(bridges) = bridges else { return seen };
        if bridges.are_internal {
            seen.to_mut().list.clear();
            seen.to_mut().names.clear();
        }

        for container in &self.containers {
            let Some(socket) = bridges.reach(&container.node, &container.places, container.listener) else { continue };
            let list = &mut seen.to_mut().list;
            list.retain(|endpoint| {
                let listed = SocketAddr::new(endpoint.ip, endpoint.port);
                listed != socket && Some(listed) != container.published
            });

            let locality = container.locality.clone();
            list.push(Endpoint { weight: container.weight, locality, ..Endpoint::at(socket.ip(), socket.port()) });
            list.sort();
        }
        seen
    }
}
