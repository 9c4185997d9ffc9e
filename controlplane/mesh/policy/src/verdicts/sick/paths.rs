//! Finds the instance or the mesh gateway that makes a path sick.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use weft_mesh::call::Router;
use weft_mesh::gateway_paths::{Culprit, blame, ended_paths, paths_with, ring_key};
use weft_mesh::{ProxyId, mesh_gateways, withdrawal};
use weft_model::discovery_chain::Target;
use weft_model::replication::{Listing, Origin};
use weft_state::Instance;

use super::{Subject, is_listed, locate};
use crate::observed::{CalledTarget, SickEndpoint};

/// The ended paths of each target, with their unhealthy parts. Many proxies report the same ones.
pub(super) type EndedPaths = BTreeMap<CalledTarget, BTreeMap<SocketAddr, Vec<Instance>>>;

/// The subject of one of the `reported` endpoints of a proxy. `None` if the proxy no longer has that path, unless a failed
/// check has ended it.
pub(super) fn subject(
    router: &Router<'_>,
    ended: &mut EndedPaths,
    proxy: &ProxyId,
    endpoint: &SickEndpoint,
    reported: &[SickEndpoint],
) -> Option<Subject> {
    let CalledTarget { service, subset, datacenter, peer } = endpoint.target.clone();
    let (origin, listing) = if peer.is_empty() {
        (Origin::Datacenter(datacenter.clone()), Listing::Connect(service.clone()))
    } else {
        (Origin::Peer(peer.clone()), Listing::Service(service.clone()))
    };
    let target = Target { service, subset, datacenter, peer, ..Target::default() };

    let address = endpoint.address?;
    let instances = router.view.imported(&origin, &listing);

    // A report does not say which port was called.
    let named = instances.iter().flat_map(|instance| &instance.service.value.ports).map(|port| port.name.clone());
    let ports = BTreeSet::from_iter(named.chain([String::new()]));
    let targets = Vec::from_iter(ports.into_iter().map(|port| Target { port, ..target.clone() }));

    // A proxy reports its lost attempts for a while after the path has ended.
    let Some(paths) = targets.iter().find_map(|target| paths_with(router, proxy, target, address)) else {
        let list = || targets.iter().flat_map(|target| ended_paths(router.view, &origin, target)).collect();
        let ended = ended.entry(endpoint.target.clone()).or_insert_with(list);

        let names =
            Vec::from_iter(ended.get(&address)?.iter().filter(|part| !withdrawal::is_shown_by(part)).map(locate::name));
        return (!names.is_empty()).then_some(Subject::OneOf(names));
    };

    let path = paths.iter().find(|path| path.address == address)?;
    let sick = reported.iter().filter(|other| is_listed(other)).filter_map(|other| other.address).collect();

    let find = |among: &[Instance], key| among.iter().find(|instance| ring_key(instance) == key).map(locate::name);
    let name = |culprit| match culprit {
        Culprit::Instance => find(&instances, path.instance),
        Culprit::NearGateway => find(&mesh_gateways::instances(router.view, None), path.near?),
        Culprit::FarGateway => find(&mesh_gateways::instances(router.view, Some(&origin)), path.far),
    };
    blame(path, &paths, &sick).into_iter().map(name).collect::<Option<_>>().map(Subject::OneOf)
}
