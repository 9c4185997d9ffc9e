//! xDS resources in a short form for tests: `cds/a=1>eds/a` is the cluster `a` with the content `1`, of type EDS, with
//! the endpoints `a`; `lds/l=2>rds/r,cds/a` is a listener with the route configuration `r` and a TCP proxy to the
//! cluster `a`.

use std::sync::Arc;

use weft_proto::envoy::cluster::{Cluster, cluster};
use weft_proto::envoy::core::{DataSource, ExtensionConfigSource, Locality, TypedExtensionConfig, data_source};
use weft_proto::envoy::endpoint::{ClusterLoadAssignment, LocalityLbEndpoints};
use weft_proto::envoy::extension::aggregate_cluster::ClusterConfig;
use weft_proto::envoy::extension::tls::{GenericSecret, Secret, secret};
use weft_proto::envoy::filter::network::http_connection_manager::{
    HttpConnectionManager, HttpFilter, Rds, http_connection_manager::RouteSpecifier, http_filter,
};
use weft_proto::envoy::filter::network::tcp_proxy::{TcpProxy, tcp_proxy};
use weft_proto::envoy::listener::{Filter, FilterChain, Listener, filter::ConfigType};
use weft_proto::envoy::route::{Route, RouteAction, RouteConfiguration, VirtualHost, route::Action, route_action};
use weft_proto::envoy::runtime::Runtime;
use weft_proto::google::protobuf;
use weft_proto::message;
use weft_proto::{Any, any};
use weft_xds::set::{Body, Resource, ResourceSet, ResourceType};

/// The xDS resource type with this short name.
pub fn kind(short: &str) -> ResourceType {
    let of = ResourceType::all().find(|of| of.kind().short == short);
    of.unwrap_or_else(|| panic!("unknown resource type {short:?}"))
}

/// A set of xDS resources, each in short form, separated by spaces.
pub fn set(short: &str) -> ResourceSet {
    short.split_whitespace().map(resource).collect()
}

/// An xDS resource from its short form.
pub fn resource(short: &str) -> Arc<Resource> {
    let (head, refs) = short.split_once('>').unwrap_or((short, ""));
    let (path, content) = head.split_once('=').unwrap_or((head, ""));
    let (of, name) = path.split_once('/').unwrap();
    let refs: Vec<_> = refs.split(',').filter_map(|pointer| pointer.split_once('/')).collect();
    let resource = match kind(of) {
        ResourceType::Runtime => Resource::of(&layer_of(name, content)),
        ResourceType::Secret => Resource::of(&secret_of(name, content)),
        ResourceType::Cluster => Resource::of(&cluster_of(name, content, &refs)),
        ResourceType::ClusterLoadAssignment => Resource::of(&endpoints_of(name, content)),
        ResourceType::Listener => Resource::of(&listener_of(name, content, &refs)),
        ResourceType::RouteConfiguration => Resource::of(&routes_of(name, content, &refs)),
        ResourceType::ExtensionConfig => Resource::of(&filter_settings_of(name, content)),
    };
    Arc::new(resource)
}

/// Formats a test resource as `name=content`.
pub fn show(resource: &Resource) -> String {
    show_body(resource.resource_type(), resource.body())
}

/// Formats the encoded message of a test resource as `name=content`.
pub fn show_body(of: ResourceType, body: &[u8]) -> String {
    fn read<M: Body>(body: &[u8], content: impl FnOnce(&M) -> String) -> String {
        let message = M::decode(body).unwrap();
        format!("{}={}", message.resource_name(), content(&message))
    }
    match of {
        ResourceType::Runtime => read(body, |runtime: &Runtime| {
            runtime.layer.as_ref().unwrap().fields.keys().next().cloned().unwrap_or_default()
        }),
        ResourceType::Secret => read(body, |secret: &Secret| match &secret.r#type {
            Some(secret::Type::GenericSecret(generic)) => match &generic.secret.as_ref().unwrap().specifier {
                Some(data_source::Specifier::InlineString(text)) => text.clone(),
                _ => String::new(),
            },
            _ => String::new(),
        }),
        ResourceType::Cluster => read(body, |cluster: &Cluster| cluster.alt_stat_name.clone()),
        ResourceType::ClusterLoadAssignment => {
            read(body, |load: &ClusterLoadAssignment| load.endpoints[0].locality.as_ref().unwrap().zone.clone())
        }
        ResourceType::Listener => read(body, |listener: &Listener| listener.stat_prefix.clone()),
        ResourceType::RouteConfiguration => {
            read(body, |routes: &RouteConfiguration| routes.internal_only_headers[0].clone())
        }
        ResourceType::ExtensionConfig => {
            read(body, |settings: &TypedExtensionConfig| settings.typed_config.as_ref().unwrap().type_url.clone())
        }
    }
}

fn layer_of(name: &str, content: &str) -> Runtime {
    let fields = [(content.to_owned(), protobuf::Value::default())].into();
    message!(Runtime { name: name.to_owned(), layer: Some(message!(protobuf::Struct { fields })) })
}

fn secret_of(name: &str, content: &str) -> Secret {
    let specifier = data_source::Specifier::InlineString(content.to_owned());
    let generic = message!(GenericSecret { secret: Some(message!(DataSource { specifier: Some(specifier) })) });
    message!(Secret { name: name.to_owned(), r#type: Some(secret::Type::GenericSecret(generic)) })
}

fn cluster_of(name: &str, content: &str, refs: &[(&str, &str)]) -> Cluster {
    let mut cluster = message!(Cluster { name: name.to_owned(), alt_stat_name: content.to_owned() });
    for (of, service) in refs {
        if *of == "cds" {
            let typed_config = Some(any(&message!(ClusterConfig { clusters: vec![(*service).to_owned()] })));
            let aggregate =
                message!(cluster::CustomClusterType { name: "envoy.clusters.aggregate".to_owned(), typed_config });
            cluster.cluster_discovery_type = Some(cluster::ClusterDiscoveryType::ClusterType(aggregate));
            continue;
        }
        assert_eq!(*of, "eds", "clusters can only refer to endpoints and clusters");
        let eds = cluster::DiscoveryType::Eds.into();
        cluster.cluster_discovery_type = Some(cluster::ClusterDiscoveryType::Type(eds));
        cluster.eds_cluster_config = Some(message!(cluster::EdsClusterConfig { service_name: (*service).to_owned() }));
    }
    cluster
}

fn endpoints_of(name: &str, content: &str) -> ClusterLoadAssignment {
    let locality = message!(Locality { zone: content.to_owned() });
    message!(ClusterLoadAssignment {
        cluster_name: name.to_owned(),
        endpoints: vec![message!(LocalityLbEndpoints { locality: Some(locality) })],
    })
}

fn listener_of(name: &str, content: &str, refs: &[(&str, &str)]) -> Listener {
    let filters = refs.iter().map(|(of, name)| match *of {
        "rds" => any(&message!(HttpConnectionManager {
            route_specifier: Some(RouteSpecifier::Rds(message!(Rds { route_config_name: (*name).to_owned() }))),
        })),
        "ecds" => any(&message!(HttpConnectionManager {
            http_filters: vec![message!(HttpFilter {
                name: (*name).to_owned(),
                config_type: Some(http_filter::ConfigType::ConfigDiscovery(ExtensionConfigSource::default())),
            })],
        })),
        "cds" => any(&message!(TcpProxy {
            cluster_specifier: Some(tcp_proxy::ClusterSpecifier::Cluster((*name).to_owned())),
        })),
        other => panic!("listeners cannot refer to {other}"),
    });
    let filters = filters.map(|config| message!(Filter { config_type: Some(ConfigType::TypedConfig(config)) }));
    message!(Listener {
        name: name.to_owned(),
        stat_prefix: content.to_owned(),
        filter_chains: vec![message!(FilterChain { filters: filters.collect() })],
    })
}

fn filter_settings_of(name: &str, content: &str) -> TypedExtensionConfig {
    let typed_config = Some(message!(Any { type_url: content.to_owned(), value: Vec::new() }));
    message!(TypedExtensionConfig { name: name.to_owned(), typed_config })
}

fn routes_of(name: &str, content: &str, refs: &[(&str, &str)]) -> RouteConfiguration {
    let routes = refs.iter().map(|(_, cluster)| {
        message!(Route {
            action: Some(Action::Route(message!(RouteAction {
                cluster_specifier: Some(route_action::ClusterSpecifier::Cluster((*cluster).to_owned())),
            }))),
        })
    });
    message!(RouteConfiguration {
        name: name.to_owned(),
        internal_only_headers: vec![content.to_owned()],
        virtual_hosts: vec![message!(VirtualHost { routes: routes.collect() })],
    })
}
