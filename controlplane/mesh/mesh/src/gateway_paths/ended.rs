//! Lists the paths that callers no longer have, because an instance or a gateway on them has become unhealthy.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use weft_model::discovery_chain::Target;
use weft_model::replication::{Listing, Origin};
use weft_names::gateway_path::RingKey;
use weft_state::{Instance, StateView};

use super::choice::{RANKS, path_address};
use super::{ring_key, unreached_keys};
use crate::endpoints::{self, Network, Place, place_in, weight};
use crate::mesh_gateways;

/// The unhealthy parts of each ended path to a target, by the path's address. An address does not depend on the caller.
#[must_use]
pub fn ended_paths(view: &StateView<'_>, origin: &Origin, target: &Target) -> BTreeMap<SocketAddr, Vec<Instance>> {
    let (instances, excluded) = instances_and_excluded_keys(view, origin, target);
    let destinations = Vec::from_iter(instances.iter().map(|instance| {
        let key = ring_key(instance);
        let is_lost = is_unhealthy(instance) || excluded.contains(&key);
        (key, is_lost.then_some(instance))
    }));

    let port = target.port.to_ascii_lowercase();
    let near_gateways = mesh_gateways::instances(view, None);
    let mut ended = BTreeMap::new();

    for far in &mesh_gateways::instances(view, Some(origin)) {
        let far_key = ring_key(far);

        // A path of the mode `remote` has no near gateway.
        for near in near_gateways.iter().map(Some).chain([None]) {
            let first = near.map_or_else(|| socket(far, Network::Wan), |near| socket(near, Network::Lan));
            let Some(first) = first else { continue };
            let lost_gateways = Vec::from_iter(near.into_iter().chain([far]).filter(|gateway| is_unhealthy(gateway)));

            for (key, lost) in destinations.iter().filter(|(_, lost)| lost.is_some() || !lost_gateways.is_empty()) {
                for rank in 0..RANKS {
                    let parts = lost_gateways.iter().copied().chain(*lost).cloned().collect();
                    ended.insert(path_address(*key, rank, far_key, first, &port), parts);
                }
            }
        }
    }
    ended
}

/// The instances of a target's service, and the keys of those that get no calls even without a critical check.
fn instances_and_excluded_keys(
    view: &StateView<'_>,
    origin: &Origin,
    target: &Target,
) -> (Vec<Instance>, BTreeSet<RingKey>) {
    let listed = view.imported(origin, &Listing::Connect(target.service.clone()));
    match origin {
        // A subset can exclude the instances with a warning.
        Origin::Datacenter(_) => {
            let members = endpoints::instances(view, Some(origin), target);
            let excluded = members.iter().filter(|(_, weight)| weight.is_none());
            (listed, excluded.map(|(instance, _)| ring_key(instance)).collect())
        }
        // A peer lists applications, which can be healthy although their sidecars are not.
        Origin::Peer(_) => {
            let unreached = unreached_keys(&listed).unwrap_or_default();
            let applications = view.imported(origin, &Listing::Service(target.service.clone()));
            (applications, unreached)
        }
    }
}

fn is_unhealthy(instance: &Instance) -> bool {
    weight(instance, false).is_none()
}

/// `None` for a host name, at which no path begins.
fn socket(gateway: &Instance, network: Network) -> Option<SocketAddr> {
    match place_in(network, &gateway.service.value, &gateway.node.value, "").ok()? {
        Place::Ip(ip, port) => Some(SocketAddr::new(ip, port)),
        Place::Name(..) => None,
    }
}
