//! A TCP proxy, which forwards each connection of its listener to a cluster.

use std::sync::Arc;
use std::time::Duration;

use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy as Wire;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::ClusterSpecifier;
use weft_proto::envoy::kind::hash_policy::PolicySpecifier;

use crate::decode::refuse::{only, refuse};
use crate::decode::{Fault, nonzero_duration};
use crate::filter::{AuthorizationService, ConnectionRate};

#[derive(Clone, Debug, Default)]
pub(crate) struct TcpProxy {
    /// The clusters with their weights. Only a rule of `outside` selects one with the weight 0. Without a cluster, connections are closed.
    pub(crate) clusters: Vec<(String, u32)>,
    /// The cluster of a connection is the one with the server name of its TLS handshake.
    pub(crate) is_by_server_name: bool,
    /// The proxy counts the requests of HTTP/1 in the connections, and balances those of HTTP/2.
    pub(crate) detects_protocol: bool,
    /// The rules for connections to hosts outside the mesh, which the proxy also reports.
    pub(crate) outside: Option<Arc<weft_names::outside::Rules>>,
    /// Load balancers that hash use the address of the client.
    pub(crate) hashes_source: bool,
    /// The idle timeout of a TCP connection; `None`: unlimited.
    pub(crate) idle: Option<Duration>,
    /// How many endpoints are tried for a connection; `None`: as many as for an HTTP request.
    pub(crate) tries_max: Option<u32>,
    /// The limits for the new connections that the RBAC rules allow.
    pub(crate) rates: Vec<Arc<ConnectionRate>>,
    /// The services that have to allow each of these connections.
    pub(crate) authorizers: Vec<Arc<AuthorizationService>>,
}

impl TcpProxy {
    /// Converts Envoy's `TcpProxy` message. Fields that come from other filters or metadata keep their defaults.
    pub(crate) fn read(wire: &Wire) -> Result<Self, Fault> {
        only!(
            wire,
            reads [stat_prefix, cluster_specifier, idle_timeout, max_connect_attempts, hash_policy, access_log],
            ignores [
                backoff_options, access_log_options, access_log_flush_interval, flush_access_log_on_connected,
                upstream_connect_mode, max_early_data_bytes
            ]
        );

        let clusters: Vec<_> = match &wire.cluster_specifier {
            Some(ClusterSpecifier::Cluster(cluster)) => vec![(cluster.clone(), 1)],
            Some(ClusterSpecifier::WeightedClusters(weighted)) => {
                for cluster in &weighted.clusters {
                    refuse!(cluster, metadata_match);
                }
                let used = weighted.clusters.iter().filter(|cluster| cluster.weight > 0);
                used.map(|cluster| (cluster.name.clone(), cluster.weight)).collect()
            }
            Some(_) => return Err("this cluster_specifier is not supported".to_owned()),
            None => Vec::new(),
        };
        if clusters.is_empty() {
            return Err("a TCP proxy needs a cluster".to_owned());
        }

        if !wire.hash_policy.iter().all(|policy| matches!(policy.policy_specifier, Some(PolicySpecifier::SourceIp(_))))
        {
            return Err("hash_policy supports only source_ip".to_owned());
        }

        Ok(Self {
            hashes_source: !wire.hash_policy.is_empty(),
            clusters,
            idle: wire.idle_timeout.and_then(nonzero_duration),
            tries_max: wire.max_connect_attempts.map(|attempts| attempts.value),
            ..Self::default()
        })
    }
}
