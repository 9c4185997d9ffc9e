//! Queries of cluster peerings, and of the services that are exported to peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::catalog::Indexed;
use weft_model::config_entry::{ExportedServices, Kind};
use weft_model::names::{SERVERS, namespace};
use weft_model::peering::{PeerCluster, Peering};
use weft_model::replication::{Listing, Origin};
use weft_model::{ServiceName, Topic};

use super::{Instance, StateView};

/// The name of the only `exported-services` entry.
const ENTRY: &str = "default";

impl StateView<'_> {
    /// All peerings, sorted by name.
    #[must_use]
    pub fn peerings(&self) -> Vec<Indexed<Peering>> {
        self.note(Topic::Peerings);
        self.state.federation.peerings.values().cloned().collect()
    }

    /// One peering, in any phase.
    #[must_use]
    pub fn peering(&self, name: &str) -> Option<Indexed<Peering>> {
        self.note(Topic::Peerings);
        self.state.federation.peerings.get(name).cloned()
    }

    /// The peer of an established peering.
    #[must_use]
    pub fn peer(&self, name: &str) -> Option<Arc<PeerCluster>> {
        self.note(Topic::Peerings);
        self.state.peer(name).cloned()
    }

    /// The peers of all established peerings, by name.
    #[must_use]
    pub fn peers(&self) -> BTreeMap<String, Arc<PeerCluster>> {
        let peer = |row: Indexed<Peering>| Some((row.value.name.clone(), Arc::clone(row.value.peer()?)));
        self.peerings().into_iter().filter_map(peer).collect()
    }

    /// Whether peers dial the servers through the mesh gateways.
    #[must_use]
    pub fn peers_through_gateways(&self) -> bool {
        self.mesh().and_then(|mesh| mesh.peering).is_some_and(|peering| peering.peer_through_mesh_gateways)
    }

    /// The services that `exported-services` gives to a peer. `*` stands for all that are neither proxies nor gateways,
    /// and for the names with routes.
    #[must_use]
    pub fn exported_to(&self, peer: &str) -> BTreeSet<ServiceName> {
        let exports = self.exports(|_, consumer| consumer == peer);
        let (wildcards, mut names): (BTreeSet<_>, BTreeSet<_>) =
            exports.into_iter().map(|(service, _)| service.into()).partition(ServiceName::is_wildcard);
        for wildcard in &wildcards {
            names.extend(self.ordinary_services_of(wildcard.as_str()));
            let peering = self.peering(peer);
            let routed = peering.iter().flat_map(|peering| peering.value.routes.keys());
            names.extend(routed.filter(|name| wildcard.covers(name)).cloned());
        }
        names
    }

    /// Whether there is an `exported-services` entry.
    #[must_use]
    pub fn has_exports(&self) -> bool {
        self.config_entry(Kind::ExportedServices, ENTRY).is_some()
    }

    /// The names of the peers to which `exported-services` exports a service, whether or not these peers exist.
    #[must_use]
    pub fn consumers_of(&self, service: &ServiceName) -> Vec<String> {
        let exports = self
            .exports(|name, _| *service == name || (namespace::covers(name, service.as_str()) && *service != SERVERS));
        exports.into_iter().map(|(_, peer)| peer).collect()
    }

    /// The pairs of a service and a consumer in `exported-services` that `keep` selects.
    fn exports(&self, keep: impl Fn(&str, &str) -> bool) -> Vec<(String, String)> {
        let Some(entry) = self.document::<ExportedServices>(ENTRY) else { return Vec::new() };

        let mut exports = Vec::new();
        for service in &entry.services {
            for consumer in &service.consumers {
                if keep(&service.name, &consumer.peer) {
                    exports.push((service.name.clone(), consumer.peer.clone()));
                }
            }
        }
        exports
    }

    /// The instances of a service of a peer; with `connect`, its mesh endpoints.
    #[must_use]
    pub fn peer_instances(&self, peer: &str, service: &ServiceName, connect: bool) -> Vec<Instance> {
        let listing = if connect { Listing::Connect } else { Listing::Service };
        self.imported(&Origin::Peer(peer.to_owned()), &listing(service.clone()))
    }

    /// The instances and mesh endpoints of all services of a peer, sorted by node and instance ID.
    #[must_use]
    pub fn peer_catalog(&self, peer: &str) -> Vec<Instance> {
        let origin = Origin::Peer(peer.to_owned());
        self.note(Topic::Imports(origin.clone()));
        let rows = self.state.federation.imported_from(&origin, &Listing::Connect(ServiceName::default()));
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|((_, _, node, id), _)| (node, id));
        rows.into_iter().map(|(_, row)| Instance::of_imported(&row.value, row.create_index, row.modify_index)).collect()
    }
}
