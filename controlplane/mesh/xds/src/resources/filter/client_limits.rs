//! The filter that limits the requests of each client of a gateway. One resource has all limits, so that their buckets
//! outlast a change of the routes. A route names its limit.

use std::collections::BTreeSet;

use weft_mesh::plan::{ClientLimit, EdgeHttp, ListenerForm, VirtualHost};
use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::extension::rate_limit::LocalRateLimitDescriptor;
use weft_proto::envoy::extension::rate_limit::rate_limit_descriptor::Entry;
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::filter::network::http_connection_manager::HttpFilter;
use weft_proto::envoy::filter::network::http_connection_manager::http_filter::ConfigType;
use weft_proto::envoy::kind::TokenBucket;
use weft_proto::envoy::route::rate_limit::Action;
use weft_proto::envoy::route::rate_limit::action::{ActionSpecifier, GenericKey, MaskedRemoteAddress};
use weft_proto::envoy::route::{FilterConfig, RateLimit, Route, route};
use weft_proto::google::protobuf::{Duration, StringValue};
use weft_proto::message;
use weft_proto::{Any, CLIENT_LIMITS, Name as _, any};

use super::{local_ratelimit, ratelimit};
use crate::resources::common::{ads, uint};
use crate::set::Resource;

/// The actions of a route with another stage belong to the limit that all instances of the gateway share.
const STAGE: u32 = 1;

pub(super) fn filter(spec: &EdgeHttp) -> Option<HttpFilter> {
    let type_urls = vec![LocalRateLimit::type_url()];
    let source = message!(ExtensionConfigSource { config_source: Some(ads()), type_urls });
    spec.policy_filters.has_client_limits.then(|| {
        message!(HttpFilter {
            name: CLIENT_LIMITS.to_owned(),
            config_type: Some(ConfigType::ConfigDiscovery(source)),
            disabled: spec.form != ListenerForm::BuiltInProxy,
        })
    })
}

#[expect(deprecated, reason = "all supported Envoys and older built-in proxies read rate limits from these fields")]
pub(in crate::resources) fn resource(limits: &BTreeSet<ClientLimit>) -> Resource {
    let descriptor = |limit: &ClientLimit| {
        message!(LocalRateLimitDescriptor {
            entries: vec![
                message!(Entry { key: "generic_key".to_owned(), value: limit.key.clone() }),
                // An empty value stands for one bucket for each value.
                message!(Entry { key: "masked_remote_address".to_owned(), value: String::new() }),
            ],
            token_bucket: Some(message!(TokenBucket {
                max_tokens: limit.burst,
                tokens_per_fill: Some(uint(limit.requests)),
                fill_interval: Some(message!(Duration { seconds: limit.period_seconds.into(), nanos: 0 })),
            })),
        })
    };

    let filter = message!(LocalRateLimit {
        stage: STAGE,
        ..local_ratelimit::with_buckets(limits.iter().map(descriptor).collect())
    });
    Resource::of(&message!(TypedExtensionConfig { name: CLIENT_LIMITS.to_owned(), typed_config: Some(any(&filter)) }))
}

/// Only the requests that a route forwards count.
#[expect(deprecated, reason = "all supported Envoys and older built-in proxies read rate limits from these fields")]
pub(in crate::resources) fn enable(route: &mut Route, limit: &ClientLimit, host: &VirtualHost) {
    let Some(route::Action::Route(forward)) = &mut route.action else { return };
    if host.is_for_built_in_proxy {
        route
            .typed_per_filter_config
            .insert(CLIENT_LIMITS.to_owned(), any(&message!(StringValue { value: limit.key.clone() })));
        return;
    }

    // A client usually has a whole IPv6 network, and could otherwise change its address for each request.
    let address =
        message!(MaskedRemoteAddress { v4_prefix_mask_len: Some(uint(32)), v6_prefix_mask_len: Some(uint(64)) });
    let key = message!(GenericKey { descriptor_value: limit.key.clone() });
    let actions = [ActionSpecifier::GenericKey(key), ActionSpecifier::MaskedRemoteAddress(address)];
    forward.rate_limits.push(message!(RateLimit {
        stage: Some(uint(STAGE)),
        actions: actions.map(|action| message!(Action { action_specifier: Some(action) })).into(),
    }));
    // The actions of a route replace those of its virtual host.
    forward.rate_limits.extend(host.has_shared_limit.then(ratelimit::of_route));

    let enabled = message!(FilterConfig { config: Some(Any::default()) });
    route.typed_per_filter_config.insert(CLIENT_LIMITS.to_owned(), any(&enabled));
}
