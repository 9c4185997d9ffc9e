//! The HTTP filter that completes the handshake of a WebSocket. Envoy translates between an upgrade of HTTP/1.1 and an
//! extended CONNECT of HTTP/2, but adds neither the key nor its digest, which only HTTP/1.1 has.
//!
//! The script is a part of the listener, so a change of it needs a new [`ListenerForm`](weft_mesh::plan::ListenerForm).

use weft_proto::any;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{DataSource, TypedExtensionConfig};
use weft_proto::envoy::extension::match_action::SkipFilter;
use weft_proto::envoy::extension::matching::ExtensionWithMatcher;
use weft_proto::envoy::filter::http::lua::Lua;
use weft_proto::envoy::matcher::HttpRequestHeaderMatchInput;
use weft_proto::message;
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::predicate::{
    MatchType, SinglePredicate, single_predicate,
};
use weft_proto::xds::r#type::matcher::v3::matcher::matcher_list::{FieldMatcher, Predicate};
use weft_proto::xds::r#type::matcher::v3::matcher::{MatcherList, MatcherType, OnMatch, on_match};
use weft_proto::xds::r#type::matcher::v3::string_matcher::MatchPattern;
use weft_proto::xds::r#type::matcher::v3::{Matcher, StringMatcher};

use super::{FilterSettings, Listener};
use crate::resources::matcher::extension;

pub(super) const NAME: &str = "weft.websocket";

/// The listeners of upstreams do without the filter: each would have an interpreter, and the called sidecar has one.
pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    let form = match listener {
        Listener::Inbound(spec) => spec.form,
        Listener::Edge(spec) => spec.form,
        Listener::Outbound(_) | Listener::Exposed(_) => return None,
    };
    form.has_websocket_filter().then(|| {
        let script = Specifier::InlineString(include_str!("websocket.lua").to_owned());
        let code = message!(DataSource { specifier: Some(script) });
        let lua = any(&message!(Lua { default_source_code: Some(code), stat_prefix: "websocket".to_owned() }));
        FilterSettings::Fixed(any(&message!(ExtensionWithMatcher {
            xds_matcher: Some(skip(message!(Predicate {
                match_type: Some(MatchType::NotMatcher(Box::new(is_upgrade()))),
            }))),
            extension_config: Some(message!(TypedExtensionConfig { name: NAME.to_owned(), typed_config: Some(lua) })),
        })))
    })
}

/// Matches the requests that open a WebSocket.
pub(super) fn is_upgrade() -> Predicate {
    let value =
        message!(StringMatcher { match_pattern: Some(MatchPattern::Exact("websocket".to_owned())), ignore_case: true });
    let header = message!(SinglePredicate {
        input: Some(extension("upgrade", &message!(HttpRequestHeaderMatchInput { header_name: "upgrade".to_owned() }))),
        matcher: Some(single_predicate::Matcher::ValueMatch(value)),
    });
    message!(Predicate { match_type: Some(MatchType::SinglePredicate(header)) })
}

/// Makes the matching requests skip a filter.
pub(super) fn skip(requests: Predicate) -> Matcher {
    let skip = Some(on_match::OnMatch::Action(extension("skip", &SkipFilter::default())));
    let matchers = vec![message!(FieldMatcher {
        predicate: Some(requests),
        on_match: Some(message!(OnMatch { on_match: skip })),
    })];
    message!(Matcher {
        matcher_type: Some(MatcherType::MatcherList(message!(MatcherList { matchers }))),
        on_no_match: None,
    })
}
