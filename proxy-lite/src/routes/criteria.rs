//! The match of a route: the conditions that a request has to fulfil.

use std::cell::LazyCell;

use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;
use weft_proto::envoy::route::query_parameter_matcher::QueryParameterMatchSpecifier;
use weft_proto::envoy::route::route_match::PathSpecifier;
use weft_proto::envoy::route::{CookieMatcher, QueryParameterMatcher, RouteMatch};
use weft_proto::message;

use crate::decode::Fault;
use crate::decode::refuse::refuse;
use crate::matcher::{Fraction, HeaderMatcher, RequestAttributes, TextMatcher, cookie, is_grpc, query_parameter};

/// A random number for a request. All random decisions about the request use the same number, as in Envoy. It is only
/// drawn if there is such a decision.
pub(crate) type Random = LazyCell<u64, fn() -> u64>;

#[derive(Clone, Debug)]
pub(crate) struct Criteria {
    path: PathMatcher,
    /// The conditions on other parts of the request. Most routes have none.
    more: Option<Box<Conditions>>,
}

#[derive(Clone, Debug)]
enum PathMatcher {
    Any,
    Text(TextMatcher),
    /// The path begins with a prefix of this length, after which it ends or has a slash.
    Segments(TextMatcher, usize),
}

#[derive(Clone, Debug)]
struct Conditions {
    headers: Vec<HeaderMatcher>,
    query: Vec<(String, Parameter)>,
    cookies: Vec<Cookie>,
    is_grpc: bool,
    share: Option<Fraction>,
}

/// A condition on the first query parameter with a name. Its value is not decoded.
#[derive(Clone, Debug)]
enum Parameter {
    Present(bool),
    Text(TextMatcher),
}

#[derive(Clone, Debug)]
struct Cookie {
    name: String,
    text: TextMatcher,
    is_inverted: bool,
}

impl Criteria {
    pub(super) fn read(wire: &RouteMatch) -> Result<Self, Fault> {
        refuse!(wire, tls_context, dynamic_metadata, filter_state);
        let conditions = Conditions {
            headers: wire.headers.iter().map(HeaderMatcher::read).collect::<Result<_, _>>()?,
            query: wire.query_parameters.iter().map(parameter).collect::<Result<_, _>>()?,
            cookies: wire.cookies.iter().map(Cookie::read).collect::<Result<_, _>>()?,
            is_grpc: wire.grpc.is_some(),
            share: wire.runtime_fraction.as_ref().map(Fraction::read_default).transpose()?,
        };
        let has_more = !conditions.headers.is_empty()
            || !conditions.query.is_empty()
            || !conditions.cookies.is_empty()
            || conditions.is_grpc
            || conditions.share.is_some();
        Ok(Self { path: PathMatcher::read(wire)?, more: has_more.then(|| Box::new(conditions)) })
    }

    /// Whether every request fulfils the criteria.
    pub(super) const fn is_any(&self) -> bool {
        matches!(self.path, PathMatcher::Any) && self.more.is_none()
    }

    /// Whether a request with this `path`, which has no query, fulfils the criteria.
    pub(super) fn hold(&self, path: &[u8], request: &dyn RequestAttributes, random: &Random) -> bool {
        self.path.matches(path) && self.more.as_ref().is_none_or(|more| more.hold(request, random))
    }
}

impl PathMatcher {
    fn read(wire: &RouteMatch) -> Result<Self, Fault> {
        let ignore_case = wire.case_sensitive.is_some_and(|is_sensitive| !is_sensitive.value);
        let text = |pattern| TextMatcher::read(&message!(StringMatcher { ignore_case, match_pattern: Some(pattern) }));
        Ok(match &wire.path_specifier {
            // Every path begins with a slash.
            Some(PathSpecifier::Prefix(prefix)) if matches!(prefix.as_str(), "" | "/") => Self::Any,
            Some(PathSpecifier::Prefix(prefix)) => Self::Text(text(MatchPattern::Prefix(prefix.clone()))?),
            Some(PathSpecifier::Path(path)) => Self::Text(text(MatchPattern::Exact(path.clone()))?),
            Some(PathSpecifier::SafeRegex(regex)) => Self::Text(text(MatchPattern::SafeRegex(regex.clone()))?),
            Some(PathSpecifier::PathSeparatedPrefix(prefix)) => {
                Self::Segments(text(MatchPattern::Prefix(prefix.clone()))?, prefix.len())
            }
            Some(PathSpecifier::ConnectMatcher(_)) => return Err("connect_matcher is not supported".to_owned()),
            Some(PathSpecifier::PathMatchPolicy(_)) => return Err("path_match_policy is not supported".to_owned()),
            Some(_) => return Err("this path_specifier is not supported".to_owned()),
            None => return Err("the match has no path_specifier".to_owned()),
        })
    }

    fn matches(&self, path: &[u8]) -> bool {
        match self {
            Self::Any => true,
            Self::Text(text) => text.matches(path),
            Self::Segments(prefix, length) => {
                prefix.matches(path) && path.get(*length).is_none_or(|next| *next == b'/')
            }
        }
    }
}

/// The length of the prefix that a match demands; `None`: it demands the whole path.
pub(super) fn prefix_length(wire: &RouteMatch) -> Option<usize> {
    match &wire.path_specifier {
        Some(PathSpecifier::Prefix(prefix) | PathSpecifier::PathSeparatedPrefix(prefix)) => Some(prefix.len()),
        _ => None,
    }
}

impl Conditions {
    fn hold(&self, request: &dyn RequestAttributes, random: &Random) -> bool {
        self.share.is_none_or(|share| share.includes(**random))
            && (!self.is_grpc || request.header("content-type").is_some_and(|kind| is_grpc(&kind)))
            && self.headers.iter().all(|header| header.holds(request))
            && self.query.iter().all(|(name, condition)| {
                let value = query_parameter(request, name);
                match condition {
                    Parameter::Present(wanted) => value.is_some() == *wanted,
                    Parameter::Text(text) => value.is_some_and(|value| text.matches(&value)),
                }
            })
            && self.cookies.iter().all(|wanted| {
                let fits = cookie(request, &wanted.name).is_some_and(|value| wanted.text.matches(&value));
                fits != wanted.is_inverted
            })
    }
}

fn parameter(wire: &QueryParameterMatcher) -> Result<(String, Parameter), Fault> {
    let condition = match &wire.query_parameter_match_specifier {
        None => Parameter::Present(true),
        Some(QueryParameterMatchSpecifier::PresentMatch(is_present)) => Parameter::Present(*is_present),
        Some(QueryParameterMatchSpecifier::StringMatch(text)) => Parameter::Text(TextMatcher::read(text)?),
        Some(_) => return Err("this match of a query parameter is not supported".to_owned()),
    };
    Ok((wire.name.clone(), condition))
}

impl Cookie {
    fn read(wire: &CookieMatcher) -> Result<Self, Fault> {
        let text = wire.string_match.as_ref().ok_or("a cookie matcher has no string_match")?;
        Ok(Self { name: wire.name.clone(), text: TextMatcher::read(text)?, is_inverted: wire.invert_match })
    }
}
