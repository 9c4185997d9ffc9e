//! Routes of a `service-router` that the caller's proxy answers itself: redirects and fixed responses. Consul has none.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RouteRegexRewrite;
use crate::config_entry::header_fault;
use crate::config_entry::shared::is_default;
use crate::faults::Faults;

/// The longest body of a response that proxies accept in a route.
const BODY_MAX: usize = 4096;

/// Redirects requests. Empty fields keep the part of the URL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRedirect {
    /// `http` or `https`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scheme: String,
    /// The new host; by default that of the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The new port.
    #[serde(skip_serializing_if = "is_default")]
    pub port: u16,
    /// The new path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Replaces the matched prefix of the path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// Changes the path by a regular expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regex_rewrite: Option<RouteRegexRewrite>,
    /// Removes the query.
    #[serde(skip_serializing_if = "is_default")]
    pub strip_query: bool,
    /// 301, 302, 303, 307 or 308; 0 means 301.
    #[serde(skip_serializing_if = "is_default")]
    pub status: u32,
    /// Further headers of the response.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// Answers requests with a fixed response.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRespond {
    /// The HTTP status of the response.
    pub status: u32,
    /// The body of the response.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// The headers of the response.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

impl RouteRedirect {
    /// Checks a redirect. `has_prefix` says whether its route matches a part of the path that can be replaced.
    pub(super) fn validate(&self, place: &str, has_prefix: bool, faults: &mut Faults) {
        if !matches!(self.scheme.as_str(), "" | "http" | "https") {
            faults.add(format!("{place}.Scheme"), format!("must be \"http\" or \"https\", not {:?}", self.scheme));
        }
        if !matches!(self.status, 0 | 301 | 302 | 303 | 307 | 308) {
            faults.add(format!("{place}.Status"), format!("must be 301, 302, 303, 307 or 308, not {}", self.status));
        }

        if !self.path.is_empty() && !self.path_prefix.is_empty() {
            faults.add(place, "should only contain one of Path or PathPrefix");
        }
        if let Some(rewrite) = &self.regex_rewrite {
            rewrite.validate(&format!("{place}.RegexRewrite"), faults);
            if !self.path.is_empty() || !self.path_prefix.is_empty() {
                faults.add(place, "should only contain one of Path, PathPrefix or RegexRewrite");
            }
        }
        if !self.path_prefix.is_empty() && !has_prefix {
            faults.add(
                format!("{place}.PathPrefix"),
                "needs a match with PathExact, PathPrefix or PathSegments, whose text it replaces",
            );
        }
        for (field, path) in [("Path", &self.path), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                faults.add(format!("{place}.{field}"), format!("must start with '/', not {path:?}"));
            }
        }

        if *self == Self::default() {
            faults.add(place, "should change the Scheme, Host, Port, Path, PathPrefix or query, or have a Status");
        }

        validate_headers(place, &self.headers, faults);
        if self.headers.keys().any(|name| name.eq_ignore_ascii_case("location")) {
            faults.add(format!("{place}.Headers"), "cannot contain Location: use Scheme, Host, Port and Path");
        }

        // These fields become part of the `Location` header.
        for (field, text) in [("Host", &self.host), ("Path", &self.path), ("PathPrefix", &self.path_prefix)] {
            if text.contains(['\r', '\n', ' ', '\0']) {
                faults.add(format!("{place}.{field}"), "cannot contain spaces or line breaks");
            }
        }
    }
}

impl RouteRespond {
    pub(super) fn validate(&self, place: &str, faults: &mut Faults) {
        if !(200..600).contains(&self.status) {
            faults.add(format!("{place}.Status"), format!("must be between 200 and 599, not {}", self.status));
        }
        if self.body.len() > BODY_MAX {
            faults.add(
                format!("{place}.Body"),
                format!("is too long (limit: {BODY_MAX} bytes, has {})", self.body.len()),
            );
        }
        validate_headers(place, &self.headers, faults);
    }
}

fn validate_headers(place: &str, headers: &BTreeMap<String, String>, faults: &mut Faults) {
    for (name, value) in headers {
        if let Some(fault) = header_fault(name, value) {
            faults.add(format!("{place}.Headers[{name:?}]"), fault);
        }
    }
}
