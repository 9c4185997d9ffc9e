//! `RateLimits` of `service-defaults`: how many requests each instance of the service accepts. Consul Enterprise has
//! `InstanceLevel`; the other fields are not part of Consul.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::header_fault;
use super::shared::{is_default, validate_proxy_regex};
use crate::faults::Faults;
use crate::names::WILDCARD;

/// The limits for the requests to a service. A request has to be within all limits that apply to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RateLimits {
    /// The limit for all requests, and those for some paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_level: Option<InstanceRateLimit>,
    /// The limits for calling services.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<CallerRateLimit>,
    /// The limits for each value of a header.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<HeaderRateLimit>,
    /// The limit for the requests to all instances together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedRateLimit>,
}

/// A limit that all instances of a service share.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SharedRateLimit {
    /// The number of requests that are accepted in any second.
    pub requests_per_second: u32,
}

/// The limit for all requests to an instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct InstanceRateLimit {
    /// 0: only the limits in `routes` apply.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_per_second: u32,
    /// The number of requests that are accepted at once after a pause. 0 means `requests_per_second`.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_max_burst: u32,
    /// The limits for single paths. The first one that matches replaces the limit for all requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteRateLimit>,
}

/// The limit for the requests with a path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRateLimit {
    /// Matches this path.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_exact: String,
    /// Matches the paths that begin with this text.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_prefix: String,
    /// Matches the whole path against this RE2 expression.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path_regex: String,
    /// The sustained rate.
    pub requests_per_second: u32,
    /// The number of requests that may arrive at once; by default the rate.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_max_burst: u32,
}

/// The limit for a calling service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct CallerRateLimit {
    /// `*`: each service that has no limit of its own in the list.
    pub name: String,
    /// The sustained rate.
    pub requests_per_second: u32,
    /// The number of requests that may arrive at once; by default the rate.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_max_burst: u32,
}

/// The limit for the requests with the same value of a header. Requests without the header are not limited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HeaderRateLimit {
    /// The header whose values each get this limit.
    pub name: String,
    /// The sustained rate.
    pub requests_per_second: u32,
    /// The number of requests that may arrive at once; by default the rate.
    #[serde(skip_serializing_if = "is_default")]
    pub requests_max_burst: u32,
}

impl RateLimits {
    /// Checks the limits, and adds their errors to `faults`, with paths that begin with `RateLimits`.
    pub(super) fn validate(&self, faults: &mut Faults) {
        if let Some(instance) = &self.instance_level {
            instance.validate(faults);
        }
        self.validate_callers(faults);
        self.validate_headers(faults);
        if self.shared.as_ref().is_some_and(|shared| shared.requests_per_second == 0) {
            faults.add("RateLimits.Shared.RequestsPerSecond", "must be above 0");
        }

        let has_local_limit = self.instance_level.is_some() || !self.callers.is_empty() || !self.headers.is_empty();
        if !has_local_limit && self.shared.is_none() {
            faults.add("RateLimits", "should contain InstanceLevel, Callers, Headers, or Shared");
        }
    }

    fn validate_callers(&self, faults: &mut Faults) {
        let mut names = BTreeSet::new();
        for (position, caller) in self.callers.iter().enumerate() {
            let place = format!("RateLimits.Callers[{position}]");
            if caller.name.is_empty() || (caller.name != WILDCARD && caller.name.contains('*')) {
                faults.add(format!("{place}.Name"), "must be the name of a service, or \"*\" for each caller");
            }
            if !names.insert(&caller.name) {
                faults.add(&place, format!("limits {:?} more than once", caller.name));
            }
            validate_rate(&place, caller.requests_per_second, caller.requests_max_burst, faults);
        }
    }

    fn validate_headers(&self, faults: &mut Faults) {
        let mut headers = BTreeSet::new();
        for (position, header) in self.headers.iter().enumerate() {
            let place = format!("RateLimits.Headers[{position}]");
            if header_fault(&header.name, "").is_some() {
                faults.add(format!("{place}.Name"), format!("{:?} is not a valid header name", header.name));
            }
            if !headers.insert(header.name.to_ascii_lowercase()) {
                faults.add(&place, format!("limits {:?} more than once", header.name));
            }
            validate_rate(&place, header.requests_per_second, header.requests_max_burst, faults);
        }
    }
}

impl RouteRateLimit {
    fn validate(&self, place: &str, faults: &mut Faults) {
        let paths = [&self.path_exact, &self.path_prefix, &self.path_regex];
        if paths.iter().filter(|path| !path.is_empty()).count() != 1 {
            faults.add(place, "should contain exactly one of PathExact, PathPrefix, or PathRegex");
        }
        for (field, path) in [("PathExact", &self.path_exact), ("PathPrefix", &self.path_prefix)] {
            if !path.is_empty() && !path.starts_with('/') {
                faults.add(format!("{place}.{field}"), format!("doesn't start with '/': {path:?}"));
            }
        }
        validate_proxy_regex(&format!("{place}.PathRegex"), &self.path_regex, faults);
        validate_rate(place, self.requests_per_second, self.requests_max_burst, faults);
    }
}

fn validate_rate(place: &str, rate: u32, burst: u32, faults: &mut Faults) {
    if rate == 0 {
        faults.add(format!("{place}.RequestsPerSecond"), "must be above 0");
    }
    if burst > 0 && burst < rate {
        faults.add(format!("{place}.RequestsMaxBurst"), format!("cannot be below RequestsPerSecond: {burst} < {rate}"));
    }
}

impl InstanceRateLimit {
    /// Checks the limit for all requests, which may be left out if there are limits for routes, and then those.
    fn validate(&self, faults: &mut Faults) {
        let place = "RateLimits.InstanceLevel";
        if self.requests_per_second != 0 {
            validate_rate(place, self.requests_per_second, self.requests_max_burst, faults);
        } else if self.routes.is_empty() {
            faults.add(format!("{place}.RequestsPerSecond"), "must be above 0");
        } else if self.requests_max_burst > 0 {
            faults.add(format!("{place}.RequestsMaxBurst"), "needs RequestsPerSecond");
        }

        for (position, route) in self.routes.iter().enumerate() {
            route.validate(&format!("{place}.Routes[{position}]"), faults);
        }
    }
}
