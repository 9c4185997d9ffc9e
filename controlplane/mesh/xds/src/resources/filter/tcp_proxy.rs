//! The TCP proxy filter, which forwards connections to a cluster.

use std::sync::Arc;

use weft_mesh::plan::{ConnectionFilter, Inbound, Outbound};
use weft_mesh::routing::{Hashed, SHARES};
use weft_mesh::settings::Settings;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::{ClusterSpecifier, WeightedCluster, weighted_cluster};
use weft_proto::envoy::filter::network::tcp_proxy::{TcpProxy, UpstreamConnectMode};
use weft_proto::envoy::kind::{HashPolicy, hash_policy};
use weft_proto::message;
use weft_proto::{Any, any};

use super::inbound_stat_prefix;
use crate::resources::access_log;
use crate::resources::common::{CONNECT_ATTEMPTS, millis, uint};

pub(super) const NAME: &str = "envoy.filters.network.tcp_proxy";

/// How much Envoy reads from a client before it has a connection to the cluster.
const EARLY_BYTES_MAX: u32 = 64 << 10;

/// The TCP proxy filter of a public listener, which forwards to the local application.
pub(super) fn inbound(spec: &Inbound, filters: &[ConnectionFilter], settings: &Settings) -> TcpProxy {
    let idle_timeout = spec.limits.idle_ms.map(millis);
    let hashes_source =
        spec.linked.iter().flat_map(|linked| &linked.hash).any(|policy| policy.hashed == Hashed::Connection);
    let hash_policy = (hashes_source && spec.form.hashes_source()).then(source_ip).into_iter().collect();
    message!(TcpProxy {
        idle_timeout,
        hash_policy,
        ..after(filters, proxy(inbound_stat_prefix(spec), spec.cluster(), settings))
    })
}

/// The filter of an upstream.
pub(super) fn outbound(spec: &Outbound, trust_domain: &str, settings: &Settings) -> Any {
    let cluster = spec.cluster.as_ref().map(|cluster| cluster.name(trust_domain)).unwrap_or_default();
    let mut proxy = proxy(spec.stat_prefix.clone(), cluster, settings);

    if !spec.split.is_empty() {
        let clusters = spec.split.iter().map(|(cluster, weight)| {
            message!(weighted_cluster::ClusterWeight { name: cluster.name(trust_domain), weight: *weight })
        });
        let split = message!(WeightedCluster { clusters: clusters.collect() });
        proxy.cluster_specifier = Some(ClusterSpecifier::WeightedClusters(split));
    }

    let idle_timeout = spec.raised.idle_ms.map(millis);
    any(&message!(TcpProxy {
        idle_timeout,
        max_connect_attempts: settings.retries_connects.then(|| uint(CONNECT_ATTEMPTS)),
        hash_policy: spec.hashes_source.then(source_ip).into_iter().collect(),
        ..after(&spec.connection_filters, proxy)
    }))
}

/// The TCP proxy filter that splits connections among several upstreams, `legs`, by weight. The `first` upstream
/// provides the statistics prefix, and decides whether connecting waits for the client's first bytes, as external
/// authorization requires.
pub(super) fn split(first: &Outbound, legs: &[(Arc<Outbound>, u32)], trust_domain: &str, settings: &Settings) -> Any {
    let total: u64 = legs.iter().map(|(_, weight)| u64::from(*weight)).sum();
    let mut clusters = Vec::new();
    for (leg, weight) in legs {
        let weighted = |name, share: u32| {
            // The product of a weight and a share may not fit into Envoy's field.
            let scaled = (u64::from(*weight) * u64::from(share) * u64::from(SHARES)).div_ceil(total.max(1));
            let weight = u32::try_from(scaled).unwrap_or(u32::MAX);
            message!(weighted_cluster::ClusterWeight { name, weight, metadata_match: None })
        };

        // An upstream with backends divides its weight among them.
        if !leg.split.is_empty() {
            clusters.extend(leg.split.iter().map(|(cluster, share)| weighted(cluster.name(trust_domain), *share)));
        } else if let Some(cluster) = &leg.cluster {
            clusters.push(weighted(cluster.name(trust_domain), SHARES));
        }
    }

    let raised = legs.iter().fold(first.raised, |highest, (leg, _)| highest.max_with(leg.raised));
    any(&message!(TcpProxy {
        cluster_specifier: Some(ClusterSpecifier::WeightedClusters(message!(WeightedCluster { clusters }))),
        idle_timeout: raised.idle_ms.map(millis),
        hash_policy: legs.iter().any(|(leg, _)| leg.hashes_source).then(source_ip).into_iter().collect(),
        ..after(&first.connection_filters, proxy(first.stat_prefix.clone(), String::new(), settings))
    }))
}

/// The filter for connections to an address that the application has called, through this cluster.
pub(super) fn passthrough(cluster: &str, settings: &Settings) -> TcpProxy {
    proxy(format!("upstream.{}", cluster.replace('~', "_")), cluster.to_owned(), settings)
}

/// Envoy asks an authorization service only when the client's first bytes arrive. A connection to the cluster before that
/// would pass what the server sends first.
fn after(filters: &[ConnectionFilter], proxy: TcpProxy) -> TcpProxy {
    if !filters.iter().any(|filter| matches!(filter, ConnectionFilter::Authorizer(_))) {
        return proxy;
    }
    let upstream_connect_mode = UpstreamConnectMode::OnDownstreamData.into();
    message!(TcpProxy { upstream_connect_mode, max_early_data_bytes: Some(uint(EARLY_BYTES_MAX)), ..proxy })
}

fn source_ip() -> HashPolicy {
    message!(HashPolicy {
        policy_specifier: Some(hash_policy::PolicySpecifier::SourceIp(hash_policy::SourceIp::default())),
    })
}

pub(super) fn proxy(stat_prefix: String, cluster: String, settings: &Settings) -> TcpProxy {
    message!(TcpProxy {
        stat_prefix,
        cluster_specifier: Some(ClusterSpecifier::Cluster(cluster)),
        access_log: access_log::of_filter(settings.access_log.as_ref()),
    })
}
