//! Builds the listeners and clusters of a mesh gateway, which forwards TLS connections by their server name.

use weft_mesh::endpoints::Endpoints;
use weft_mesh::plan::{Hop, ListenerForm, MeshGatewayListener, SniChain};
use weft_mesh::routing::Balance;
use weft_mesh::settings::Settings;
use weft_names::gateway_path::{HASHED_HOST, PATTERN, plain_cluster};
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::cluster::cluster::DiscoveryType;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::filter_state::filter_state_value::SharedWithUpstream;
use weft_proto::envoy::filter::network::sni_cluster::SniCluster;
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::ClusterSpecifier;
use weft_proto::envoy::kind::HashPolicy;
use weft_proto::envoy::kind::hash_policy::{FilterState, PolicySpecifier};
use weft_proto::envoy::listener::{Filter, FilterChain, FilterChainMatch, Listener, filter::ConfigType};
use weft_proto::message;
use weft_proto::{Any, any};

use super::common::CONNECT_ATTEMPTS;
use super::common::{bind_address, uint};
use super::filter::{connection, set_filter_state};
use super::listener::{client_keepalive, tls_inspector};
use super::{access_log, cluster, endpoint};
use crate::set::Resource;

/// A filter state that Envoy can hash. Only clusters of the type `ORIGINAL_DST` would take it for an address.
const SELECTOR_STATE: &str = set_filter_state::DESTINATION_ADDRESS;

pub(super) fn listener(spec: &MeshGatewayListener, settings: &Settings) -> Resource {
    let chains = spec.served_chains().into_iter().map(|(server_name, chain)| {
        message!(FilterChain {
            name: server_name.clone(),
            filter_chain_match: Some(message!(FilterChainMatch { server_names: vec![server_name] })),
            filters: filters(chain, spec, settings),
        })
    });
    Resource::of(&message!(Listener {
        name: spec.name.clone(),
        address: Some(bind_address(&spec.bind)),
        listener_filters: vec![tls_inspector()],
        filter_chains: chains.collect(),
        tcp_keepalive: client_keepalive(&spec.bind, settings),
        access_log: access_log::of_listener(settings.access_log.as_ref()),
    }))
}

/// The clusters of a hop, and their endpoints.
pub(super) fn hop(hop: &Hop, endpoints: &Endpoints) -> Vec<Resource> {
    let (plain, assignment) = with_endpoints(hop, endpoints, endpoint::unordered(&hop.name, endpoints));
    let mut resources = Vec::from_iter(std::iter::once(Resource::of(&plain)).chain(assignment));

    if let Some(name) = &hop.ring {
        let (ring, assignment) = with_endpoints(hop, endpoints, endpoint::on_ring(name, endpoints));
        let (policy, lb_config) = cluster::balancer(Balance::RingHash { min_size: Some(1), max_size: None });
        resources.push(Resource::of(&message!(Cluster {
            alt_stat_name: plain.alt_stat_name,
            lb_policy: policy.into(),
            lb_config,
            // The caller judges the endpoint, and must not get another one unnoticed.
            outlier_detection: None,
            ..ring
        })));
        resources.extend(assignment);
    }
    resources
}

/// A cluster and its endpoints. If an endpoint has a host name, the cluster contains them.
fn with_endpoints(hop: &Hop, endpoints: &Endpoints, assignment: ClusterLoadAssignment) -> (Cluster, Option<Resource>) {
    let name = assignment.cluster_name.clone();
    if endpoints.names.is_empty() {
        (cluster::plain(&name, DiscoveryType::Eds, None), Some(Resource::of(&assignment)))
    } else {
        (cluster::plain(&name, cluster::by_name(hop.dns, endpoints), Some(assignment)), None)
    }
}

fn filters(chain: &SniChain, spec: &MeshGatewayListener, settings: &Settings) -> Vec<Filter> {
    let (stat_prefix, cluster) = match chain {
        SniChain::Cluster(name) | SniChain::ToGateway(name) => {
            (format!("mesh_gateway.{}", plain_cluster(name).as_ref().unwrap_or(name)), name.clone())
        }
        SniChain::ByServerName | SniChain::ToInstance => ("mesh_gateway_local".to_owned(), String::new()),
    };

    // The built-in proxy reads the name of a path without a filter.
    let needs_path_filter = chain.is_for_paths() && spec.form != ListenerForm::BuiltInProxy;
    let mut filters = Vec::new();
    if needs_path_filter {
        filters.push(read_path(chain, spec));
    } else if cluster.is_empty() {
        filters.push(filter("envoy.filters.network.sni_cluster", any(&SniCluster::default())));
    }

    // The caller of a path tries another path itself.
    let has_only_paths = chain.is_for_paths() && !spec.merges_chains();
    let by_selector = PolicySpecifier::FilterState(message!(FilterState { key: SELECTOR_STATE.to_owned() }));
    let proxy = message!(TcpProxy {
        stat_prefix,
        cluster_specifier: Some(ClusterSpecifier::Cluster(cluster)),
        hash_policy: Vec::from_iter(
            needs_path_filter.then_some(message!(HashPolicy { policy_specifier: Some(by_selector) }))
        ),
        max_connect_attempts: Some(uint(if has_only_paths { 1 } else { CONNECT_ATTEMPTS })),
        access_log: access_log::of_filter(settings.access_log.as_ref()),
    });
    filters.extend(connection::before(&spec.filters, filter("envoy.filters.network.tcp_proxy", any(&proxy))));
    filters
}

/// Takes the selector and the cluster from the server name. A name that is no path gets the cluster without a ring, and Envoy
/// discards its empty selector.
fn read_path(chain: &SniChain, spec: &MeshGatewayListener) -> Filter {
    let extract = |groups: &str| format!("re.extract(connection.requested_server_name, '{PATTERN}', r'{groups}')");
    let selector = extract(if *chain == SniChain::ToInstance { r"\1" } else { r"\2" });

    let cluster = match chain {
        SniChain::ToInstance => Some(extract(r"\3\4")),
        SniChain::ToGateway(ring) if spec.merges_chains() => {
            plain_cluster(ring).map(|plain| format!("{selector} == '' ? '{plain}' : '{ring}'"))
        }
        SniChain::ToGateway(_) | SniChain::Cluster(_) | SniChain::ByServerName => None,
    };

    let selector = format!("{HASHED_HOST}%CEL({selector})%");
    let cluster = cluster.map(|expression| format!("%CEL({expression})%"));
    let mut values = vec![(SELECTOR_STATE, selector.as_str(), SharedWithUpstream::None)];
    values.extend(cluster.as_deref().map(|cluster| (set_filter_state::TCP_CLUSTER, cluster, SharedWithUpstream::None)));
    set_filter_state::filter(&values)
}

fn filter(name: &str, config: Any) -> Filter {
    message!(Filter { name: name.to_owned(), config_type: Some(ConfigType::TypedConfig(config)) })
}
