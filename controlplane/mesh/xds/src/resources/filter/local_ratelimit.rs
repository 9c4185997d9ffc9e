//! The filter that limits the number of requests to a service. Its settings are a resource of their own: with a change
//! of the listener or of the routes, Envoy would fill all buckets again.

use weft_mesh::plan::{CallerKey, Limited, RateLimits};
use weft_mesh::text::Text;
use weft_model::Datacenter;
use weft_names::{Domains, patterns, spiffe};
use weft_proto::envoy::core::{
    HeaderValue, HeaderValueOption, RuntimeFractionalPercent, TypedExtensionConfig, header_value_option,
};
use weft_proto::envoy::extension::rate_limit::LocalRateLimitDescriptor;
use weft_proto::envoy::extension::rate_limit::rate_limit_descriptor::Entry;
use weft_proto::envoy::extension::rate_limit_expression::{Descriptor, descriptor};
use weft_proto::envoy::filter::http::local_ratelimit::LocalRateLimit;
use weft_proto::envoy::kind::TokenBucket;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::rate_limit::Action;
use weft_proto::envoy::route::rate_limit::action::{ActionSpecifier, GenericKey, HeaderValueMatch, RequestHeaders};
use weft_proto::envoy::route::{HeaderMatcher, RateLimit as Descriptors};
use weft_proto::google::protobuf::Duration;
use weft_proto::message;
use weft_proto::{Name, any};

use super::{FilterSettings, Listener};
use crate::resources::common::{boolean, millionths, string_matcher, uint};
use crate::set::Resource;

pub(in crate::resources) const NAME: &str = "envoy.filters.http.local_ratelimit";

/// The largest number of buckets that Envoy keeps for the callers or the values of one header. If there are more, it
/// drops the one that was not used for the longest time.
const BUCKETS_MAX: u32 = 10_000;

/// The key of the buckets of callers.
const CALLER: &str = "caller";

const MILLION: u32 = 1_000_000;

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    matches!(listener, Listener::Inbound(spec) if spec.has_rate_limits)
        .then(|| FilterSettings::Separate { type_urls: vec![LocalRateLimit::type_url()] })
}

/// The settings of the filter with this name: a token bucket for each limit, and the actions that choose the buckets of
/// a request. Without limits, the filter is disabled.
pub(in crate::resources) fn settings(
    name: &str,
    limits: &RateLimits,
    datacenter: &Datacenter,
    domains: Domains<'_>,
) -> Resource {
    let mut descriptors = Vec::new();
    let mut rate_limits = Vec::new();
    for (position, limit) in limits.0.iter().enumerate() {
        let (entry, action) = descriptor(position, &limit.limited, datacenter, domains.current);
        let of_alias = domains.alias.map(|alias| descriptor(position, &limit.limited, datacenter, alias).0);
        let of_alias = of_alias.filter(|other| *other != entry);
        descriptors.extend(std::iter::once(entry).chain(of_alias).map(|entry| {
            message!(LocalRateLimitDescriptor {
                entries: vec![entry],
                token_bucket: Some(bucket(limit.per_second, limit.burst)),
            })
        }));

        // The limits of several callers have the same action.
        let selector = message!(Descriptors { actions: vec![message!(Action { action_specifier: Some(action) })] });
        if !rate_limits.contains(&selector) {
            rate_limits.push(selector);
        }
    }

    let filter = message!(LocalRateLimit { rate_limits, ..with_buckets(descriptors) });
    Resource::of(&message!(TypedExtensionConfig { name: name.to_owned(), typed_config: Some(any(&filter)) }))
}

/// The filter with these buckets, and without the actions that choose them.
pub(super) fn with_buckets(descriptors: Vec<LocalRateLimitDescriptor>) -> LocalRateLimit {
    let share = if descriptors.is_empty() { 0 } else { MILLION };
    let share = message!(RuntimeFractionalPercent { default_value: Some(millionths(share)) });
    let header = message!(HeaderValue { key: "retry-after".to_owned(), value: "1".to_owned() });
    message!(LocalRateLimit {
        stat_prefix: "rate_limit".to_owned(),
        // Envoy requires this bucket. Only requests to which no limit applies take tokens from it.
        token_bucket: Some(bucket(u32::MAX, u32::MAX)),
        always_consume_default_token_bucket: Some(boolean(false)),
        filter_enabled: Some(share.clone()),
        filter_enforced: Some(share),
        response_headers_to_add: vec![message!(HeaderValueOption {
            header: Some(header),
            append_action: header_value_option::HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
        })],
        descriptors,
        max_dynamic_descriptors: Some(uint(BUCKETS_MAX)),
    })
}

fn bucket(per_second: u32, burst: u32) -> TokenBucket {
    message!(TokenBucket {
        max_tokens: burst,
        tokens_per_fill: Some(uint(per_second)),
        fill_interval: Some(message!(Duration { seconds: 1, nanos: 0 })),
    })
}

/// The key and the value of the bucket at `position`, and the action that computes them from a request. An empty value
/// stands for one bucket for each value.
fn descriptor(
    position: usize,
    limited: &Limited,
    datacenter: &Datacenter,
    trust_domain: &str,
) -> (Entry, ActionSpecifier) {
    match limited {
        Limited::Path { path, others } => {
            let entry = message!(Entry { key: "path".to_owned(), value: position.to_string() });
            let action = path_action(&entry, path.as_ref(), others);
            (entry, action)
        }

        Limited::Caller(service, key) => {
            let datacenter = if *key == CallerKey::SpiffeId { datacenter.as_str() } else { "" };
            let value = spiffe::service_id(service.as_str(), datacenter, trust_domain);
            (message!(Entry { key: CALLER.to_owned(), value }), caller(*key))
        }
        Limited::EachCaller(key) => (message!(Entry { key: CALLER.to_owned(), value: String::new() }), caller(*key)),

        Limited::EachValue { header } => {
            let key = format!("header {header}");
            let action = message!(RequestHeaders { header_name: header.clone(), descriptor_key: key.clone() });
            (message!(Entry { key, value: String::new() }), ActionSpecifier::RequestHeaders(action))
        }
    }
}

/// The action that gives `entry` to the requests whose path matches `path`, but none of `others`.
fn path_action(entry: &Entry, path: Option<&Text>, others: &[Text]) -> ActionSpecifier {
    let mut headers = Vec::from_iter(path.map(|path| matcher(path, false)));
    headers.extend(others.iter().map(|other| matcher(other, true)));

    let descriptor_key = entry.key.clone();
    let descriptor_value = entry.value.clone();
    if headers.is_empty() {
        return ActionSpecifier::GenericKey(message!(GenericKey { descriptor_key, descriptor_value }));
    }
    ActionSpecifier::HeaderValueMatch(message!(HeaderValueMatch { descriptor_key, descriptor_value, headers }))
}

/// The SPIFFE ID of the caller. No other action of Envoy gives it.
fn caller(key: CallerKey) -> ActionSpecifier {
    let text = match key {
        CallerKey::SpiffeId => "connection.uri_san_peer_certificate".to_owned(),
        CallerKey::WithoutDatacenter => {
            format!(r"re.extract(connection.uri_san_peer_certificate, r'{}', r'\1\2')", patterns::AROUND_DATACENTER)
        }
    };
    let expression = message!(Descriptor {
        descriptor_key: CALLER.to_owned(),
        expr_specifier: Some(descriptor::ExprSpecifier::Text(text)),
    });
    ActionSpecifier::Extension(message!(TypedExtensionConfig {
        name: "envoy.rate_limit_descriptors.expr".to_owned(),
        typed_config: Some(any(&expression)),
    }))
}

fn matcher(path: &Text, invert: bool) -> HeaderMatcher {
    message!(HeaderMatcher {
        name: ":path".to_owned(),
        invert_match: invert,
        header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(string_matcher(path))),
    })
}
