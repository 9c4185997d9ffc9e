//! The listeners, routes, clusters and endpoints of gRPC clients (gRFC A27, A29 and A37).

use std::collections::BTreeMap;

use weft_mesh::Notice;
use weft_mesh::endpoints::Endpoints;
use weft_mesh::plan::{self, AggregateCluster, ClusterId, RouteTable};
use weft_mesh::routing::Balance;
use weft_names::{server_name, spiffe};
use weft_proto::any;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType, EdsClusterConfig};
use weft_proto::envoy::core::{Locality, TransportSocket};
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, LocalityLbEndpoints};
use weft_proto::envoy::extension::tls::UpstreamTlsContext;
use weft_proto::envoy::filter::http::fault::HttpFault;
use weft_proto::envoy::listener::{ApiListener, Listener};

use super::{manager, mutual_tls};
use crate::resources::common::{ads, exact, uint};
use crate::resources::filter::fault;
use crate::resources::{Built, cluster, endpoint, route, tls};
use crate::set::Resource;

pub(super) fn listener(name: &str) -> Resource {
    let api_listener = Some(manager(name, [(fault::NAME, any(&HttpFault::default()))]));
    Resource::of(&Listener {
        name: name.to_owned(),
        api_listener: Some(ApiListener { api_listener }),
        ..Listener::default()
    })
}

pub(super) fn routes(table: &RouteTable, domain: &str) -> Resource {
    route::to_clusters(table, |target| {
        let has_failover = table.routing.targets.get(target).is_some_and(|to| !to.failover.is_empty());
        let id = table.cluster(target);
        if has_failover { aggregate_name(&id, domain) } else { id.name(domain) }
    })
}

/// gRPC's C core 1.86 crashes if a cluster becomes an aggregate and keeps its name.
fn aggregate_name(id: &ClusterId, domain: &str) -> String {
    format!("failover~{}", id.name(domain))
}

pub(super) fn cluster(spec: &plan::Cluster, domain: &str) -> Resource {
    // All libraries have these two policies, and reject a cluster with one that they lack.
    let (lb_policy, lb_config) = cluster::balancer(match spec.balance {
        Balance::RingHash { .. } => spec.balance,
        Balance::Maglev => Balance::RingHash { min_size: None, max_size: None },
        Balance::LeastRequest { .. } | Balance::RoundRobin { .. } | Balance::Random => {
            Balance::RoundRobin { slow_start: None }
        }
    });
    let sni = server_name::for_tls(&spec.id.target.sni(domain));
    Resource::of(&Cluster {
        name: spec.id.name(domain),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(ads()), ..EdsClusterConfig::default() }),
        lb_policy: lb_policy.into(),
        lb_config,
        circuit_breakers: Some(cluster::circuit_breakers(&spec.limits, spec.retry_budget)),
        outlier_detection: Some(cluster::outlier_detection(&spec.outliers)),
        transport_socket: (!spec.id.target.is_plain()).then(|| verifying(std::slice::from_ref(&spec.id), sni, domain)),
        ..Cluster::default()
    })
}

pub(super) fn aggregate(spec: &AggregateCluster, domain: &str) -> Resource {
    Resource::of(&Cluster {
        name: aggregate_name(&spec.id, domain),
        cluster_discovery_type: Some(cluster::members(spec, domain)),
        // A library that takes the TLS settings from here, and not from the members, must not call without TLS.
        transport_socket: Some(verifying(&spec.members, String::new(), domain)),
        ..Cluster::default()
    })
}

/// Mutual TLS to a server with the identity of one of these clusters.
fn verifying(clusters: &[ClusterId], sni: String, domain: &str) -> TransportSocket {
    let identity = |ClusterId { target, .. }: &ClusterId| {
        exact(&spiffe::service_id(target.service.as_str(), target.datacenter.as_str(), domain))
    };
    let common_tls_context = Some(mutual_tls(clusters.iter().map(identity).collect()));
    tls::socket(any(&UpstreamTlsContext { common_tls_context, sni, ..UpstreamTlsContext::default() }))
}

pub(super) fn endpoints(id: &ClusterId, domain: &str, all: &Endpoints) -> Built {
    let mut usable = Endpoints { list: all.list.clone(), ..Endpoints::default() };
    // gRPC rejects a resource that has an address twice.
    usable.list.dedup_by_key(|endpoint| (endpoint.ip, endpoint.port));
    let ClusterLoadAssignment { cluster_name, endpoints, .. } = endpoint::with_names(id, &id.name(domain), &usable);
    let endpoints = endpoints.into_iter().flat_map(by_weight).collect();
    let skipped = all.names.iter().map(|named| {
        let reason = format!("gRPC without a sidecar does not call {}: register an IP address", named.host);
        Notice::new(format!("instances of {}", id.target.service), reason)
    });
    Built {
        notices: all.notices.iter().cloned().chain(skipped).collect(),
        ..Built::of([Resource::of(&ClusterLoadAssignment { cluster_name, endpoints, ..Default::default() })])
    }
}

/// gRPC's round robin obeys only the weights of localities. So the endpoints with equal weights form a locality.
fn by_weight(group: LocalityLbEndpoints) -> impl Iterator<Item = LocalityLbEndpoints> {
    let (mut localities, priority) = (BTreeMap::<u32, (u32, Vec<_>)>::new(), group.priority);
    for mut endpoint in group.lb_endpoints {
        let weight = endpoint.load_balancing_weight.take().map_or(1, |weight| weight.value);
        let (sum, members) = localities.entry(weight).or_default();
        *sum = sum.saturating_add(weight);
        members.push(endpoint);
    }
    localities.into_iter().map(move |(weight, (sum, lb_endpoints))| LocalityLbEndpoints {
        locality: Some(Locality { sub_zone: format!("priority-{priority}-weight-{weight}"), ..Locality::default() }),
        load_balancing_weight: Some(uint(sum)),
        lb_endpoints,
        priority,
        ..LocalityLbEndpoints::default()
    })
}
