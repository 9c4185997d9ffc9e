//! Clusters and listeners that users write themselves in the JSON form of Envoy's types, as with Consul's settings
//! `envoy_cluster_json` and `envoy_listener_json`. They keep the names, identities, intentions and limits of those that they
//! replace, and all filters that no call may pass without.

use std::sync::Arc;

use prost::Message as _;
use prost_reflect::DynamicMessage;
use weft_proto::Decode;
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::config_source::ConfigSourceSpecifier;
use weft_proto::envoy::filter::http::rbac::RbacPerRoute;
use weft_proto::envoy::filter::network::http_connection_manager::http_connection_manager::RouteSpecifier;
use weft_proto::envoy::filter::network::http_connection_manager::{HttpConnectionManager, HttpFilter, http_filter};
use weft_proto::envoy::filter::network::tcp_proxy::TcpProxy;
use weft_proto::envoy::listener::filter::ConfigType;
use weft_proto::envoy::listener::{FilterChain, Listener};
use weft_proto::envoy::route::route::Action;
use weft_proto::envoy::route::route_action::ClusterSpecifier as To;
use weft_proto::envoy::route::{RouteAction, RouteConfiguration};
use weft_proto::google::protobuf::Duration;
use weft_proto::message;
use weft_proto::{Any, Name, any};

use super::filter::rbac;
use super::property_override::TYPES;
use super::{Built, filter};
use crate::set::{Resource, ResourceType};

/// Replaces the cluster or the listener among the resources of a part.
///
/// # Errors
/// The JSON is no valid resource. The message is shown to users.
pub(super) fn replace(built: &mut Built, json: &str) -> Result<(), String> {
    let position_of =
        |wanted: ResourceType| built.resources.iter().position(|resource| resource.resource_type() == wanted);

    if let Some(position) = position_of(ResourceType::Cluster) {
        let generated = decode::<Cluster>(built.resources[position].body())?;
        let custom = read::<Cluster>(json)?;
        built.resources[position] = Arc::new(Resource::of(&cluster(custom, generated)));
    } else if let Some(position) = position_of(ResourceType::Listener) {
        let generated = decode::<Listener>(built.resources[position].body())?;
        let routes = position_of(ResourceType::RouteConfiguration);
        let routes =
            routes.map(|position| decode::<RouteConfiguration>(built.resources[position].body())).transpose()?;
        let listener = listener(read::<Listener>(json)?, &generated, routes.as_ref())?;
        built.resources[position] = Arc::new(Resource::of(&listener));
    }
    Ok(())
}

/// Reads a message of the user. Like Consul, it accepts the JSON of an `Any`, whose type is in `@type`.
pub(super) fn read<M: Decode + Name>(json: &str) -> Result<M, String> {
    let mut value: serde_json::Value = serde_json::from_str(json).map_err(|error| format!("invalid JSON: {error}"))?;
    let wanted = M::type_url();
    if let Some(found) = value.as_object_mut().and_then(|fields| fields.shift_remove("@type"))
        && found != wanted
    {
        return Err(format!("@type must be {wanted}, not {found}"));
    }

    // Convert the JSON to protobuf by reflection, then decode that as `M`.
    let descriptor = TYPES.as_ref().and_then(|types| types.get_message_by_name(&M::full_name()));
    let descriptor = descriptor.ok_or_else(|| format!("the type {wanted} is unknown"))?;
    let message = DynamicMessage::deserialize(descriptor, value).map_err(|error| error.to_string())?;
    decode(&message.encode_to_vec())
}

fn decode<M: Decode>(bytes: &[u8]) -> Result<M, String> {
    M::from_slice(bytes).map_err(|error| error.to_string())
}

/// Merges the user's cluster with the generated one. The generated name always wins, and so does the generated TLS if
/// there is any. Generated limits, protocol options and endpoints apply only if the user has set none.
fn cluster(mut custom: Cluster, generated: Cluster) -> Cluster {
    // Envoy prefers a matching socket to `transport_socket`.
    if generated.transport_socket.is_some() {
        custom.transport_socket_matches.clear();
        custom.transport_socket_matcher = None;
    }

    let socket = generated.transport_socket.or(custom.transport_socket.take());
    // Without them, an HTTP/2 service would be called by HTTP/1.1.
    for (name, options) in generated.typed_extension_protocol_options {
        custom.typed_extension_protocol_options.entry(name).or_insert(options);
    }
    custom.name = generated.name;
    custom.alt_stat_name = generated.alt_stat_name;
    custom.transport_socket = socket;
    custom.circuit_breakers = custom.circuit_breakers.or(generated.circuit_breakers);
    custom.connect_timeout = custom.connect_timeout.or(generated.connect_timeout);

    if custom.load_assignment.is_some() {
        return custom;
    }

    // Without endpoints of its own, the cluster gets those of the service.
    message!(Cluster {
        cluster_discovery_type: generated.cluster_discovery_type,
        eds_cluster_config: generated.eds_cluster_config,
        load_assignment: generated.load_assignment,
        ..custom
    })
}

fn listener(
    mut custom: Listener,
    generated: &Listener,
    routes: Option<&RouteConfiguration>,
) -> Result<Listener, String> {
    let address = custom.address.take().or_else(|| generated.address.clone());
    let direction = generated.traffic_direction;
    let mut listener =
        message!(Listener { name: generated.name.clone(), address, traffic_direction: direction, ..custom });
    if listener.filter_chains.is_empty() && listener.default_filter_chain.is_none() {
        listener.filter_chains.clone_from(&generated.filter_chains);
        return Ok(listener);
    }
    let Some(secured) = generated.filter_chains.first().filter(|chain| is_guarded(chain)) else {
        return Ok(listener);
    };
    for chain in listener.filter_chains.iter_mut().chain(&mut listener.default_filter_chain) {
        secure(chain, secured, routes)?;
    }
    Ok(listener)
}

/// Whether one of weft's own filter chains has anything that decides about calls.
fn is_guarded(chain: &FilterChain) -> bool {
    let manager = last::<HttpConnectionManager>(chain);
    chain.filters.len() > 1 || manager.is_some_and(|manager| manager.http_filters.iter().any(filter::protects))
}

/// The settings of the filter that serves the connections of a chain, if it has this type.
fn last<M: Decode + Name>(chain: &FilterChain) -> Option<M> {
    let Some(ConfigType::TypedConfig(config)) = &chain.filters.last()?.config_type else { return None };
    (config.type_url == M::type_url()).then(|| decode(&config.value).ok())?
}

/// Gives a filter chain what decides about the calls of weft's own chain. Only a public HTTP listener has `routes`.
fn secure(chain: &mut FilterChain, generated: &FilterChain, routes: Option<&RouteConfiguration>) -> Result<(), String> {
    if generated.transport_socket.is_some() {
        chain.transport_socket.clone_from(&generated.transport_socket);
    }
    let config = if let Some(manager) = last::<HttpConnectionManager>(generated) {
        let custom =
            last(chain).ok_or("the last filter of an HTTP service's listener must be an HTTP connection manager")?;
        Some(any(&guarded(custom, manager, routes)?))
    } else {
        last::<TcpProxy>(chain)
            .zip(last::<TcpProxy>(generated))
            .map(|(custom, generated)| any(&limited(custom, &generated)))
    };
    if let Some((config, last)) = config.zip(chain.filters.last_mut()) {
        last.config_type = Some(ConfigType::TypedConfig(config));
    }
    chain.filters.splice(..0, generated.filters.split_last().map_or(&[][..], |(_, before)| before).iter().cloned());
    Ok(())
}

/// The TCP proxy of the user, which waits for an authorization service and ends idle connections as weft's own does.
fn limited(mut custom: TcpProxy, generated: &TcpProxy) -> TcpProxy {
    if generated.max_early_data_bytes.is_some() {
        custom.upstream_connect_mode = generated.upstream_connect_mode;
        custom.max_early_data_bytes = generated.max_early_data_bytes;
    }
    custom.idle_timeout = shorter(custom.idle_timeout, generated.idle_timeout);
    custom
}

/// The user's time limit, unless weft's own is shorter. 0 is no limit.
fn shorter(custom: Option<Duration>, generated: Option<Duration>) -> Option<Duration> {
    let Some(generated) = generated.filter(|limit| *limit != Duration::default()) else { return custom };
    let limits = custom.into_iter().filter(|limit| *limit != Duration::default()).chain([generated]);
    limits.min_by_key(|limit| (limit.seconds, limit.nanos))
}

/// The intentions of the service, which are a part of its routes.
fn intentions(routes: &RouteConfiguration) -> Result<Any, String> {
    let rules = routes.virtual_hosts.iter().find_map(|host| host.typed_per_filter_config.get(rbac::HTTP));
    let rules: RbacPerRoute = decode(&rules.ok_or("the service has no intentions")?.value)?;
    Ok(any(&rules.rbac.unwrap_or_default()))
}

/// Checks that nothing in the user's connection manager turns off a filter that protects the service.
fn check_manager(custom: &HttpConnectionManager, guards: &[HttpFilter]) -> Result<(), String> {
    if custom.upgrade_configs.iter().any(|upgrade| !upgrade.filters.is_empty()) {
        return Err("upgrade_configs cannot have filters".to_owned());
    }

    // The routes must come from this server, or be inline in a form that can be checked.
    let routes = match &custom.route_specifier {
        Some(RouteSpecifier::RouteConfig(routes)) => routes,
        Some(RouteSpecifier::Rds(rds)) => {
            let source = rds.config_source.as_ref().and_then(|source| source.config_source_specifier.as_ref());
            let is_ads = matches!(source, Some(ConfigSourceSpecifier::Ads(_)));
            return if is_ads { Ok(()) } else { Err("rds needs the config_source ads".to_owned()) };
        }
        Some(_) | None => return Err("route_config or rds is required".to_owned()),
    };
    if routes.vhds.is_some() || routes.virtual_hosts.iter().any(|host| host.matcher.is_some()) {
        return Err("vhds and matcher are not possible in route_config".to_owned());
    }

    match overridden_filters(routes).find(|name| guards.iter().any(|guard| guard.name == **name)) {
        Some(name) => Err(format!("typed_per_filter_config cannot change {name}")),
        None => Ok(()),
    }
}

/// The names of the filters whose settings a route table overrides at any level.
fn overridden_filters(table: &RouteConfiguration) -> impl Iterator<Item = &String> {
    let routes = table.virtual_hosts.iter().flat_map(|host| &host.routes);
    let weighted_clusters = routes.clone().flat_map(|route| match &route.action {
        Some(Action::Route(RouteAction { cluster_specifier: Some(To::WeightedClusters(split)), .. })) => {
            split.clusters.as_slice()
        }
        _ => &[],
    });

    let of_routes = routes.flat_map(|route| route.typed_per_filter_config.keys());
    let of_hosts = table.virtual_hosts.iter().flat_map(|host| host.typed_per_filter_config.keys());
    let of_clusters = weighted_clusters.flat_map(|cluster| cluster.typed_per_filter_config.keys());
    of_routes.chain(of_hosts).chain(table.typed_per_filter_config.keys()).chain(of_clusters)
}

/// Prepends the guards, which are the generated HTTP filters that no request may bypass, to the user's connection
/// manager. Fails if the user's settings could disable a guard. The manager of a public listener also gets the
/// service's limits, and all settings on which its intentions depend.
fn guarded(
    mut custom: HttpConnectionManager,
    generated: HttpConnectionManager,
    routes: Option<&RouteConfiguration>,
) -> Result<HttpConnectionManager, String> {
    let mut guards: Vec<_> = generated.http_filters.into_iter().filter(filter::protects).collect();
    // A user's filter with the name of a guard is renamed, so that both run.
    for guard in &guards {
        rename(&mut custom, &guard.name);
    }
    check_manager(&custom, &guards)?;

    // The user's routes do not carry the intentions, so put them into the RBAC filter. The guards run first.
    if let Some(routes) = routes
        && let Some(guard) = guards.iter_mut().find(|guard| guard.name == rbac::HTTP)
    {
        guard.config_type = Some(http_filter::ConfigType::TypedConfig(intentions(routes)?));
    }
    custom.http_filters.splice(..0, guards);

    // Only a public listener has `routes`.
    let Some(routes) = routes else { return Ok(custom) };
    if let Some(RouteSpecifier::RouteConfig(table)) = &mut custom.route_specifier {
        limit_routes(table, routes);
    }

    let own_options = generated.common_http_protocol_options.unwrap_or_default();
    let mut options = custom.common_http_protocol_options.unwrap_or_default();
    options.headers_with_underscores_action = own_options.headers_with_underscores_action;
    let sizes = [custom.max_request_headers_kb, generated.max_request_headers_kb];
    Ok(message!(HttpConnectionManager {
        common_http_protocol_options: Some(options),
        max_request_headers_kb: sizes.into_iter().flatten().min_by_key(|size| size.value),
        normalize_path: generated.normalize_path,
        merge_slashes: generated.merge_slashes,
        path_with_escaped_slashes_action: generated.path_with_escaped_slashes_action,
        early_header_mutation_extensions: generated.early_header_mutation_extensions,
        forward_client_cert_details: generated.forward_client_cert_details,
        set_current_client_cert_details: generated.set_current_client_cert_details,
        ..custom
    }))
}

/// Gives another name to the user's filters that have the name of one of weft's, so that both run, each with its settings.
fn rename(custom: &mut HttpConnectionManager, name: &str) {
    if !custom.http_filters.iter().any(|filter| filter.name == name) {
        return;
    }

    let new_name = format!("custom.{name}");
    for filter in custom.http_filters.iter_mut().filter(|filter| filter.name == name) {
        filter.name.clone_from(&new_name);
    }

    // Routes, hosts and the table key their filter settings by the filter's name.
    let Some(RouteSpecifier::RouteConfig(table)) = &mut custom.route_specifier else { return };
    let nested_settings = table.virtual_hosts.iter_mut().flat_map(|host| {
        let routes = host.routes.iter_mut().map(|route| &mut route.typed_per_filter_config);
        routes.chain([&mut host.typed_per_filter_config])
    });
    for settings in nested_settings.chain([&mut table.typed_per_filter_config]) {
        if let Some(config) = settings.remove(name) {
            settings.insert(new_name.clone(), config);
        }
    }
}

/// Gives the routes of the user the timeouts of the public listener's route, and counts their requests for a shared limit.
#[expect(deprecated, reason = "all supported Envoys and older built-in proxies read rate limits from these fields")]
fn limit_routes(table: &mut RouteConfiguration, generated: &RouteConfiguration) {
    let generated =
        generated.virtual_hosts.iter().flat_map(|host| &host.routes).find_map(|route| route.action.as_ref());
    let Some(Action::Route(generated)) = generated else { return };

    for route in table.virtual_hosts.iter_mut().flat_map(|host| &mut host.routes) {
        if let Some(Action::Route(action)) = &mut route.action {
            action.timeout = shorter(action.timeout, generated.timeout);
            action.idle_timeout = shorter(action.idle_timeout, generated.idle_timeout);

            // The timeout of gRPC services is the duration of the stream.
            if let Some(generated) = &generated.max_stream_duration
                && generated.max_stream_duration.is_some()
            {
                let limits = action.max_stream_duration.get_or_insert_default();
                limits.max_stream_duration = shorter(limits.max_stream_duration, generated.max_stream_duration);
                limits.grpc_timeout_header_max =
                    shorter(limits.grpc_timeout_header_max, generated.grpc_timeout_header_max);
            }

            action.rate_limits.extend(generated.rate_limits.iter().cloned());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};

    use super::*;

    #[test]
    fn no_socket_of_the_user_overrides_mutual_tls() {
        let json = r#"{ "transport_socket": { "name": "plain" }, "transport_socket_matcher": {},
            "transport_socket_matches": [{ "name": "all", "transport_socket": { "name": "plain" } }] }"#;
        let custom: Cluster = read(json).unwrap();
        let with_tls: Cluster = read(r#"{ "transport_socket": { "name": "tls" } }"#).unwrap();

        assert_eq!(cluster(custom.clone(), with_tls.clone()), with_tls);
        assert_eq!(cluster(custom.clone(), Cluster::default()), custom, "the application's cluster has no TLS");
    }

    #[test]
    fn a_resource_is_read_with_its_extensions() {
        let json = r#"{ "@type": "type.googleapis.com/envoy.config.cluster.v3.Cluster", "name": "mine",
            "connect_timeout": "3s", "typed_extension_protocol_options": {
                "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
                    "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
                    "explicit_http_config": { "http2_protocol_options": {} } } } }"#;
        let own = message!(Cluster {
            name: "api".to_owned(),
            cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        });
        let cluster = cluster(read(json).unwrap(), own.clone());
        assert_eq!((cluster.name.as_str(), cluster.connect_timeout.unwrap().seconds), ("api", 3));
        assert_eq!(cluster.cluster_discovery_type, own.cluster_discovery_type);
        assert_eq!(cluster.typed_extension_protocol_options.len(), 1);
        for (json, reason) in [
            ("{", "invalid JSON"),
            (r#"{ "nme": 1 }"#, "nme"),
            (r#"{ "@type": "type.googleapis.com/x.Y" }"#, "@type must be"),
        ] {
            let error = read::<Cluster>(json).unwrap_err();
            assert!(error.contains(reason), "{json}: {error}");
        }
    }
}
