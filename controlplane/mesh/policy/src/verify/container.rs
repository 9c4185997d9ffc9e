//! Where a container is probed, and from where. On another machine, its bridge address would lead to another container.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use weft_mesh::ProxyId;
use weft_model::catalog::{ContainerPlaces, Service};
use weft_names::Network;
use weft_probe::Entry;
use weft_state::StateView;

#[derive(Clone, Debug)]
pub struct Container {
    places: ContainerPlaces,
    /// The other proxies of its node, each with its bridge networks if it is in a container too.
    neighbours: BTreeMap<ProxyId, Option<BTreeSet<Network>>>,
}

impl Container {
    pub(super) fn of(view: &StateView<'_>, proxy: &ProxyId, sidecar: &Service) -> Option<Self> {
        let places = ContainerPlaces::of(sidecar)?;

        let mut neighbours = BTreeMap::new();
        for other in view.node_services(&proxy.node) {
            if other.value.proxy.is_some() && other.value.id != proxy.id {
                let id = ProxyId { node: proxy.node.clone(), id: other.value.id.clone() };
                neighbours.insert(id, ContainerPlaces::of(&other.value).map(|places| places.networks()));
            }
        }
        Some(Self { places, neighbours })
    }

    /// The bridge addresses, and those of the machine from which the kernel forwards a port. Between IP versions, a process
    /// of the engine forwards instead, and calls a bridge address.
    pub(super) fn addresses(&self, of_machine: impl Iterator<Item = IpAddr>) -> BTreeSet<IpAddr> {
        let own = || self.places.addresses.iter().map(|address| address.ip);
        let is_forwarded = |ip: &IpAddr| {
            own().any(|own| own.is_ipv4() == ip.is_ipv4()) && !self.places.ports_published_at(*ip).is_empty()
        };
        of_machine.filter(is_forwarded).chain(own()).collect()
    }

    pub(super) fn entries_at(&self, ip: IpAddr) -> Vec<Entry> {
        let ports = if self.bridge_of(ip).is_some() { self.places.ports() } else { self.places.ports_published_at(ip) };
        let entry = |(port, listener): (u16, u16)| {
            let application_port = *self.places.listeners.get(&listener)?;
            Some(Entry { address: SocketAddr::new(ip, port), application_port, control_port: listener })
        };
        ports.into_iter().filter_map(entry).collect()
    }

    /// Whether the probes of a proxy, or with `None` of a server, arrive at the container unchanged.
    #[must_use]
    pub fn is_probed_from(&self, vantage: Option<&ProxyId>, entry: &Entry) -> bool {
        let neighbour = vantage.and_then(|proxy| self.neighbours.get(proxy));
        match self.bridge_of(entry.address.ip()) {
            Some(bridge) => neighbour.is_some_and(|networks| networks.as_ref().is_none_or(|all| all.contains(&bridge))),
            None => neighbour.is_none(),
        }
    }

    fn bridge_of(&self, ip: IpAddr) -> Option<Network> {
        Some(self.places.addresses.iter().find(|address| address.ip == ip)?.network())
    }
}
