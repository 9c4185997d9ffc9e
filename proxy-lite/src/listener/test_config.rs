//! A configuration for tests, made from Envoy's resources.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use weft_proto::envoy::cluster::cluster::{
    ClusterDiscoveryType, CommonLbConfig, CustomClusterType, DiscoveryType, LbPolicy,
};
use weft_proto::envoy::cluster::{Cluster as WireCluster, OutlierDetection};
use weft_proto::envoy::core::{
    Address, Http1ProtocolOptions, Http2ProtocolOptions, SocketAddress, address, socket_address,
};
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::upstream_http::HttpProtocolOptions;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::explicit_http_config::ProtocolConfig;
use weft_proto::envoy::extension::upstream_http::http_protocol_options::{ExplicitHttpConfig, UpstreamProtocolOptions};
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::RouteSpecifier;
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, Rds};
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy as WireTcpProxy;
use weft_proto::envoy::filter::network::tcp_proxy::tcp_proxy::{ClusterSpecifier, WeightedCluster, weighted_cluster};
use weft_proto::envoy::kind::Percent;
use weft_proto::envoy::listener::{Filter, FilterChain as WireFilterChain, Listener as WireListener, filter};
use weft_proto::envoy::route::{
    Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route, route_action, route_match,
};
use weft_proto::google::protobuf::UInt32Value;
use weft_proto::message;
use weft_proto::{Any, any};

use super::assemble::Config;
use crate::access_log::Writers;
use crate::address::NetAddr;
use crate::config::{Endpoint, Endpoints, Kind, Protocol, Resource, Resources};
use crate::decode::Fault;
use crate::stats::Stats;
use crate::tls::Identities;

/// The resources of a control plane, and the configuration that was assembled from them. It has one listener, `web`.
#[derive(Default)]
pub(crate) struct TestConfig {
    pub(crate) resources: Resources,
    pub(crate) config: Config,
    identities: Identities,
    pub(crate) stats: Stats,
    writers: Writers,
}

impl TestConfig {
    fn insert(&mut self, kind: Kind, name: &str, message: &Any) {
        self.resources.insert(name.to_owned(), Resource::read(kind, &message.value).unwrap());
    }

    /// Adds a listener with a TCP proxy for these clusters, each with its weight.
    pub(crate) fn listen_tcp(&mut self, clusters: &[(&str, u32)]) {
        let leg = |(name, weight): &(&str, u32)| {
            message!(weighted_cluster::ClusterWeight {
                name: (*name).to_owned(),
                weight: *weight,
                metadata_match: None,
            })
        };
        let clusters = message!(WeightedCluster { clusters: clusters.iter().map(leg).collect() });
        let proxy = message!(WireTcpProxy { cluster_specifier: Some(ClusterSpecifier::WeightedClusters(clusters)) });
        self.listener(any(&proxy));
    }

    /// Adds a listener for HTTP, with the routes that [`Self::route`] sets.
    pub(crate) fn listen_http(&mut self) {
        let rds = message!(Rds { route_config_name: "routes".to_owned() });
        let route_specifier = Some(RouteSpecifier::Rds(rds));
        self.listener(any(&message!(HttpConnectionManager { route_specifier })));
    }

    fn listener(&mut self, filter: Any) {
        let config_type = Some(filter::ConfigType::TypedConfig(filter));
        let chain = message!(WireFilterChain { filters: vec![message!(Filter { config_type })] });
        let port_specifier = Some(socket_address::PortSpecifier::PortValue(0));
        let socket = message!(SocketAddress { address: "127.0.0.1".to_owned(), port_specifier });
        let address = Some(message!(Address { address: Some(address::Address::SocketAddress(socket)) }));
        let listener = message!(WireListener { name: "web".to_owned(), address, filter_chains: vec![chain] });
        self.insert(Kind::Listener, "web", &any(&listener));
    }

    /// Sends all HTTP requests to this cluster.
    pub(crate) fn route(&mut self, cluster: &str) {
        let prefix = Some(route_match::PathSpecifier::Prefix("/".to_owned()));
        let action = message!(RouteAction {
            cluster_specifier: Some(route_action::ClusterSpecifier::Cluster(cluster.to_owned())),
        });
        let route = message!(Route {
            r#match: Some(message!(RouteMatch { path_specifier: prefix })),
            action: Some(route::Action::Route(action)),
        });
        let host = message!(VirtualHost { domains: vec!["*".to_owned()], routes: vec![route] });
        let routes = message!(RouteConfiguration { virtual_hosts: vec![host] });
        self.insert(Kind::Routes, "routes", &any(&routes));
    }

    /// Adds a cluster with endpoints over EDS. Outlier detection may eject all of them.
    pub(crate) fn cluster(&mut self, name: &str, protocol: Protocol, policy: LbPolicy) {
        let protocol_config = match protocol {
            Protocol::Tcp => None,
            Protocol::Http1 => Some(ProtocolConfig::HttpProtocolOptions(Http1ProtocolOptions::default())),
            Protocol::Http2 => Some(ProtocolConfig::Http2ProtocolOptions(Http2ProtocolOptions::default())),
        };
        let explicit = UpstreamProtocolOptions::ExplicitHttpConfig(message!(ExplicitHttpConfig { protocol_config }));
        let options = message!(HttpProtocolOptions { upstream_protocol_options: Some(explicit) });
        let options = ("envoy.extensions.upstreams.http.v3.HttpProtocolOptions".to_owned(), any(&options));

        let cluster = message!(WireCluster {
            name: name.to_owned(),
            cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
            lb_policy: policy.into(),
            common_lb_config: Some(message!(CommonLbConfig {
                healthy_panic_threshold: Some(message!(Percent { value: 0.0 })),
            })),
            outlier_detection: Some(message!(OutlierDetection {
                max_ejection_percent: Some(message!(UInt32Value { value: 100 })),
            })),
            typed_extension_protocol_options: if protocol == Protocol::Tcp {
                Default::default()
            } else {
                [options].into()
            },
        });
        self.insert(Kind::Cluster, name, &any(&cluster));
    }

    pub(crate) fn aggregate(&mut self, name: &str, members: &[&str]) {
        let members = message!(ClusterConfig { clusters: members.iter().map(|member| (*member).to_owned()).collect() });
        let kind = message!(CustomClusterType { typed_config: Some(any(&members)) });
        let cluster_discovery_type = Some(ClusterDiscoveryType::ClusterType(kind));
        let cluster = message!(WireCluster { name: name.to_owned(), cluster_discovery_type });
        self.insert(Kind::Cluster, name, &any(&cluster));
    }

    /// Sets the endpoints of a cluster, and assembles only what depends on them.
    pub(crate) fn endpoints(&mut self, cluster: &str, ports: &[u16]) {
        let endpoint = |port: &u16| Endpoint {
            hash_key: None,
            path: None,
            host: None,
            address: NetAddr::Ip(([127, 0, 0, 1], *port).into()),
            weight: 1,
            priority: 0,
            is_healthy: true,
        };
        let endpoints = Endpoints { list: ports.iter().map(endpoint).collect(), overprovisioning: 140 };
        self.resources.insert(cluster.to_owned(), Resource::Endpoints(endpoints));
        self.assemble(Some(cluster));
    }

    pub(crate) fn assemble(&mut self, endpoints: Option<&str>) -> BTreeMap<String, Fault> {
        let changed = endpoints.map(|name| BTreeSet::from([name.to_owned()]));
        let Self { resources, config, identities, stats, writers } = self;
        let (assembled, faults) = Config::assemble(resources, config, changed.as_ref(), identities, stats, writers);
        *config = assembled;
        faults
    }
}
