//! Builds the endpoints of clusters for EDS.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use weft_mesh::endpoints::{Endpoint, Endpoints};
use weft_mesh::gateway_paths::Path;
use weft_mesh::plan::ClusterId;
use weft_model::catalog::Locality;
use weft_names::gateway_path::{HASH_KEY, HASH_METADATA, PathName, RingKey};
use weft_proto::envoy::core::{Address, HealthStatus, Metadata};
use weft_proto::envoy::endpoint::cluster_load_assignment::Policy;
use weft_proto::envoy::endpoint::endpoint::{AdditionalAddress, HealthCheckConfig};
use weft_proto::envoy::endpoint::{
    ClusterLoadAssignment, Endpoint as Host, LbEndpoint, LocalityLbEndpoints, lb_endpoint,
};
use weft_proto::google::protobuf::{Struct, Value, value};
use weft_proto::message;

use super::common::{ip_address, socket, uint};
use crate::set::{Resource, Version};

/// The value at which a priority gets all requests while one of its endpoints is healthy.
const UNTIL_THE_LAST: u32 = 100_000;

/// The endpoints of the cluster `name`, possibly none. Instances with a host name are left out: their cluster uses
/// [`with_names`].
pub(super) fn assignment(cluster: &ClusterId, name: &str, endpoints: &Endpoints) -> Resource {
    let assignment = load_assignment(Some(cluster), name, endpoints.list.iter().map(host));
    Resource::of(&rank_last_resort(assignment, cluster, endpoints))
}

/// The endpoints of a cluster whose calls pass the `gateways`.
pub(super) fn of_paths(cluster: &ClusterId, name: &str, gateways: &Endpoints, paths: &[Path]) -> Resource {
    let hosts = paths.iter().map(|path| (path.locality.as_ref(), path_host(path)));
    Resource::of(&rank_last_resort(load_assignment(Some(cluster), name, hosts), cluster, gateways))
}

/// Envoy tells endpoints apart by their first address, and connects to the first that works.
fn path_host(path: &Path) -> LbEndpoint {
    let address = |socket: SocketAddr| Some(ip_address(socket.ip(), socket.port()));
    let host = message!(Host {
        address: address(path.address),
        additional_addresses: vec![message!(AdditionalAddress { address: address(path.gateway) })],
        health_check_config: Some(message!(HealthCheckConfig { address: address(path.gateway) })),
        hostname: path.server_name.clone(),
    });
    message!(LbEndpoint {
        host_identifier: Some(lb_endpoint::HostIdentifier::Endpoint(host)),
        load_balancing_weight: Some(uint(path.weight)),
        metadata: Some(hash_key(path.session_key)),
    })
}

/// The endpoints of a mesh gateway's ring. They have equal weights, so that each has exactly one point on it.
pub(super) fn on_ring(name: &str, endpoints: &Endpoints) -> ClusterLoadAssignment {
    let with_ip = endpoints.list.iter().map(|endpoint| (endpoint.key, ip_address(endpoint.ip, endpoint.port)));
    let with_name = endpoints.names.iter().map(|named| (named.key, socket(&named.host, named.port)));
    let host =
        |(key, address)| (None, message!(LbEndpoint { metadata: Some(hash_key(key)), ..lb_endpoint(address, 1) }));
    load_assignment(None, name, with_ip.chain(with_name).map(host))
}

fn hash_key(key: RingKey) -> Metadata {
    let fields =
        [(HASH_KEY.to_owned(), message!(Value { kind: Some(value::Kind::StringValue(key.to_string())) }))].into();
    message!(Metadata { filter_metadata: [(HASH_METADATA.to_owned(), message!(Struct { fields }))].into() })
}

/// The endpoints of a cluster that resolves host names itself, including those with a host name.
pub(super) fn with_names(cluster: &ClusterId, name: &str, endpoints: &Endpoints) -> ClusterLoadAssignment {
    rank_last_resort(load_assignment(Some(cluster), name, all_hosts(endpoints)), cluster, endpoints)
}

/// Ranks a last resort after the healthy members of an aggregate cluster: proxies call unhealthy endpoints only in panic
/// mode, when no member has a healthy one. Released versions of the built-in proxy reject the status `DEGRADED`.
fn rank_last_resort(
    mut assignment: ClusterLoadAssignment,
    cluster: &ClusterId,
    endpoints: &Endpoints,
) -> ClusterLoadAssignment {
    if cluster.is_member && endpoints.is_last_resort {
        for host in assignment.endpoints.iter_mut().flat_map(|group| &mut group.lb_endpoints) {
            host.health_status = HealthStatus::Unhealthy.into();
        }
    }
    assignment
}

/// The endpoints of a cluster without priorities, including those with a host name.
pub(super) fn unordered(name: &str, endpoints: &Endpoints) -> ClusterLoadAssignment {
    load_assignment(None, name, all_hosts(endpoints))
}

/// The only endpoint of a cluster.
pub(super) fn single(name: &str, address: SocketAddr) -> ClusterLoadAssignment {
    load_assignment(None, name, [(None, lb_endpoint(ip_address(address.ip(), address.port()), 1))].into_iter())
}

fn all_hosts(endpoints: &Endpoints) -> impl Iterator<Item = (Option<&Locality>, LbEndpoint)> {
    let named = endpoints
        .names
        .iter()
        .map(|named| (named.locality.as_ref(), lb_endpoint(socket(&named.host, named.port), named.weight)));
    endpoints.list.iter().map(host).chain(named)
}

/// Sorts the endpoints of a cluster into priorities: by their distance from the proxy if the nearest ones get the
/// requests, and then by the caller's affinity if it has one.
fn load_assignment<'a>(
    cluster: Option<&ClusterId>,
    name: &str,
    hosts: impl Iterator<Item = (Option<&'a Locality>, LbEndpoint)>,
) -> ClusterLoadAssignment {
    let mut by_distance: BTreeMap<u32, Vec<LbEndpoint>> = BTreeMap::new();
    for (locality, host) in hosts {
        let distance = cluster.and_then(|cluster| cluster.near.as_ref()).map_or(0, |near| near.distance(locality));
        by_distance.entry(distance).or_default().push(host);
    }
    let mut groups: Vec<_> = by_distance.into_values().collect();
    if let Some(source) = cluster.and_then(|cluster| cluster.source.as_deref()) {
        groups = groups.into_iter().flat_map(|hosts| by_affinity(hosts, source)).collect();
    }

    // Envoy refuses priorities with a gap.
    let endpoints =
        (0..).zip(groups).map(|(priority, lb_endpoints)| message!(LocalityLbEndpoints { lb_endpoints, priority }));

    // By default, Envoy sends some requests to the failover target as soon as 29 % of the endpoints are not healthy.
    // With this factor, a member of an aggregate cluster keeps all requests while one endpoint is healthy.
    let policy = cluster
        .is_some_and(|cluster| cluster.is_member)
        .then(|| message!(Policy { overprovisioning_factor: Some(uint(UNTIL_THE_LAST)) }));
    message!(ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: endpoints.collect(), policy })
}

/// The first choice of a caller, its second one, and the other endpoints. With this rendezvous hash, a caller moves only if
/// its own endpoint goes or a new one wins.
fn by_affinity(hosts: Vec<LbEndpoint>, source: &str) -> Vec<Vec<LbEndpoint>> {
    let mut by_rank = BTreeMap::<_, Vec<_>>::new();
    for host in hosts {
        by_rank.entry(affinity_rank(&host, source)).or_default().push(host);
    }

    let mut groups = Vec::from_iter(by_rank.into_values());
    if groups.len() > 2 {
        let others = groups.split_off(2);
        groups.push(others.into_iter().flatten().collect());
    }
    groups
}

/// All paths to an instance have the same rank, so that a change of the gateways moves no caller.
fn affinity_rank(host: &LbEndpoint, source: &str) -> Version {
    let mut bytes = source.as_bytes().to_vec();
    if let Some(lb_endpoint::HostIdentifier::Endpoint(endpoint)) = &host.host_identifier
        && let Some(path) = PathName::parse(&endpoint.hostname)
    {
        bytes.extend(path.instance.ring_hash().to_le_bytes());
    } else if let Some(address) = &host.host_identifier {
        address.encode(&mut bytes);
    }
    Version::of(&bytes)
}

fn host(endpoint: &Endpoint) -> (Option<&Locality>, LbEndpoint) {
    (endpoint.locality.as_ref(), lb_endpoint(ip_address(endpoint.ip, endpoint.port), endpoint.weight))
}

fn lb_endpoint(address: Address, weight: u32) -> LbEndpoint {
    let host = message!(Host { address: Some(address) });
    message!(LbEndpoint {
        host_identifier: Some(lb_endpoint::HostIdentifier::Endpoint(host)),
        load_balancing_weight: Some(uint(weight)),
    })
}
