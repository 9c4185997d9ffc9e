//! The single conditions of a route, so that `weft explain` can name the one that a request does not meet.

use std::fmt;

use super::{HeaderCriterion, Matcher, PathCriterion, ValueCriterion};
use crate::request::Request;
use crate::text::{Form, Text, described};

/// A condition of a route for a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// The method has to be one of these.
    Methods(&'a [String]),
    Path {
        path: &'a PathCriterion,
        ignore_case: bool,
    },
    Header(&'a HeaderCriterion),
    QueryParameter(&'a ValueCriterion),
    Cookie(&'a ValueCriterion),
    Grpc,
}

impl Condition<'_> {
    pub(super) fn is_met(self, request: &Request) -> bool {
        match self {
            Self::Methods(methods) => methods.contains(&request.method),
            Self::Path { path, ignore_case } => path.matches(request.bare_path(), ignore_case),
            Self::Header(header) => header.matches(request),
            Self::QueryParameter(parameter) => parameter.matches(request.query_parameter(&parameter.name)),
            Self::Cookie(cookie) => cookie.matches(request.cookie(&cookie.name).as_deref()),
            Self::Grpc => request.is_grpc(),
        }
    }
}

/// Describes the condition for people: `path /admin*`, `header x-version: v2`.
impl fmt::Display for Condition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = |what: &str, criterion: &ValueCriterion| {
            described(&format!("{what} {}", criterion.name), pattern(&criterion.matcher), false)
        };
        let text = match *self {
            Self::Methods(methods) => format!("method {}", methods.join(" or ")),
            Self::Path { path, ignore_case } => path_text(path, ignore_case),
            Self::Header(header) => {
                let name = if header.name == ":authority" { "host" } else { &header.name };
                described(&format!("header {name}"), pattern(&header.matcher), header.invert)
            }
            Self::QueryParameter(parameter) => value("query parameter", parameter),
            Self::Cookie(cookie) => value("cookie", cookie),
            Self::Grpc => "a gRPC call".to_owned(),
        };
        f.write_str(&text)
    }
}

fn path_text(path: &PathCriterion, ignore_case: bool) -> String {
    let (form, value, below) = match path {
        PathCriterion::Prefix(value) => (Form::Prefix, value, ""),
        PathCriterion::Segments(value) => (Form::Exact, value, " and below"),
        PathCriterion::Exact(value) => (Form::Exact, value, ""),
        PathCriterion::Regex(value) => (Form::Regex, value, ""),
    };
    format!("path {}{below}", Text { ignore_case, ..Text::of(form, value) })
}

/// The value that a matcher expects; `None` if any value will do.
fn pattern(matcher: &Matcher) -> Option<String> {
    match matcher {
        Matcher::Present => None,
        Matcher::Text(text) => Some(text.to_string()),
        Matcher::Range { start, end } => Some(format!("from {start} to below {end}")),
    }
}
