//! Limits the size of request bodies at a gateway, without buffering them. Envoy's filter has no settings for routes, so
//! a listener has one filter for each limit, and a route turns on its own.

use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::extension::matching::ExtensionWithMatcher;
use weft_proto::envoy::filter::http::body_size_limit::BodySizeLimit;
use weft_proto::envoy::filter::network::http_connection_manager::HttpFilter;
use weft_proto::envoy::filter::network::http_connection_manager::http_filter::ConfigType;
use weft_proto::envoy::route::{FilterConfig, Route};
use weft_proto::google::protobuf::UInt64Value;
use weft_proto::message;
use weft_proto::{Any, BODY_LIMIT, Name as _, any};

use super::{Listener, websocket};
use crate::resources::common::ads;
use crate::set::Resource;

/// The settings are separate resources, so an Envoy without this filter accepts the listener and fails only the limited
/// routes.
pub(super) fn filters(listener: &Listener<'_>) -> Vec<HttpFilter> {
    let Listener::Edge(spec) = listener else { return Vec::new() };
    let filter = |bytes: &u64| {
        let type_urls = vec![ExtensionWithMatcher::type_url()];
        let source = message!(ExtensionConfigSource { config_source: Some(ads()), type_urls });
        let config_type = Some(ConfigType::ConfigDiscovery(source));
        message!(HttpFilter { name: name(*bytes), config_type, disabled: true })
    };
    spec.body_limits.iter().map(filter).collect()
}

pub(in crate::resources) fn resource(bytes: u64) -> Resource {
    let config = message!(ExtensionWithMatcher {
        // Envoy would count the messages of a WebSocket as a body.
        xds_matcher: Some(websocket::skip(websocket::is_upgrade())),
        extension_config: Some(message!(TypedExtensionConfig { name: name(bytes), typed_config: Some(limit(bytes)) })),
    });
    Resource::of(&message!(TypedExtensionConfig { name: name(bytes), typed_config: Some(any(&config)) }))
}

pub(in crate::resources) fn enable(route: &mut Route, bytes: u64, is_for_built_in_proxy: bool) {
    if is_for_built_in_proxy {
        route.typed_per_filter_config.insert(BODY_LIMIT.to_owned(), limit(bytes));
    } else {
        let enabled = message!(FilterConfig { config: Some(Any::default()) });
        route.typed_per_filter_config.insert(name(bytes), any(&enabled));
    }
}

fn name(bytes: u64) -> String {
    format!("{BODY_LIMIT}.{bytes}")
}

fn limit(bytes: u64) -> Any {
    any(&message!(BodySizeLimit { max_request_bytes: Some(message!(UInt64Value { value: bytes })) }))
}
