//! Envoy's side of the marks with which a called sidecar reports undelivered and shed requests: it sets them in its own
//! replies, and its callers retry the first kind and eject nobody for the second.

use weft_proto::envoy::core::header_value_option::HeaderAppendAction;
use weft_proto::envoy::core::{HeaderValue, HeaderValueOption};
use weft_proto::envoy::extension::upstream_http::http_protocol_options::OutlierDetection;
use weft_proto::envoy::filter::network::http_connection_manager::ResponseMapper;
use weft_proto::envoy::http_matcher::match_predicate::{MatchSet, Rule};
use weft_proto::envoy::http_matcher::{HttpHeadersMatch, MatchPredicate};
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::HeaderMatcher;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier::{PresentMatch, StringMatch};
use weft_proto::message;
use weft_resilience::wire::{MARK_HEADERS, SHED_DETAILS, SHED_HEADER, UNDELIVERED_HEADER};

use super::agent_log::expression;
use super::common::{header, pattern, regex};

/// Envoy's details of a request for which it had no connection, or whose stream the application has refused.
const UNDELIVERED: &str = "^upstream_reset_before_response_started[{]\
    ((local|remote)_connection_failure|connection_timeout|remote_refused_stream_reset)";

/// The gRPC statuses that Envoy counts as server errors.
const GRPC_SERVER_ERRORS: &str = "2|4|1[2-5]";

/// Sets the marks in the local replies of a public listener.
pub(super) fn in_replies(mark: &str) -> [ResponseMapper; 2] {
    let mapper = |name: &str, condition: String| {
        message!(ResponseMapper {
            filter: Some(expression(&condition)),
            headers_to_add: vec![message!(HeaderValueOption {
                header: Some(message!(HeaderValue { key: name.to_owned(), value: mark.to_owned() })),
                append_action: HeaderAppendAction::OverwriteIfExistsOrAdd.into(),
            })],
        })
    };
    [
        mapper(UNDELIVERED_HEADER, format!("response.code_details.matches('{UNDELIVERED}')")),
        mapper(SHED_HEADER, format!("response.code_details == '{SHED_DETAILS}'")),
    ]
}

/// The headers that a route table removes from the responses of its endpoints.
pub(super) fn removed() -> Vec<String> {
    MARK_HEADERS.map(str::to_owned).into()
}

/// Matches the response to a request that a sidecar with this mark has not delivered.
pub(super) fn undelivered(mark: String) -> HeaderMatcher {
    header(UNDELIVERED_HEADER, StringMatch(pattern(MatchPattern::Exact(mark))))
}

/// The responses that outlier detection counts as errors: the usual ones, unless the request was shed.
pub(super) fn errors_without_shed() -> OutlierDetection {
    let unless_shed = |name: &str, value: MatchPattern| {
        let headers = vec![header(name, StringMatch(pattern(value))), header(SHED_HEADER, PresentMatch(false))];
        message!(MatchPredicate { rule: Some(Rule::HttpResponseHeadersMatch(message!(HttpHeadersMatch { headers }))) })
    };
    let rules = vec![
        unless_shed(":status", MatchPattern::Prefix("5".to_owned())),
        unless_shed("grpc-status", MatchPattern::SafeRegex(regex(GRPC_SERVER_ERRORS))),
    ];
    message!(OutlierDetection {
        error_matcher: Some(message!(MatchPredicate { rule: Some(Rule::OrMatch(message!(MatchSet { rules }))) })),
    })
}
