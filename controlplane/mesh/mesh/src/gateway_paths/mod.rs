//! Lets callers balance over the instances behind mesh gateways. A *path* leads through particular gateways to one
//! instance, and is an endpoint of the caller. See `docs/decisions/0060-a-path-is-an-endpoint.md`.
//!
//! ```text
//! imported instances and gateways ─> Reach, once for each target ─> the paths of one caller
//! ```

mod blame;
mod choice;
mod ended;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use weft_model::catalog::{Locality, Service};
use weft_model::discovery_chain::Target;
use weft_model::replication::{ImportedInstance, Listing, Origin};
use weft_model::{ServiceName, feature};
use weft_names::gateway_path::{RingKey, Selector, ring_cluster};
use weft_state::{Instance, StateView};

pub use self::blame::{Culprit, blame};
pub use self::choice::{Path, PathChoice, give_paths, paths_with};
pub use self::ended::ended_paths;
use crate::endpoints::{Endpoints, behind_gateways, is_terminating_gateway, weight};
use crate::mesh_gateways::{GatewayMode, origin};
use crate::peers::exported_target;
use crate::plan::{PeerService, resilience};
use crate::{Mesh, effective};

/// The key in the metadata of an exported gateway that says that it forwards paths. The value lists the keys of the healthy
/// applications that it does not reach.
const OFFERS_PATHS: &str = "weft-gateway-paths";
const UNREACHED_MAX: usize = 28;

/// The instances of a target, and the gateways on the way to them. No list is empty, except for `near` in mode `remote`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    /// The far gateways' cluster for the target.
    cluster: String,
    /// The name of the called port, in lower case.
    port: String,
    instances: Vec<Stop>,
    near: Vec<Stop>,
    far: Vec<Stop>,
}

/// A gateway or an instance on a path.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stop {
    key: RingKey,
    selector: Selector,
    weight: u32,
    locality: Option<Locality>,
    /// `None` for a host name.
    address: Option<SocketAddr>,
}

impl Stop {
    fn new(key: RingKey, weight: u32, locality: Option<Locality>) -> Self {
        Self { key, selector: key.selector(), weight, locality, address: None }
    }
}

/// A sidecar has the key of its application, because peers know only the applications.
#[must_use]
pub fn ring_key(instance: &Instance) -> RingKey {
    RingKey::of(instance.node.value.name.as_str(), instance.service.value.application_id().as_str())
}

/// Whether a mesh gateway of this datacenter forwards paths, whichever server configures it.
#[must_use]
pub fn forwards_paths(view: &StateView<'_>, gateway: &Service) -> bool {
    resilience::is_on(view, &effective::proxy(view, gateway).config) && view.state().level() >= feature::GATEWAY_PATHS
}

/// Tells the importer of a gateway that it may use paths.
pub fn offer_paths(exported: &mut ImportedInstance, unreached: &[RingKey]) {
    let keys = Vec::from_iter(unreached.iter().map(RingKey::to_string));
    Arc::make_mut(&mut exported.service).meta.insert(OFFERS_PATHS.to_owned(), keys.join(" "));
}

/// The healthy applications of an exported service that are not on the gateways' ring. `None` if a peer, which sees only the
/// applications, cannot have paths to the service.
#[must_use]
pub fn unreached_applications(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName) -> Option<Vec<RingKey>> {
    let target = exported_target(view, &mesh.scope().datacenter, service, "");
    let applications = view.instances(service);
    let known = BTreeSet::from_iter(applications.iter().map(ring_key));
    let are_all_known = view.connect_instances(service).iter().all(|sidecar| known.contains(&ring_key(sidecar)));
    if target.service != *service || !target.subset.is_empty() || !are_all_known {
        return None;
    }

    let Endpoints { list, names, .. } = &mesh.endpoints(view, &target).value;
    let on_ring = BTreeSet::from_iter(list.iter().map(|at| at.key).chain(names.iter().map(|at| at.key)));
    let healthy = applications.iter().filter(|application| weight(application, false).is_some());
    let unreached = Vec::from_iter(healthy.map(ring_key).filter(|key| !on_ring.contains(key)));
    (unreached.len() <= UNREACHED_MAX).then_some(unreached)
}

/// `None` if callers have to leave the choice of the instance to the gateways.
pub(crate) fn reach(mesh: &Mesh, view: &StateView<'_>, target: &Target, mode: GatewayMode) -> Option<Reach> {
    let origin = origin(target, &mesh.scope().datacenter)?;

    // Only a cluster that contains its endpoints can resolve host names, and it would change with each instance.
    let first_hop = &mesh.endpoints_through(view, target, mode).value;
    if mode == GatewayMode::None || first_hop.list.is_empty() || !first_hop.names.is_empty() {
        return None;
    }

    let (server_name, instances) = match &origin {
        Origin::Datacenter(_) => in_datacenter(view, &origin, target)?,
        Origin::Peer(_) => at_peer(view, &origin, target)?,
    };
    if instances.is_empty() {
        return None;
    }

    Some(Reach {
        cluster: ring_cluster(&server_name)?,
        port: target.port.to_ascii_lowercase(),
        instances,
        near: if mode == GatewayMode::Local { stops(first_hop) } else { Vec::new() },
        far: stops(&mesh.gateways(view, Some(&origin)).value),
    })
}

/// The server name and the instances of a target in another datacenter.
fn in_datacenter(view: &StateView<'_>, origin: &Origin, target: &Target) -> Option<(String, Vec<Stop>)> {
    // A terminating gateway finds the service by its plain server name.
    let is_terminated =
        view.imported(origin, &Listing::Connect(target.service.clone())).iter().any(is_terminating_gateway);
    if is_terminated || !all_offer_paths(&view.imported(origin, &Listing::MeshGateways)) {
        return None;
    }
    Some((target.sni(view.trust_domain()?), stops(&behind_gateways(view, origin, target))))
}

/// The same at a peer, which makes its offer for each service. It does not say which instances belong to a subset.
fn at_peer(view: &StateView<'_>, origin: &Origin, target: &Target) -> Option<(String, Vec<Stop>)> {
    let gateways = view.imported(origin, &Listing::Connect(target.service.clone()));
    if !target.subset.is_empty() || target.selection.is_some() || !all_offer_paths(&gateways) {
        return None;
    }
    let unreached = unreached_keys(&gateways)?;

    let mut instances = Vec::new();
    for application in view.imported(origin, &Listing::Service(target.service.clone())) {
        let key = ring_key(&application);
        let has_port = target.port.is_empty() || application.service.value.port_named(&target.port).is_some();
        if has_port && !unreached.contains(&key) {
            instances.extend(weight(&application, false).map(|weight| Stop::new(key, weight, None)));
        }
    }
    Some((PeerService::of(view, target)?.server_name, selectable(instances)))
}

/// The keys of the healthy applications that a peer's gateways for a service do not reach.
fn unreached_keys(gateways: &[Instance]) -> Option<BTreeSet<RingKey>> {
    let list = gateways.first()?.service.value.meta.get(OFFERS_PATHS)?;
    Some(list.split(' ').filter_map(|key| key.parse().ok()).collect())
}

fn all_offer_paths(gateways: &[Instance]) -> bool {
    !gateways.is_empty() && gateways.iter().all(|gateway| gateway.service.value.meta.contains_key(OFFERS_PATHS))
}

fn stops(endpoints: &Endpoints) -> Vec<Stop> {
    let with_ip = endpoints
        .list
        .iter()
        .map(|at| Stop { address: Some((at.ip, at.port).into()), ..Stop::new(at.key, at.weight, at.locality.clone()) });
    let with_name = endpoints.names.iter().map(|at| Stop::new(at.key, at.weight, at.locality.clone()));
    selectable(with_ip.chain(with_name).collect())
}

/// The stops that a selector can choose: of several with the same one, the first on the ring.
fn selectable(mut all: Vec<Stop>) -> Vec<Stop> {
    all.sort_by_cached_key(|stop| stop.key.point().wrapping_sub(stop.selector.ring_hash()));

    let mut by_selector = BTreeMap::new();
    for stop in all {
        by_selector.entry(stop.selector).or_insert(stop);
    }
    by_selector.into_values().collect()
}
