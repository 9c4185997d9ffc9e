//! The seven Protobuf message types that can be xDS resources: the type, the name and the references of each.
//!
//! References are extracted once, when a resource is encoded, so that sessions do not decode resources. Clusters refer
//! to their endpoints or members, listeners to route configurations and filter settings, and listeners, routes and filter
//! settings to clusters.

use prost::{Message, Name as _};
use weft_proto::Decode;
use weft_proto::envoy::cluster::{Cluster, cluster};
use weft_proto::envoy::core::address::Address;
use weft_proto::envoy::core::envoy_internal_address::AddressNameSpecifier;
use weft_proto::envoy::core::grpc_service::TargetSpecifier;
use weft_proto::envoy::core::http_uri::HttpUpstreamType;
use weft_proto::envoy::core::{GrpcService, TypedExtensionConfig};
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::endpoint::lb_endpoint::HostIdentifier;
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::filter::http::ext_authz::ExtAuthz;
use weft_proto::envoy::filter::http::ext_authz::ext_authz::Services;
use weft_proto::envoy::filter::http::ext_proc::ExternalProcessor;
use weft_proto::envoy::filter::network::ext_authz::ExtAuthz as NetworkExtAuthz;
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, http_connection_manager::RouteSpecifier, http_filter,
};
use weft_proto::envoy::filter::network::tcp_proxy::{TcpProxy, tcp_proxy};
use weft_proto::envoy::listener::{Filter, Listener, filter::ConfigType};
use weft_proto::envoy::route::{RouteConfiguration, route::Action, route_action};
use weft_proto::envoy::runtime::Runtime;

use super::{Name, ResourceType};

/// A reference from one xDS resource to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ref {
    /// The type of the referenced resource.
    pub of: ResourceType,
    /// The name of the referenced resource.
    pub name: Name,
}

/// A Protobuf message that can be the body of an xDS resource.
pub trait Body: Message + prost::Name + Decode {
    /// The xDS resource type of the message.
    const TYPE: ResourceType;
    /// The name of the xDS resource, unique within its type.
    fn resource_name(&self) -> &str;
    /// The references of the message to other xDS resources, possibly with duplicates.
    fn references(&self) -> Vec<Ref>;
}

impl Body for Runtime {
    const TYPE: ResourceType = ResourceType::Runtime;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        Vec::new()
    }
}

impl Body for Secret {
    const TYPE: ResourceType = ResourceType::Secret;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        Vec::new()
    }
}

impl Body for ClusterLoadAssignment {
    const TYPE: ResourceType = ResourceType::ClusterLoadAssignment;

    fn resource_name(&self) -> &str {
        &self.cluster_name
    }

    fn references(&self) -> Vec<Ref> {
        Vec::new()
    }
}

impl Body for Cluster {
    const TYPE: ResourceType = ResourceType::Cluster;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        // An aggregate cluster refers to its members.
        if let Some(cluster::ClusterDiscoveryType::ClusterType(custom)) = &self.cluster_discovery_type {
            let members = custom.typed_config.as_ref().filter(|config| config.type_url == ClusterConfig::type_url());
            let members = members.and_then(|config| ClusterConfig::from_slice(&config.value).ok());
            return members
                .iter()
                .flat_map(|split| &split.clusters)
                .map(|name| pointer(ResourceType::Cluster, name))
                .collect();
        }

        // A public listener waits for this cluster, which must therefore wait for no listener. Its internal listener needs no
        // warming, and comes in the same response as the public one.
        if self.name.starts_with(PLAIN_REQUESTS) {
            return Vec::new();
        }

        // A cluster without EDS can only refer to an internal listener.
        let eds = cluster::ClusterDiscoveryType::Type(cluster::DiscoveryType::Eds.into());
        if self.cluster_discovery_type != Some(eds) {
            return Vec::from_iter(internal_listener(self).map(|name| pointer(ResourceType::Listener, name)));
        }

        // An EDS cluster refers to its endpoints, by default under its own name.
        let config = self.eds_cluster_config.as_ref();
        let name = config.map(|eds| eds.service_name.as_str());
        let name = name.filter(|name| !name.is_empty()).unwrap_or(&self.name);
        vec![pointer(ResourceType::ClusterLoadAssignment, name)]
    }
}

/// How the names begin of the internal listener in which Envoy counts plaintext requests, and of its cluster.
pub(crate) const PLAIN_REQUESTS: &str = "plain_requests~";

/// The listener of the same proxy to which a cluster leads.
fn internal_listener(cluster: &Cluster) -> Option<&str> {
    let first = cluster.load_assignment.as_ref()?.endpoints.first()?.lb_endpoints.first()?;
    let HostIdentifier::Endpoint(endpoint) = first.host_identifier.as_ref()? else { return None };
    let Address::EnvoyInternalAddress(address) = endpoint.address.as_ref()?.address.as_ref()? else { return None };
    let AddressNameSpecifier::ServerListenerName(name) = address.address_name_specifier.as_ref()? else { return None };
    Some(name)
}

impl Body for Listener {
    const TYPE: ResourceType = ResourceType::Listener;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        let chains = self.filter_chains.iter().chain(&self.default_filter_chain);
        let filters = chains.flat_map(|chain| &chain.filters);
        let of_client = self.api_listener.iter().filter_map(|api| api.api_listener.as_ref());
        let of_client = of_client.filter_map(|config| HttpConnectionManager::from_slice(&config.value).ok());
        filters.flat_map(filter_references).chain(of_client.flat_map(|http| http_references(&http))).collect()
    }
}

impl Body for TypedExtensionConfig {
    const TYPE: ResourceType = ResourceType::ExtensionConfig;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        let Some(config) = &self.typed_config else { return Vec::new() };
        let value = config.value.as_slice();
        if config.type_url == TcpProxy::type_url() {
            return TcpProxy::from_slice(value).map_or_else(|_| Vec::new(), |tcp| tcp_clusters(&tcp));
        }

        let cluster = if config.type_url == ExtAuthz::type_url() {
            ExtAuthz::from_slice(value).ok().and_then(|filter| authorization_cluster(filter.services?))
        } else if config.type_url == ExternalProcessor::type_url() {
            ExternalProcessor::from_slice(value).ok().and_then(|filter| grpc_cluster(filter.grpc_service?))
        } else {
            None
        };
        cluster.map(|cluster| pointer(ResourceType::Cluster, &cluster)).into_iter().collect()
    }
}

fn authorization_cluster(service: Services) -> Option<String> {
    match service {
        Services::GrpcService(service) => grpc_cluster(service),
        Services::HttpService(service) => {
            let HttpUpstreamType::Cluster(cluster) = service.server_uri?.http_upstream_type? else { return None };
            Some(cluster)
        }
        _ => None,
    }
}

fn grpc_cluster(service: GrpcService) -> Option<String> {
    let TargetSpecifier::EnvoyGrpc(grpc) = service.target_specifier? else { return None };
    Some(grpc.cluster_name)
}

impl Body for RouteConfiguration {
    const TYPE: ResourceType = ResourceType::RouteConfiguration;

    fn resource_name(&self) -> &str {
        &self.name
    }

    fn references(&self) -> Vec<Ref> {
        let routes = self.virtual_hosts.iter().flat_map(|host| &host.routes);
        let actions = routes.filter_map(|route| match &route.action {
            Some(Action::Route(action)) => Some(action),
            Some(_) | None => None,
        });
        actions
            .flat_map(|action| {
                let mirrors = action.request_mirror_policies.iter();
                let mirrors = mirrors.map(|mirror| pointer(ResourceType::Cluster, &mirror.cluster));
                action.cluster_specifier.iter().flat_map(route_clusters).chain(mirrors)
            })
            .collect()
    }
}

fn route_clusters(specifier: &route_action::ClusterSpecifier) -> Vec<Ref> {
    use route_action::ClusterSpecifier as To;
    match specifier {
        To::Cluster(name) => vec![pointer(ResourceType::Cluster, name)],
        To::WeightedClusters(split) => {
            let parts = split.clusters.iter();
            parts.map(|part| pointer(ResourceType::Cluster, &part.name)).collect()
        }
        To::ClusterHeader(_) | To::ClusterSpecifierPlugin(_) | To::InlineClusterSpecifierPlugin(_) => Vec::new(),
        _ => Vec::new(),
    }
}

/// Returns the references to other resources in the HTTP connection manager and the TCP proxy. A listener does not wait
/// for clusters to which only other filters refer, but clusters are sent before listeners anyway.
fn filter_references(filter: &Filter) -> Vec<Ref> {
    let config = match &filter.config_type {
        Some(ConfigType::TypedConfig(config)) => config,
        Some(ConfigType::ConfigDiscovery(_)) => return vec![pointer(ResourceType::ExtensionConfig, &filter.name)],
        Some(_) | None => return Vec::new(),
    };

    let value = config.value.as_slice();
    if config.type_url == <HttpConnectionManager as prost::Name>::type_url() {
        HttpConnectionManager::from_slice(value).map_or_else(|_| Vec::new(), |http| http_references(&http))
    } else if config.type_url == <TcpProxy as prost::Name>::type_url() {
        TcpProxy::from_slice(value).map_or_else(|_| Vec::new(), |tcp| tcp_clusters(&tcp))
    } else if config.type_url == NetworkExtAuthz::type_url() {
        let cluster = NetworkExtAuthz::from_slice(value).ok().and_then(|filter| grpc_cluster(filter.grpc_service?));
        cluster.map(|cluster| pointer(ResourceType::Cluster, &cluster)).into_iter().collect()
    } else {
        Vec::new()
    }
}

fn http_references(http: &HttpConnectionManager) -> Vec<Ref> {
    let is_separate =
        |filter: &&HttpFilter| matches!(filter.config_type, Some(http_filter::ConfigType::ConfigDiscovery(_)));
    let settings = http.http_filters.iter().filter(is_separate);
    let settings = settings.map(|filter| pointer(ResourceType::ExtensionConfig, &filter.name));
    settings.chain(http_routes(http)).collect()
}

fn http_routes(http: &HttpConnectionManager) -> Vec<Ref> {
    match &http.route_specifier {
        Some(RouteSpecifier::Rds(rds)) => vec![pointer(ResourceType::RouteConfiguration, &rds.route_config_name)],
        Some(RouteSpecifier::RouteConfig(routes)) => routes.references(),
        Some(_) | None => Vec::new(),
    }
}

fn tcp_clusters(tcp: &TcpProxy) -> Vec<Ref> {
    use tcp_proxy::ClusterSpecifier as To;
    match &tcp.cluster_specifier {
        Some(To::Cluster(name)) => vec![pointer(ResourceType::Cluster, name)],
        Some(To::WeightedClusters(split)) => {
            let parts = split.clusters.iter();
            parts.map(|part| pointer(ResourceType::Cluster, &part.name)).collect()
        }
        Some(_) | None => Vec::new(),
    }
}

fn pointer(of: ResourceType, name: &str) -> Ref {
    Ref { of, name: name.into() }
}
