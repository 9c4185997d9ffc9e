//! Chooses the paths of one caller by rendezvous hashing, so that a changed instance replaces no other path.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use weft_model::catalog::{Locality, ServiceKind};
use weft_model::discovery_chain::Target;
use weft_names::gateway_path::{PathName, RingKey};

use super::{Reach, Stop};
use crate::call::Router;
use crate::mesh_gateways::GatewayMode;
use crate::plan::{Cluster, PathSupport, locality, resilience};
use crate::{Part, Plan, ProxyId};

/// The most paths to one target. A few ingress gateways can carry all calls of a service, and so get more. So do callers
/// with sticky sessions, which all have to choose the same ones.
const PATHS_MAX: usize = 32;
const WIDE_PATHS_MAX: usize = 256;

/// The most paths to one instance.
pub(super) const RANKS: usize = 2;

/// What the paths of a cluster depend on, besides its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathChoice {
    caller: RingKey,
    is_wide: bool,
    is_sticky: bool,
}

/// The way through mesh gateways to one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Path {
    /// The address by which proxies tell the path from others.
    pub address: SocketAddr,
    pub instance: RingKey,
    /// `None` in mode `remote`.
    pub near: Option<RingKey>,
    pub far: RingKey,
    /// The address and the place of the first gateway.
    pub gateway: SocketAddr,
    pub locality: Option<Locality>,
    pub server_name: String,
    pub weight: u32,
    /// The path's place in the tables of sticky sessions, which does not depend on the gateways.
    pub session_key: RingKey,
}

fn session_key(instance: RingKey, rank: usize) -> RingKey {
    instance.with(RingKey(rank as u64))
}

/// The address of a path that begins at the gateway `first`. It is a multicast address: Linux refuses TCP connections to it
/// without sending a packet, so that Envoy immediately goes on to the gateway's address.
pub(super) fn path_address(instance: RingKey, rank: usize, far: RingKey, first: SocketAddr, port: &str) -> SocketAddr {
    let key = session_key(instance, rank).with(far).with(RingKey::of(&first.to_string(), port));
    let [a, b, c, high, low, ..] = key.0.to_le_bytes();
    SocketAddr::new(Ipv4Addr::new(239, a, b, c).into(), u16::from_be_bytes([high, low]).max(1))
}

impl PathChoice {
    /// `None` if the cluster has no paths.
    #[must_use]
    pub fn of(plan: &Plan, cluster: &Cluster) -> Option<Self> {
        if cluster.paths == PathSupport::None {
            return None;
        }

        Some(Self::new(&plan.proxy, plan.registration.kind, resilience::uses_hash(cluster.balance)))
    }

    fn new(proxy: &ProxyId, kind: ServiceKind, is_sticky: bool) -> Self {
        let caller = RingKey::of(proxy.node.as_str(), proxy.id.as_str());
        Self { caller, is_wide: is_sticky || kind != ServiceKind::ConnectProxy, is_sticky }
    }
}

/// The paths of a proxy to a target, if one of them has this address. Trying all settings costs less than a plan.
#[must_use]
pub fn paths_with(router: &Router<'_>, proxy: &ProxyId, target: &Target, address: SocketAddr) -> Option<Vec<Path>> {
    let kind = router.view.own_service(&proxy.node, &proxy.id)?.value.kind;
    let own_place = locality(router.view, proxy);

    for mode in [GatewayMode::Local, GatewayMode::Remote] {
        let Some(reach) = &router.mesh.reach(router.view, target, mode).value else { continue };
        for is_sticky in [false, true] {
            for place in [None, own_place.as_ref()] {
                let paths = reach.paths(PathChoice::new(proxy, kind, is_sticky), place);
                if paths.iter().any(|path| path.address == address) {
                    return Some(paths);
                }
            }
        }
    }
    None
}

/// Replaces the gateways among the endpoints of a proxy with its own paths. They also override those in `shared`.
pub fn give_paths<'a>(plan: &Plan, own: &mut BTreeSet<Part>, shared: impl Iterator<Item = &'a Part>) {
    let with_paths = |part: &Part| {
        let cluster = part.cluster()?;
        let choice = PathChoice::of(plan, cluster)?;
        Some((cluster.id.clone(), choice))
    };

    let mut clusters = Vec::from_iter(shared.filter_map(with_paths));
    clusters.extend(own.iter().filter_map(with_paths));
    for (id, choice) in clusters {
        own.remove(&Part::Endpoints(id.clone()));
        own.insert(Part::Paths(Box::new(id), choice));
    }
}

impl Reach {
    /// The paths of one caller. If there is room, each instance has two that share as few gateways as possible. With a
    /// `place`, the caller prefers the gateways near it.
    #[must_use]
    pub fn paths(&self, choice: PathChoice, place: Option<&Locality>) -> Vec<Path> {
        let paths_max = if choice.is_wide { WIDE_PATHS_MAX } else { PATHS_MAX };
        let seed = if choice.is_sticky { RingKey::default() } else { choice.caller };
        let mut instances = Vec::from_iter(&self.instances);
        instances.sort_by_cached_key(|instance| seed.with(instance.key));
        instances.truncate(paths_max);

        // With sticky sessions, a change in the number of paths would move some. With a place, all first paths may
        // pass the same gateway.
        let has_alternative = self.near.len() > 1 || self.far.len() > 1;
        let has_second =
            choice.is_sticky || (has_alternative && (place.is_some() || RANKS * instances.len() <= paths_max));
        let ranks = if has_second { RANKS } else { 1 };

        let mut paths = Vec::new();
        for instance in instances {
            let seed = choice.caller.with(instance.key);
            let near = ranked(&self.near, seed, place);
            let far = ranked(&self.far, seed, if near.is_empty() { place } else { None });
            paths.extend((0..ranks).filter_map(|rank| self.path(instance, &near, &far, rank)));
        }
        paths
    }

    /// The path to an instance through the gateways of this rank.
    fn path(&self, instance: &Stop, near: &[&Stop], far: &[&Stop], rank: usize) -> Option<Path> {
        let near = near.get(rank).or(near.first());
        let far = far.get(rank).or(far.first())?;
        let first = near.unwrap_or(far);
        let name = PathName { instance: instance.selector, gateway: far.selector, cluster: &self.cluster };

        let gateway = first.address?;

        Some(Path {
            address: path_address(instance.key, rank, far.key, gateway, &self.port),
            instance: instance.key,
            near: near.map(|gateway| gateway.key),
            far: far.key,
            gateway,
            locality: first.locality.clone(),
            server_name: name.to_string(),
            weight: instance.weight,
            session_key: session_key(instance.key, rank),
        })
    }
}

/// Sorts gateways by their distance, and then randomly with a chance that follows their weight.
fn ranked<'a>(gateways: &'a [Stop], seed: RingKey, place: Option<&Locality>) -> Vec<&'a Stop> {
    let mut ranked = Vec::from_iter(gateways);
    ranked.sort_by_cached_key(|gateway| {
        let distance = place.map_or(0, |place| place.distance(gateway.locality.as_ref()));
        (distance, seed.with(gateway.key).0 / u64::from(gateway.weight))
    });
    ranked
}
