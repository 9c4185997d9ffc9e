//! Builds the listeners and clusters of a mesh gateway, which forwards TLS connections by their server name.

use weft_mesh::endpoints::Endpoints;
use weft_mesh::plan::{ConnectionFilter, Hop, MeshGatewayListener, SniChain};
use weft_mesh::settings::Settings;
use weft_proto::envoy::cluster::cluster::DiscoveryType;
use weft_proto::envoy::filter::network::sni_cluster::SniCluster;
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::ClusterSpecifier;
use weft_proto::envoy::listener::{Filter, FilterChain, FilterChainMatch, Listener, filter::ConfigType};
use weft_proto::{Any, any};

use super::common::CONNECT_ATTEMPTS;
use super::common::{bind_address, uint};
use super::filter::connection;
use super::listener::{client_keepalive, tls_inspector};
use super::{access_log, cluster, endpoint};
use crate::set::Resource;

pub(super) fn listener(spec: &MeshGatewayListener, settings: &Settings) -> Resource {
    let chains = spec.chains.iter().map(|(server_name, chain)| FilterChain {
        name: server_name.clone(),
        filter_chain_match: Some(FilterChainMatch {
            server_names: vec![server_name.clone()],
            ..FilterChainMatch::default()
        }),
        filters: filters(chain, &spec.filters, settings),
        ..FilterChain::default()
    });
    Resource::of(&Listener {
        name: spec.name.clone(),
        address: Some(bind_address(&spec.bind)),
        listener_filters: vec![tls_inspector()],
        filter_chains: chains.collect(),
        tcp_keepalive: client_keepalive(&spec.bind, settings),
        access_log: access_log::of_listener(settings.access_log.as_ref()),
        ..Listener::default()
    })
}

/// The cluster of a hop and its endpoints. If an endpoint has a host name, the cluster contains them.
pub(super) fn hop(hop: &Hop, endpoints: &Endpoints) -> Vec<Resource> {
    let assignment = endpoint::unordered(&hop.name, endpoints);
    if endpoints.names.is_empty() {
        vec![cluster::plain(&hop.name, DiscoveryType::Eds, None), Resource::of(&assignment)]
    } else {
        vec![cluster::plain(&hop.name, cluster::by_name(hop.dns, endpoints), Some(assignment))]
    }
}

fn filters(chain: &SniChain, first: &[ConnectionFilter], settings: &Settings) -> Vec<Filter> {
    let proxy = |stat_prefix: &str, cluster: &str| {
        let proxy = TcpProxy {
            stat_prefix: stat_prefix.to_owned(),
            cluster_specifier: Some(ClusterSpecifier::Cluster(cluster.to_owned())),
            max_connect_attempts: Some(uint(CONNECT_ATTEMPTS)),
            access_log: access_log::of_filter(settings.access_log.as_ref()),
            ..TcpProxy::default()
        };
        filter("envoy.filters.network.tcp_proxy", any(&proxy))
    };
    match chain {
        SniChain::Cluster(cluster) => connection::before(first, proxy(&format!("mesh_gateway.{cluster}"), cluster)),
        SniChain::ByServerName => {
            let by_name = filter("envoy.filters.network.sni_cluster", any(&SniCluster {}));
            [vec![by_name], connection::before(first, proxy("mesh_gateway_local", ""))].concat()
        }
    }
}

fn filter(name: &str, config: Any) -> Filter {
    Filter { name: name.to_owned(), config_type: Some(ConfigType::TypedConfig(config)) }
}
