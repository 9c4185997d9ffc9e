//! The TCP proxy filter, which forwards connections to a cluster.

use weft_mesh::plan::{Inbound, Outbound};
use weft_mesh::settings::Settings;
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::ClusterSpecifier;
use weft_proto::{Any, any};

use super::{inbound_stat_prefix, upstream_stat_prefix};
use crate::resources::access_log;
use crate::resources::common::millis;

pub(super) const NAME: &str = "envoy.filters.network.tcp_proxy";

/// The TCP proxy filter of a public listener, which forwards to the local application.
pub(super) fn inbound(spec: &Inbound, settings: &Settings) -> Any {
    let idle_timeout = spec.idle_timeout_ms.map(millis);
    any(&TcpProxy { idle_timeout, ..proxy(inbound_stat_prefix(spec), spec.cluster(), settings) })
}

/// The filter of an upstream. Connections are not matched, so that all go to one cluster.
pub(super) fn outbound(spec: &Outbound, trust_domain: &str, settings: &Settings) -> Any {
    let cluster = spec.cluster.as_ref().map(|cluster| cluster.name(trust_domain)).unwrap_or_default();
    any(&proxy(upstream_stat_prefix(spec), cluster, settings))
}

/// The filter for connections to an address that the application has called, through this cluster.
pub(super) fn passthrough(cluster: &str, settings: &Settings) -> Any {
    any(&proxy(format!("upstream.{}", cluster.replace('~', "_")), cluster.to_owned(), settings))
}

fn proxy(stat_prefix: String, cluster: String, settings: &Settings) -> TcpProxy {
    TcpProxy {
        stat_prefix,
        cluster_specifier: Some(ClusterSpecifier::Cluster(cluster)),
        access_log: access_log::of_filter(settings.access_log.as_ref()),
        ..TcpProxy::default()
    }
}
