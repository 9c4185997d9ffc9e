//! Lets Envoy count the requests of callers without a proxy.
//!
//! ```text
//! public listener ─TCP─> internal listener ─the declared version of HTTP─> counting cluster ─> application
//!                                          ─any other bytes─────────────> usual cluster ────> application
//! ```
//!
//! The public listener keeps its TCP proxy, because that reports each open connection to the agent, even an idle one.

use weft_mesh::plan::{Inbound, LocalApp};
use weft_mesh::settings::Settings;
use weft_model::config_entry::Protocol;
use weft_names::detection::PLAIN_PREFIX;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::Http2ProtocolOptions;
use weft_proto::envoy::filter::http::grpc_stats::FilterConfig;
use weft_proto::envoy::filter::http::router::Router;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::{
    RouteSpecifier, ServerHeaderTransformation, UpgradeConfig,
};
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, HttpFilter, http_filter};
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::ClusterSpecifier;
use weft_proto::envoy::listener::listener::{InternalListenerConfig, ListenerSpecifier};
use weft_proto::envoy::listener::{FilterChain, FilterChainMatch, Listener, ListenerFilter, listener_filter};
use weft_proto::envoy::route::{
    Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route, route_action, route_match,
};
use weft_proto::message;
use weft_proto::{Any, any};

use super::{grpc_stats, hcm, network, router, tcp_proxy};
use crate::resources::application;
use crate::resources::common::{boolean, http1_protocol_options, millis, uint};
use crate::resources::on_demand::internal_endpoint;
use crate::set::{PLAIN_REQUESTS, Resource};

const STAT_PREFIX: &str = "plain_requests";
const HTTP_INSPECTOR: &str = "type.googleapis.com/envoy.extensions.filters.listener.http_inspector.v3.HttpInspector";

/// A client that is silent for this long may be waiting for the server, so its connection is forwarded as TCP.
const INSPECTION_MS: u64 = 1000;

/// The TCP proxy of a public listener for connections without TLS.
pub(super) fn forwarding(spec: &Inbound, settings: &Settings) -> TcpProxy {
    let mut proxy = tcp_proxy::inbound(spec, &[], settings);
    if spec.plain_requests.is_some() {
        proxy.cluster_specifier = Some(ClusterSpecifier::Cluster(internal_name(spec)));
    }
    proxy
}

/// The internal listener of a port, the cluster that leads to it, and the counting cluster.
pub(in crate::resources) fn resources(spec: &Inbound) -> Vec<Resource> {
    let Some(app) = &spec.plain_requests else { return Vec::new() };

    let app = LocalApp { keeps_header_case: true, ..LocalApp::clone(app) };
    let counting = message!(Cluster {
        // Strangers must not share a connection, which schemes such as NTLM authenticate as a whole.
        connection_pool_per_downstream_connection: true,
        ..application::with_source(&format!("{PLAIN_PREFIX}{}", spec.cluster()), &app)
    });

    let name = internal_name(spec);
    let internal = message!(Cluster {
        load_assignment: Some(internal_endpoint(name.clone(), &name)),
        circuit_breakers: counting.circuit_breakers.clone(),
        name,
    });
    vec![Resource::of(&listener(spec, &counting.name)), Resource::of(&internal), Resource::of(&counting)]
}

fn internal_name(spec: &Inbound) -> String {
    format!("{PLAIN_REQUESTS}{}", spec.cluster())
}

fn listener(spec: &Inbound, counting: &str) -> Listener {
    let versions: &[&str] = if spec.protocol == Protocol::Http { &["http/1.0", "http/1.1"] } else { &["h2c"] };
    let application_protocols = versions.iter().map(|version| (*version).to_owned()).collect();
    let requests = message!(FilterChain {
        filter_chain_match: Some(message!(FilterChainMatch { application_protocols })),
        filters: vec![network(hcm::NAME, any(&manager(spec, counting)))],
    });

    let proxy = message!(TcpProxy {
        stat_prefix: STAT_PREFIX.to_owned(),
        cluster_specifier: Some(ClusterSpecifier::Cluster(spec.cluster())),
        idle_timeout: Some(millis(0)),
    });
    let others = message!(FilterChain { filters: vec![network(tcp_proxy::NAME, any(&proxy))] });

    let no_settings = message!(Any { type_url: HTTP_INSPECTOR.to_owned() });
    message!(Listener {
        name: internal_name(spec),
        listener_specifier: Some(ListenerSpecifier::InternalListener(InternalListenerConfig::default())),
        listener_filters: vec![message!(ListenerFilter {
            name: "envoy.filters.listener.http_inspector".to_owned(),
            config_type: Some(listener_filter::ConfigType::TypedConfig(no_settings)),
        })],
        listener_filters_timeout: Some(millis(INSPECTION_MS)),
        continue_on_listener_filters_timeout: true,
        filter_chains: vec![requests, others],
    })
}

/// Changes requests as little as Envoy can. It has no timeouts, because the public listener closes idle connections.
fn manager(spec: &Inbound, counting: &str) -> HttpConnectionManager {
    let quiet_router = message!(Router { suppress_envoy_headers: true });
    let filters = [(grpc_stats::NAME, any(&FilterConfig::default())), (router::NAME, any(&quiet_router))];
    let filters = filters.map(|(name, config)| {
        message!(HttpFilter { name: name.to_owned(), config_type: Some(http_filter::ConfigType::TypedConfig(config)) })
    });

    message!(HttpConnectionManager {
        stat_prefix: STAT_PREFIX.to_owned(),
        route_specifier: Some(RouteSpecifier::RouteConfig(routes(counting))),
        http_filters: filters.into(),
        early_header_mutation_extensions: vec![hcm::drop_headers()],
        generate_request_id: Some(boolean(false)),
        server_header_transformation: ServerHeaderTransformation::PassThrough.into(),
        proxy_100_continue: true,
        stream_idle_timeout: Some(millis(0)),
        max_request_headers_kb: spec.limits.request_headers_kb.map(uint),
        upgrade_configs: vec![message!(UpgradeConfig { upgrade_type: "websocket".to_owned() })],
        http_protocol_options: Some(hcm::tolerant(http1_protocol_options(true))),
        http2_protocol_options: Some(message!(Http2ProtocolOptions { allow_connect: true })),
    })
}

fn routes(counting: &str) -> RouteConfiguration {
    let all = message!(RouteMatch { path_specifier: Some(route_match::PathSpecifier::Prefix("/".to_owned())) });
    let forward = route::Action::Route(message!(RouteAction {
        cluster_specifier: Some(route_action::ClusterSpecifier::Cluster(counting.to_owned())),
        timeout: Some(millis(0)),
    }));
    let host = message!(VirtualHost {
        name: STAT_PREFIX.to_owned(),
        domains: vec!["*".to_owned()],
        routes: vec![message!(Route { r#match: Some(all), action: Some(forward) })],
    });
    message!(RouteConfiguration { virtual_hosts: vec![host], validate_clusters: Some(boolean(false)) })
}
