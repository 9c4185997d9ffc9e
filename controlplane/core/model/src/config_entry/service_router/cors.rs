//! The policy of a route for cross-origin requests of browsers (CORS). Consul has none.

use serde::{Deserialize, Serialize};

use crate::config_entry::HeaderModifiers;
use crate::config_entry::header_edits::is_token;
use crate::config_entry::shared::{is_default, is_host_pattern};
use crate::faults::Faults;
use crate::time::GoDuration;

/// The limits of each list.
const ITEMS_MAX: usize = 64;
const BYTES_MAX: usize = 8192;

/// What the scripts of other origins may send and read. In each list, `*` stands for all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteCors {
    /// Each is `SCHEME://HOST` or `SCHEME://HOST:PORT`. The host may be `*`, or begin with `*.`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_origins: Vec<String>,
    /// The methods that a page may use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_methods: Vec<String>,
    /// The request headers that a page may send.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow_headers: Vec<String>,
    /// The response headers that a page may read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expose_headers: Vec<String>,
    /// Lets a page send cookies and other credentials.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_credentials: bool,
    /// How long a browser may cache the response to a preflight request.
    #[serde(skip_serializing_if = "is_default")]
    pub max_age: GoDuration,
}

impl RouteCors {
    /// The scheme, the host and the port of an allowed origin; `None` if it has another form.
    #[must_use]
    pub fn origin(text: &str) -> Option<(&str, &str, Option<u16>)> {
        let (scheme, authority) = text.split_once("://")?;
        let (host, port) = match authority.rsplit_once(':') {
            // The colons within brackets belong to an IPv6 address.
            Some((host, port)) if !authority.ends_with(']') => (host, Some(port.parse().ok()?)),
            Some(_) | None => (authority, None),
        };

        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_ipv6 = bracketed.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok());
        let is_scheme =
            !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        (is_scheme && (is_ipv6 || is_host_pattern(host))).then_some((scheme, host, port))
    }

    /// Validates the CORS policy of a route. `changes` are the route's changes to request headers.
    pub(super) fn validate(&self, place: &str, changes: Option<&HeaderModifiers>, faults: &mut Faults) {
        let mut check = |field: &str, list: &[String], is_valid: fn(&str) -> bool, expected: &str| {
            if list.len() > ITEMS_MAX || list.iter().map(String::len).sum::<usize>() > BYTES_MAX {
                let why = format!("is too long (limit: {ITEMS_MAX} items and {BYTES_MAX} bytes)");
                return faults.add(format!("{place}.{field}"), why);
            }
            for (position, item) in list.iter().enumerate().filter(|(_, item)| *item != "*" && !is_valid(item)) {
                faults
                    .add(format!("{place}.{field}[{position}]"), format!("must be \"*\" or {expected}, not {item:?}"));
            }
        };

        let origin = "an origin without a path, such as \"https://shop.example\" or \"https://*.shop.example:8443\"";
        check("AllowOrigins", &self.allow_origins, |text| Self::origin(text).is_some(), origin);
        check("AllowMethods", &self.allow_methods, is_token, "one method");
        check("AllowHeaders", &self.allow_headers, is_token, "one header name");
        check("ExposeHeaders", &self.expose_headers, is_token, "one header name");

        let mut changed =
            changes.into_iter().flat_map(|edits| edits.add.keys().chain(edits.set.keys()).chain(&edits.remove));
        if changed.any(|name| name.eq_ignore_ascii_case("origin")) {
            faults.add(place, "needs the request's header Origin: remove it from Destination.RequestHeaders");
        }
    }
}
