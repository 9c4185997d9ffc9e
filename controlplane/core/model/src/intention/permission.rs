//! Permissions of L7 intentions, which allow or deny single requests.

use regex::Regex;
use serde::{Deserialize, Serialize};

use super::{Action, JwtRequirement};
use crate::faults::Faults;

/// A permission of an L7 intention. The first permission that matches a request decides whether it is allowed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Permission {
    /// Whether matching requests are allowed or denied. Validation refuses `None`.
    pub action: Option<Action>,
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpPermission>,
    /// The tokens of the requests that this permission matches.
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
    /// The permission has no effect, but sidecars count the requests that it would refuse. Not part of Consul.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub audit: bool,
}

impl Permission {
    /// Whether the permission has fields that early 0.1.0 does not know.
    #[must_use]
    pub const fn has_additions(&self) -> bool {
        self.jwt.is_some() || self.audit
    }

    /// Checks the permission, and adds its errors to `faults`, with paths that begin with `place`.
    pub(crate) fn validate(&self, place: &str, faults: &mut Faults) {
        if self.action.is_none() {
            faults.add(format!("{place}.Action"), "must be set to 'allow' or 'deny'");
        }
        match &self.http {
            // A misspelt method opens nothing in a permission that allows, so it gets only a notice.
            Some(http) if *http != HttpPermission::default() && self.action == Some(Action::Allow) => {
                http.validate_with_any_method(&format!("{place}.HTTP"), faults);
            }
            Some(http) if *http != HttpPermission::default() => http.validate(&format!("{place}.HTTP"), faults),
            _ if self.jwt.is_some() => {}
            _ => faults.add(format!("{place}.HTTP"), "should not be empty"),
        }
        if self.audit && self.jwt.is_some() {
            let reason = "cannot be combined with JWT: the sidecars would have to refuse requests with invalid tokens";
            faults.add(format!("{place}.Audit"), reason);
        }
        if let Some(jwt) = &self.jwt {
            jwt.validate(&format!("{place}.JWT"), faults);
        }
    }
}

/// The HTTP methods that Envoy's parser accepts, including those of `WebDAV` and caches. Envoy refuses requests with
/// other methods.
#[rustfmt::skip]
const METHODS: [&str; 34] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "CONNECT", "OPTIONS", "TRACE", "ACL", "BIND", "CHECKOUT", "COPY", "LINK",
    "LOCK", "MERGE", "MKACTIVITY", "MKCALENDAR", "MKCOL", "MOVE", "MSEARCH", "NOTIFY", "PROPFIND", "PROPPATCH", "PURGE",
    "REBIND", "REPORT", "SEARCH", "SOURCE", "SUBSCRIBE", "UNBIND", "UNLINK", "UNLOCK", "UNSUBSCRIBE",
];

/// The conditions of an intention's permission for a request. It must match the path, if one is set, all headers, and
/// one of the methods, if any are set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpPermission {
    /// Matches this path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_exact: String,
    /// Matches the paths that begin with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// Matches the whole path against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_regex: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub header: Vec<HeaderPermission>,
    /// Matches these HTTP methods; by default all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
}

impl HttpPermission {
    pub(crate) fn validate(&self, place: &str, faults: &mut Faults) {
        self.validate_with_any_method(place, faults);
        for (position, wrong) in self.unknown_methods() {
            faults.add(format!("{place}.Methods[{position}]"), wrong);
        }
    }

    /// The position of each method that Envoy does not accept, with a sentence that says so.
    pub fn unknown_methods(&self) -> impl Iterator<Item = (usize, String)> {
        let unknown = self.methods.iter().enumerate().filter(|(_, method)| !METHODS.contains(&method.as_str()));
        unknown.map(|(at, method)| {
            (at, format!("{method:?} is not an HTTP method that Envoy accepts, such as GET or POST"))
        })
    }

    fn validate_with_any_method(&self, place: &str, faults: &mut Faults) {
        let paths = [&self.path_exact, &self.path_prefix, &self.path_regex];
        if paths.iter().filter(|path| !path.is_empty()).count() > 1 {
            faults.add(place, "should only contain at most one of PathExact, PathPrefix, or PathRegex");
        }
        for (field, path) in [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                faults.add(format!("{place}.{field}"), format!("doesn't start with '/': {path:?}"));
            }
        }
        validate_regex(&format!("{place}.PathRegex"), &self.path_regex, faults);
        for (position, header) in self.header.iter().enumerate() {
            header.validate(&format!("{place}.Header[{position}]"), faults);
        }
        for (position, method) in self.methods.iter().enumerate() {
            if self.methods[..position].contains(method) {
                faults.add(format!("{place}.Methods"), format!("contains {method:?} more than once"));
            }
        }
    }
}

/// The condition of an intention's permission for a header. Exactly one of the match fields must be set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderPermission {
    /// The name of the header.
    pub name: String,
    /// Matches any value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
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
    /// Matches the values that contain this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub contains: String,
    /// Matches the whole value against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub regex: String,
    /// Negates the match.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub invert: bool,
    /// Compares the value without regard to case.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ignore_case: bool,
}

impl HeaderPermission {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~:".contains(&b);
        if self.name.is_empty() {
            faults.add(format!("{place}.Name"), "is required");
        } else if !self.name.bytes().all(token) {
            faults.add(format!("{place}.Name"), format!("{:?} is not a valid header name", self.name));
        }

        let texts = [&self.exact, &self.prefix, &self.suffix, &self.contains, &self.regex];
        let matcher_count = texts.iter().filter(|text| !text.is_empty()).count() + usize::from(self.present);
        if matcher_count != 1 {
            faults.add(place, "should contain exactly one of Present, Exact, Prefix, Suffix, Contains, or Regex");
        }
        if self.ignore_case && (self.present || !self.regex.is_empty()) {
            faults.add(format!("{place}.IgnoreCase"), "should only be set with Exact, Prefix, Suffix, or Contains");
        }
        validate_regex(&format!("{place}.Regex"), &self.regex, faults);
    }
}

fn validate_regex(place: &str, pattern: &str, faults: &mut Faults) {
    const LONGEST: usize = 1024;
    if pattern.len() > LONGEST {
        faults.add(place, format!("is longer than {LONGEST} bytes"));
    } else if !crate::regexp::is_small(pattern)
        && let Err(error) = Regex::new(pattern)
    {
        let reason = error.to_string();
        faults.add(
            place,
            format!("is not a valid regular expression: {}", reason.lines().last().unwrap_or_default().trim()),
        );
    }
}
