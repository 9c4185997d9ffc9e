//! The filter that asks the agent whether the rate limit that all instances of a service share allows a request. Its
//! settings are a resource of their own. While there is no such limit, an RBAC filter in its place allows all requests.

use weft_mesh::plan::SharedLimit;
use weft_proto::envoy::core::{ApiVersion, TypedExtensionConfig};
use weft_proto::envoy::filter::http::ratelimit::RateLimit;
use weft_proto::envoy::filter::http::rbac::Rbac;
use weft_proto::envoy::rate_limit_service::RateLimitServiceConfig;
use weft_proto::envoy::route;
use weft_proto::envoy::route::rate_limit::Action;
use weft_proto::envoy::route::rate_limit::action::{ActionSpecifier, GenericKey};
use weft_proto::message;
use weft_proto::{Name, any};

use super::{FilterSettings, Listener};
use crate::resources::common::{AGENT, grpc_service, millis};
use crate::set::Resource;

pub(in crate::resources) const NAME: &str = "envoy.filters.http.ratelimit";

/// How long the agent may take. After this time, the request is allowed.
const TIMEOUT_MS: u64 = 100;

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Inbound(spec) if spec.has_rate_limits)
        .then(|| FilterSettings::Separate { type_urls: vec![RateLimit::type_url(), Rbac::type_url()] })
}

/// The settings of the filter with this name.
pub(in crate::resources) fn settings(name: &str, limit: &SharedLimit) -> Resource {
    let config = limit.0.as_ref().map_or_else(
        || any(&Rbac::default()),
        |domain| {
            let service = message!(RateLimitServiceConfig {
                grpc_service: Some(grpc_service(AGENT.to_owned())),
                transport_api_version: ApiVersion::V3.into(),
            });
            any(&message!(RateLimit {
                domain: domain.clone(),
                timeout: Some(millis(TIMEOUT_MS)),
                rate_limit_service: Some(service),
            }))
        },
    );
    Resource::of(&message!(TypedExtensionConfig { name: name.to_owned(), typed_config: Some(config) }))
}

/// What a route tells the filter about its requests. Without it, Envoy would not ask.
pub(in crate::resources) fn of_route() -> route::RateLimit {
    let all = message!(GenericKey { descriptor_value: "all".to_owned() });
    let action = message!(Action { action_specifier: Some(ActionSpecifier::GenericKey(all)) });
    message!(route::RateLimit { actions: vec![action] })
}
