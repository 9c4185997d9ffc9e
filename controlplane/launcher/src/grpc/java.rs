//! Changes resources to work around bugs in grpc-java 1.83 to 1.86. No IO.

use std::net::Ipv4Addr;

use weft_proto::Decode as _;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Node;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_xds::resources::proxyless::only_endpoint;
use weft_xds::set::{Resource, ResourceSet, ResourceType};

pub(super) fn is_library_of(node: &Node) -> bool {
    node.user_agent_name == "gRPC Java"
}

/// Applies the workarounds below, each of which returns `None` for a resource that needs no change.
pub(super) fn adapt(set: &mut ResourceSet) {
    let clusters = set.iter(ResourceType::Cluster).filter_map(|cluster| without_default_ejection(cluster));
    let endpoints =
        set.iter(ResourceType::ClusterLoadAssignment).filter_map(|assignment| with_dummy_endpoint(assignment));
    for resource in clusters.chain(endpoints).collect::<Vec<_>>() {
        set.insert(resource);
    }
}

/// With outlier detection, a call that begins while an endpoint is removed may never end, not even at its deadline. So only
/// the clusters with a `FailurePercent` keep it.
fn without_default_ejection(resource: &Resource) -> Option<Resource> {
    let mut cluster = Cluster::from_slice(resource.body()).ok()?;
    if cluster.outlier_detection.as_ref()?.failure_percentage_threshold.is_some() {
        return None;
    }

    cluster.outlier_detection = None;
    Some(Resource::of(&cluster))
}

/// grpc-java takes an empty list as an error, after which it keeps calling the previous endpoints and does not fail over. So
/// it gets an endpoint with port 0, at which nothing can listen.
fn with_dummy_endpoint(resource: &Resource) -> Option<Resource> {
    let is_empty = ClusterLoadAssignment::from_slice(resource.body()).ok()?.endpoints.is_empty();
    is_empty.then(|| only_endpoint(resource.name(), (Ipv4Addr::LOCALHOST, 0).into()))
}
