//! Which containers have a bridge address. Many machines use the same ones, so such an address counts only on its node.

use std::net::IpAddr;
use std::sync::Arc;

use weft_model::catalog::{ContainerPlaces, Service};
use weft_model::{NodeName, ServiceId, ServiceName, Topic, TransparentTopic};

use crate::mesh_destinations::Sidecar;
use crate::reported_addresses::Claim;
use crate::view::StateView;

/// The bridge addresses of a container's sidecar.
pub(crate) fn bridge_addresses(sidecar: &Service) -> impl Iterator<Item = IpAddr> + use<> {
    ContainerPlaces::of(sidecar).into_iter().flat_map(|places| places.addresses).map(|address| address.ip)
}

/// The sidecar of a container at each of its bridge addresses.
pub(crate) fn at_bridge_addresses(node: &NodeName, sidecar: &Arc<Service>) -> Vec<Sidecar> {
    let Some(places) = ContainerPlaces::of(sidecar) else { return Vec::new() };
    let at = |address| Sidecar {
        address,
        claim: Claim::Bridge,
        ports: places.ports(),
        is_dialed_directly: false,
        redirection: None,
        node: node.clone(),
        registration: Arc::clone(sidecar),
    };
    places.addresses.iter().map(|address| at(address.ip)).collect()
}

impl StateView<'_> {
    /// Whether a container on any node has this address.
    #[must_use]
    pub fn is_bridge_address(&self, address: IpAddr) -> bool {
        self.note(Topic::Transparent(TransparentTopic::Address(address)));
        let first = (address, NodeName::default(), ServiceId::default());
        self.state.derived.containers_at.range(first..).next().is_some_and(|(at, ..)| *at == address)
    }

    /// The sidecars of the containers with this address, on one node or on all, with their services.
    #[must_use]
    pub fn containers_at(&self, address: IpAddr, node: Option<&NodeName>) -> Vec<(ServiceName, Sidecar)> {
        self.note(Topic::Transparent(TransparentTopic::Address(address)));
        let first = (address, node.cloned().unwrap_or_default(), ServiceId::default());
        let keys = self.state.derived.containers_at.range(first..);

        let mut found = Vec::new();
        for (_, on, id) in keys.take_while(|(at, on, _)| *at == address && node.is_none_or(|node| node == on)) {
            let Some(sidecar) = self.state.services.get(&(on.clone(), id.clone())) else { continue };
            let here = at_bridge_addresses(on, &sidecar.value).into_iter().find(|place| place.address == address);
            found.extend(sidecar.value.mesh_destination().cloned().zip(here));
        }
        found
    }
}
