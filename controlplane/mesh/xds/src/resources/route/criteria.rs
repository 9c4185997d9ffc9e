//! The match of a route.

use weft_mesh::routing::{Criteria, HeaderCriterion, MILLION, Matcher, PathCriterion, ValueCriterion};
use weft_mesh::text::Text;
use weft_proto::envoy::core::RuntimeFractionalPercent;
use weft_proto::envoy::kind::Int64Range;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier;
use weft_proto::envoy::route::query_parameter_matcher::QueryParameterMatchSpecifier;
use weft_proto::envoy::route::route_match::{GrpcRouteMatchOptions, PathSpecifier};
use weft_proto::envoy::route::{CookieMatcher, HeaderMatcher, QueryParameterMatcher, RouteMatch};
use weft_proto::message;

use crate::resources::common::{boolean, exact, matching as regex_matcher, millionths, regex, string_matcher};

pub(super) fn matching(criteria: &Criteria) -> RouteMatch {
    let Criteria { path, ignore_case, methods, headers, query: parameters, cookies, is_grpc, share } = criteria;
    let methods = (!methods.is_empty()).then(|| method(methods));
    message!(RouteMatch {
        path_specifier: Some(match path {
            PathCriterion::Prefix(prefix) => PathSpecifier::Prefix(prefix.clone()),
            PathCriterion::Segments(prefix) => PathSpecifier::PathSeparatedPrefix(prefix.clone()),
            PathCriterion::Exact(path) => PathSpecifier::Path(path.clone()),
            PathCriterion::Regex(pattern) => PathSpecifier::SafeRegex(regex(pattern)),
        }),
        case_sensitive: ignore_case.then(|| boolean(false)),
        headers: headers.iter().map(header).chain(methods).collect(),
        query_parameters: parameters.iter().map(query).collect(),
        cookies: cookies.iter().map(cookie).collect(),
        grpc: is_grpc.then_some(GrpcRouteMatchOptions::default()),
        runtime_fraction: (*share < MILLION)
            .then(|| message!(RuntimeFractionalPercent { default_value: Some(millionths(*share)) })),
    })
}

/// The condition that the method is one of these.
pub(super) fn method(methods: &[String]) -> HeaderMatcher {
    let text = match methods {
        [one] => exact(one),
        _ => regex_matcher(&methods.join("|")),
    };
    message!(HeaderMatcher {
        name: ":method".to_owned(),
        header_match_specifier: Some(HeaderMatchSpecifier::StringMatch(text)),
    })
}

fn header(header: &HeaderCriterion) -> HeaderMatcher {
    let specifier = match &header.matcher {
        Matcher::Present => HeaderMatchSpecifier::PresentMatch(true),
        Matcher::Text(text) => HeaderMatchSpecifier::StringMatch(string_matcher(text)),
        Matcher::Range { start, end } => {
            HeaderMatchSpecifier::RangeMatch(message!(Int64Range { start: *start, end: *end }))
        }
    };
    message!(HeaderMatcher {
        name: header.name.clone(),
        invert_match: header.invert,
        header_match_specifier: Some(specifier),
    })
}

fn query(parameter: &ValueCriterion) -> QueryParameterMatcher {
    let specifier = match text(&parameter.matcher) {
        Some(text) => QueryParameterMatchSpecifier::StringMatch(string_matcher(text)),
        None => QueryParameterMatchSpecifier::PresentMatch(true),
    };
    message!(QueryParameterMatcher { name: parameter.name.clone(), query_parameter_match_specifier: Some(specifier) })
}

fn cookie(cookie: &ValueCriterion) -> CookieMatcher {
    let matcher = text(&cookie.matcher).map_or_else(|| regex_matcher(".*"), string_matcher);
    message!(CookieMatcher { name: cookie.name.clone(), string_match: Some(matcher) })
}

/// The text of a condition for a query parameter or cookie; `None`: it only has to exist.
fn text(matcher: &Matcher) -> Option<&Text> {
    match matcher {
        Matcher::Text(text) => Some(text),
        Matcher::Present | Matcher::Range { .. } => None,
    }
}
