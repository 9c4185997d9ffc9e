//! The listeners, routes, clusters and endpoints of gRPC clients (gRFC A27, A29 and A37).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use weft_mesh::Notice;
use weft_mesh::endpoints::Endpoints;
use weft_mesh::plan::{self, AggregateCluster, ClusterId, RouteTable};
use weft_mesh::routing::Balance;
use weft_names::{Domains, server_name};
use weft_proto::any;
use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType, EdsClusterConfig, LbConfig, LbPolicy};
use weft_proto::envoy::cluster::{Cluster, OutlierDetection};
use weft_proto::envoy::core::{Locality, TransportSocket};
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, LocalityLbEndpoints};
use weft_proto::envoy::extension::tls::UpstreamTlsContext;
use weft_proto::envoy::filter::http::fault::HttpFault;
use weft_proto::envoy::listener::{ApiListener, Listener};
use weft_proto::envoy::route::NonForwardingAction;
use weft_proto::envoy::route::route::Action;
use weft_proto::message;

use super::{manager, mutual_tls};
use crate::resources::common::{ads, boolean, exact, uint};
use crate::resources::filter::fault;
use crate::resources::{Built, cluster, endpoint, route, tls};
use crate::set::Resource;

pub(super) fn listener(name: &str) -> Resource {
    let api_listener = Some(manager(name, [(fault::NAME, any(&HttpFault::default()))]));
    Resource::of(&message!(Listener {
        name: name.to_owned(),
        api_listener: Some(message!(ApiListener { api_listener })),
    }))
}

pub(super) fn routes(table: &RouteTable, domain: &str) -> Resource {
    let mut routes = route::to_clusters(table, |target| aggregate_name(&table.cluster(target), domain));
    for route in routes.virtual_hosts.iter_mut().flat_map(|host| &mut host.routes) {
        if let Some(criteria) = &mut route.r#match {
            // grpc-java reads the missing field as false.
            criteria.case_sensitive.get_or_insert(boolean(true));
        }
        // grpc-java rejects a table with a direct response (gRFC A36).
        if matches!(route.action, Some(Action::DirectResponse(_))) {
            route.action = Some(Action::NonForwardingAction(NonForwardingAction::default()));
        }
    }
    Resource::of(&routes)
}

/// gRPC's C core 1.86 crashes if a cluster becomes an aggregate and keeps its name.
fn aggregate_name(id: &ClusterId, domain: &str) -> String {
    format!("failover~{}", id.name(domain))
}

/// The name of the cluster with the same endpoints that ejects none.
fn panic_name(id: &ClusterId, domain: &str) -> String {
    format!("panic~{}", id.name(domain))
}

/// The clusters of a target. gRPC has no panic threshold, and no limit of ejections helps when the other endpoints leave. So
/// each route leads to an aggregate, whose last members have the endpoints again, without outlier detection.
pub(super) fn clusters(spec: &plan::Cluster, domains: Domains<'_>) -> Vec<Resource> {
    let domain = domains.current;
    let ejecting = cluster(spec, domains);
    let panic = message!(Cluster { name: panic_name(&spec.id, domain), outlier_detection: None, ..ejecting.clone() });
    // grpc-go takes the load balancing from the aggregate.
    let aggregate = (!spec.id.is_member).then(|| {
        message!(Cluster {
            name: aggregate_name(&spec.id, domain),
            cluster_discovery_type: Some(members(std::slice::from_ref(&spec.id), domain)),
            eds_cluster_config: None,
            circuit_breakers: None,
            ..panic.clone()
        })
    });
    [ejecting, panic].iter().chain(&aggregate).map(Resource::of).collect()
}

fn members(ids: &[ClusterId], domain: &str) -> ClusterDiscoveryType {
    cluster::aggregate_of(
        ids.iter().map(|id| id.name(domain)).chain(ids.iter().map(|id| panic_name(id, domain))).collect(),
    )
}

/// All libraries have these two policies, and reject a cluster with one that they lack.
fn balancer(balance: Balance) -> (LbPolicy, Option<LbConfig>) {
    cluster::balancer(match balance {
        Balance::RingHash { .. } => balance,
        Balance::Maglev => Balance::RingHash { min_size: None, max_size: None },
        Balance::LeastRequest { .. } | Balance::RoundRobin { .. } | Balance::Random => {
            Balance::RoundRobin { slow_start: None }
        }
    })
}

fn cluster(spec: &plan::Cluster, domains: Domains<'_>) -> Cluster {
    let domain = domains.current;
    let (lb_policy, lb_config) = balancer(spec.balance);
    let sni = server_name::for_tls(&spec.id.target.sni(domain));
    message!(Cluster {
        name: spec.id.name(domain),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(message!(EdsClusterConfig { eds_config: Some(ads()) })),
        lb_policy: lb_policy.into(),
        lb_config,
        circuit_breakers: Some(cluster::circuit_breakers(&spec.limits, spec.retry_budget)),
        outlier_detection: outlier_detection(&spec.outliers),
        transport_socket: (!spec.id.target.is_plain()).then(|| verifying(std::slice::from_ref(&spec.id), sni, domains)),
    })
}

/// `None` if no endpoint may be ejected: gRPC's C core ejects the first one whatever the limit is.
fn outlier_detection(spec: &plan::OutlierDetection) -> Option<OutlierDetection> {
    let mut detection = cluster::outlier_detection(spec);
    // grpc-java reads the missing field as 100.
    detection.enforcing_failure_percentage.get_or_insert(uint(0));
    (spec.max_ejection_percent != Some(0)).then_some(detection)
}

pub(super) fn aggregate(spec: &AggregateCluster, balance: Balance, domains: Domains<'_>) -> Resource {
    let domain = domains.current;
    let (lb_policy, lb_config) = balancer(balance);
    Resource::of(&message!(Cluster {
        name: aggregate_name(&spec.id, domain),
        cluster_discovery_type: Some(members(&spec.members, domain)),
        lb_policy: lb_policy.into(),
        lb_config,
        // A library that takes the TLS settings from here, and not from the members, must not call without TLS.
        transport_socket: Some(verifying(&spec.members, String::new(), domains)),
    }))
}

/// Mutual TLS to a server with the identity of one of these clusters.
fn verifying(clusters: &[ClusterId], sni: String, domains: Domains<'_>) -> TransportSocket {
    let identities = clusters.iter().flat_map(|cluster| tls::identities(&cluster.target, domains));
    let common_tls_context = Some(mutual_tls(identities.map(|id| exact(&id)).collect()));
    tls::socket(any(&message!(UpstreamTlsContext { common_tls_context, sni })))
}

/// Divides the endpoints of one priority into localities.
type Localities = fn(LocalityLbEndpoints) -> Vec<LocalityLbEndpoints>;

pub(super) fn endpoints(id: &ClusterId, domain: &str, planned: &Endpoints, localities: Localities) -> Built {
    let mut usable = Endpoints { list: planned.list.clone(), ..Endpoints::default() };
    // gRPC rejects a resource that has an address twice.
    usable.list.dedup_by_key(|endpoint| (endpoint.ip, endpoint.port));

    let ClusterLoadAssignment { cluster_name, endpoints, .. } = endpoint::with_names(id, &id.name(domain), &usable);
    let endpoints: Vec<_> = endpoints.into_iter().flat_map(localities).collect();

    // gRPC never calls an unhealthy endpoint. So only the panic cluster, which follows all failover targets, has a last resort.
    let preferred = if id.is_member && planned.is_last_resort { Vec::new() } else { endpoints.clone() };
    // grpc-go confuses the members of an aggregate that share a resource.
    let assignments = [(cluster_name, preferred), (panic_name(id, domain), endpoints)]
        .map(|(cluster_name, endpoints)| Resource::of(&message!(ClusterLoadAssignment { cluster_name, endpoints })));

    let skipped = planned.names.iter().map(|named| {
        let reason = format!("gRPC without a sidecar does not call {}: register an IP address", named.host);
        Notice::new(format!("instances of {}", id.target.service), reason)
    });
    Built { notices: planned.notices.iter().cloned().chain(skipped).collect(), ..Built::of(assignments) }
}

/// The endpoints of the cluster `name`, with only this address.
#[must_use]
pub fn only_endpoint(name: &str, address: SocketAddr) -> Resource {
    let mut all = endpoint::single(name, address);
    all.endpoints = all.endpoints.into_iter().flat_map(by_weight).collect();
    Resource::of(&all)
}

/// gRPC's round robin obeys only the weights of localities. So the endpoints with equal weights form a locality.
pub(super) fn by_weight(group: LocalityLbEndpoints) -> Vec<LocalityLbEndpoints> {
    let mut localities = BTreeMap::<u32, (u32, Vec<_>)>::new();
    let priority = group.priority;
    for mut endpoint in group.lb_endpoints {
        let weight = endpoint.load_balancing_weight.take().map_or(1, |weight| weight.value);
        let (sum, members) = localities.entry(weight).or_default();
        *sum = sum.saturating_add(weight);
        members.push(endpoint);
    }
    let of_weight = |(weight, (sum, lb_endpoints)): (u32, (u32, Vec<_>))| {
        message!(LocalityLbEndpoints {
            locality: Some(message!(Locality { sub_zone: format!("priority-{priority}-weight-{weight}") })),
            load_balancing_weight: Some(uint(sum)),
            lb_endpoints,
            priority,
        })
    };
    localities.into_iter().map(of_weight).collect()
}

/// In a ring, some libraries multiply the weights of an endpoint and its locality (gRFC A42), and others their shares (gRFC
/// A113). With one locality, both give the weights of the endpoints.
pub(super) fn in_ring(group: LocalityLbEndpoints) -> Vec<LocalityLbEndpoints> {
    let locality = Some(message!(Locality { sub_zone: format!("priority-{}", group.priority) }));
    vec![message!(LocalityLbEndpoints { locality, load_balancing_weight: Some(uint(1)), ..group })]
}
