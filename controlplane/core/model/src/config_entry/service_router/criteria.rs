//! The requests that a route of a `service-router` applies to.

use serde::{Deserialize, Serialize};

use crate::config_entry::shared::{
    is_default, validate_methods, validate_no_controls, validate_percent, validate_proxy_regex,
};
use crate::faults::Faults;

/// The longest name of a query parameter that Envoy accepts in a route.
const NAME_MAX: usize = 1024;

/// The requests that a route of a `service-router` applies to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteMatch {
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    pub http: Option<RouteHttpMatch>,
}

/// The conditions of a `service-router`'s route for a request, all of which must hold. The fields from `path_segments`
/// on are not part of Consul.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteHttpMatch {
    /// Matches this path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_exact: String,
    /// Matches the paths that begin with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// Matches the whole path against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_regex: String,
    /// Compares the path without regard to case.
    #[serde(skip_serializing_if = "is_default")]
    pub case_insensitive: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub header: Vec<RouteHeader>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub query_param: Vec<RouteQueryParam>,
    /// Matches these HTTP methods; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// A prefix of whole path segments: `/api` matches `/api/x`, but not `/apix`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_segments: String,
    /// The host of the request without its port; `*.example.com` matches all names below `example.com`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cookie: Vec<RouteCookie>,
    #[serde(rename = "GRPC", skip_serializing_if = "Option::is_none")]
    pub grpc: Option<RouteGrpc>,
    /// The share of the matching requests, chosen at random; by default all. The others go on to the next route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<f64>,
    /// The calling services; empty: all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<String>,
}

/// The condition of a `service-router`'s route for a header.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteHeader {
    /// The name of the header.
    pub name: String,
    /// Matches any value.
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    /// Matches this value.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exact: String,
    /// Matches the values that begin with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// Matches the values that end with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub suffix: String,
    /// Matches the whole value against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub regex: String,
    /// Negates the match.
    #[serde(skip_serializing_if = "is_default")]
    pub invert: bool,
    /// The value is a number in this range. Not part of Consul.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<RouteRange>,
}

/// A range of numbers that contains its start but not its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRange {
    /// The smallest number that matches.
    pub start: i64,
    /// The first number that no longer matches.
    pub end: i64,
}

/// The condition of a `service-router`'s route for a query parameter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteQueryParam {
    /// The name of the query parameter.
    pub name: String,
    /// Matches any value.
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    /// Matches this value.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exact: String,
    /// Matches the whole value against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub regex: String,
}

/// The condition of a `service-router`'s route for a cookie.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteCookie {
    /// The name of the cookie.
    pub name: String,
    /// Matches any value.
    #[serde(skip_serializing_if = "is_default")]
    pub present: bool,
    /// Matches this value.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub exact: String,
    /// Matches the whole value against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub regex: String,
}

/// The gRPC method of a `service-router`'s route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteGrpc {
    /// The service with its package: `shop.Cart`.
    pub service: String,
    /// Empty: all methods of the service.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
}

impl RouteHttpMatch {
    /// Whether the path is matched by a text, so that its prefix can be replaced.
    pub(super) fn has_prefix(&self) -> bool {
        !self.path_exact.is_empty() || !self.path_prefix.is_empty() || !self.path_segments.is_empty()
    }

    pub(super) fn has_additions(&self) -> bool {
        !self.path_segments.is_empty()
            || !self.hosts.is_empty()
            || !self.cookie.is_empty()
            || self.grpc.is_some()
            || self.percent.is_some()
            || !self.callers.is_empty()
            || self.header.iter().any(|header| header.range.is_some())
    }

    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        self.validate_path(place, faults);

        for (position, header) in self.header.iter().enumerate() {
            header.validate(&format!("{place} Header[{position}]"), faults);
        }
        for (position, param) in self.query_param.iter().enumerate() {
            let texts = [&param.exact, &param.regex];
            validate_value(&format!("{place} QueryParam[{position}]"), &param.name, param.present, texts, faults);
        }
        for (position, cookie) in self.cookie.iter().enumerate() {
            let texts = [&cookie.exact, &cookie.regex];
            validate_value(&format!("{place} Cookie[{position}]"), &cookie.name, cookie.present, texts, faults);
        }
        validate_methods(place, &self.methods, faults);

        for (position, host) in self.hosts.iter().enumerate() {
            let name = host.strip_prefix("*.").unwrap_or(host);
            if name.is_empty() || name.contains(['*', '/', ':', ' ']) {
                faults.add(
                    format!("{place}.Hosts[{position}]"),
                    format!("{host:?} is not a host name: write \"api.example.com\" or \"*.example.com\""),
                );
            }
        }

        if self.grpc.as_ref().is_some_and(|grpc| grpc.service.is_empty() || grpc.service.contains('/')) {
            faults.add(format!("{place}.GRPC.Service"), "must be the name of a gRPC service, such as \"shop.Cart\"");
        }
        validate_percent(&format!("{place}.Percent"), self.percent, faults);
    }

    /// Checks that the route matches the path in at most one way, and that this way is valid.
    fn validate_path(&self, place: &str, faults: &mut Faults) {
        let paths = [&self.path_exact, &self.path_prefix, &self.path_regex];
        if paths.iter().filter(|path| !path.is_empty()).count() > 1 {
            faults.add(place, "should only contain at most one of PathExact, PathPrefix, or PathRegex");
        }
        let has_path = paths.iter().any(|path| !path.is_empty());
        let matchers = [has_path, !self.path_segments.is_empty(), self.grpc.is_some()];
        if matchers.into_iter().filter(|is_set| *is_set).count() > 1 {
            faults.add(place, "should only contain one of PathSegments, GRPC, or another path");
        }

        let literal_paths =
            [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix), ("PathSegments", &self.path_segments)];
        for (field, path) in literal_paths {
            if !path.is_empty() && !path.starts_with('/') {
                faults.add(place, format!("{field} doesn't start with '/': {path:?}"));
            }
        }
        if self.path_segments.contains(['?', '#']) {
            faults.add(format!("{place}.PathSegments"), "cannot contain '?' or '#': a path has no query");
        }
        if self.path_segments.ends_with('/') {
            faults.add(format!("{place}.PathSegments"), "cannot end with '/': write PathPrefix \"/\" for all paths");
        }
        validate_proxy_regex(&format!("{place} PathRegex"), &self.path_regex, faults);
    }
}

impl RouteHeader {
    pub(in crate::config_entry) fn validate(&self, place: &str, faults: &mut Faults) {
        if self.name.is_empty() {
            faults.add(place, "missing required Name field");
        }
        validate_no_controls(&format!("{place}.Name"), &self.name, faults);
        let texts = [&self.exact, &self.prefix, &self.suffix, &self.regex];
        let set = texts.iter().filter(|text| !text.is_empty()).count();
        match set + usize::from(self.present) + usize::from(self.range.is_some()) {
            0 => faults.add(place, "should contain one of Present, Exact, Prefix, Suffix, or Regex"),
            1 => {}
            _ => faults.add(place, "should only contain one of Present, Exact, Prefix, Suffix, or Regex"),
        }
        validate_proxy_regex(&format!("{place} Regex"), &self.regex, faults);
        if let Some(range) = self.range.filter(|range| range.start >= range.end) {
            faults.add(format!("{place}.Range"), format!("Start {} must be below End {}", range.start, range.end));
        }
    }
}

/// Checks the condition for the value of a query parameter or cookie. `texts` are its exact text and its regular
/// expression.
fn validate_value(place: &str, name: &str, present: bool, texts: [&String; 2], faults: &mut Faults) {
    if name.is_empty() {
        faults.add(place, "missing required Name field");
    }
    if name.len() > NAME_MAX {
        faults.add(format!("{place}.Name"), format!("is too long (limit: {NAME_MAX} bytes, has {})", name.len()));
    }
    validate_no_controls(&format!("{place}.Name"), name, faults);
    match texts.iter().filter(|text| !text.is_empty()).count() + usize::from(present) {
        0 => faults.add(place, "should contain one of Present, Exact, or Regex"),
        1 => {}
        _ => faults.add(place, "should only contain one of Present, Exact, or Regex"),
    }
    validate_proxy_regex(&format!("{place} Regex"), texts[1], faults);
}
