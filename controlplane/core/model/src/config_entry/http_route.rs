//! `http-route`: routes HTTP requests from API gateways to services.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::api_gateway::ResourceReference;
use super::shared::{is_default, not_one_of, validate_name, validate_regex, validate_retry_on};
use super::tcp_route::validate_parents;
use super::{ClientRateLimit, Entry, HeaderModifiers, RouteAuthorization, RouteFault, SourceRanges, SourceRule};
use crate::catalog::Meta;
use crate::faults::Faults;
use crate::feature::{ROUTE_POLICIES, TRAFFIC_FIELDS};
use crate::intention::JwtRequirement;
use crate::time::Timeout;

/// The `http-route` config entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRoute {
    /// The name of the route.
    pub name: String,
    /// The gateways and listeners to which the route attaches.
    pub parents: Vec<ResourceReference>,
    pub rules: Vec<HttpRouteRule>,
    /// The host names that the route serves; by default those of its listeners.
    pub hostnames: Vec<String>,
    #[serde(skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// A rule of an `http-route`: sends requests that satisfy one of its matches to its services.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRouteRule {
    pub filters: HttpRouteFilters,
    #[serde(skip_serializing_if = "is_default")]
    pub response_filters: HttpRouteResponseFilters,
    pub matches: Vec<HttpRouteMatch>,
    pub services: Vec<HttpRouteService>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ext_authz: Option<RouteAuthorization>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<ClientRateLimit>,
}

/// How an `http-route` changes, authenticates and retries requests, and their timeouts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRouteFilters {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<HeaderModifiers>,
    #[serde(rename = "URLRewrite", skip_serializing_if = "Option::is_none")]
    pub url_rewrite: Option<UrlRewrite>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_filter: Option<RetryFilter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_filter: Option<TimeoutFilter>,
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ranges: Option<SourceRanges>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<RouteFault>,
    /// The maximum size of a request body in bytes. A larger request gets status 413; by default there is no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub max_request_body_bytes: u64,
}

/// How an `http-route` changes responses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRouteResponseFilters {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<HeaderModifiers>,
}

/// Replaces the path of requests that an `http-route` forwards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UrlRewrite {
    /// The path that replaces the matched one.
    pub path: String,
}

impl UrlRewrite {
    /// The path with its leading slash, which may be left out; empty: the path of the request stays.
    #[must_use]
    pub fn absolute_path(&self) -> String {
        let is_relative = !self.path.is_empty() && !self.path.starts_with('/');
        if is_relative { format!("/{}", self.path) } else { self.path.clone() }
    }
}

/// The conditions under which an `http-route` retries a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RetryFilter {
    /// The largest number of retries of a request; by default 1 if there is a condition for retries.
    pub num_retries: u32,
    /// The conditions for a retry, such as `5xx` or `reset`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on: Vec<String>,
    /// The HTTP statuses after which a request is retried.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on_status_codes: Vec<u32>,
    /// Retries a request whose connection has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_on_connect_failure: bool,
}

/// The timeouts of requests that an `http-route` forwards.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TimeoutFilter {
    /// The longest time of a request, including its retries.
    #[serde(skip_serializing_if = "is_default")]
    pub request_timeout: Timeout,
    /// How long a request may go without any data; by default 5m.
    #[serde(skip_serializing_if = "is_default")]
    pub idle_timeout: Timeout,
}

/// The conditions of an `http-route` for a request, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRouteMatch {
    /// Conditions for headers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<NamedMatch>,
    /// Matches this HTTP method; by default all.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = METHODS)))]
    pub method: String,
    /// The path that replaces the matched one.
    pub path: PathMatch,
    /// Conditions for query parameters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub query: Vec<NamedMatch>,
}

/// The condition of an `http-route` for the request path.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct PathMatch {
    /// How the value is compared.
    #[serde(rename = "Match")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["", "exact", "prefix", "regex"])))]
    pub kind: String,
    /// The text or the regular expression to compare with.
    pub value: String,
}

/// The condition of an `http-route` for a header or query parameter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedMatch {
    /// How the value is compared.
    #[serde(rename = "Match")]
    #[cfg_attr(feature = "schema", schemars(extend("enum" = HEADERS)))]
    pub kind: String,
    /// The name of the header or query parameter.
    pub name: String,
    /// The text or the regular expression to compare with.
    pub value: String,
}

/// A service to which an `http-route` sends requests, with its weight.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct HttpRouteService {
    /// The name of the service.
    pub name: String,
    /// The service's share of the requests, relative to the other weights; by default 1.
    pub weight: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub filters: HttpRouteFilters,
    #[serde(skip_serializing_if = "is_default")]
    pub response_filters: HttpRouteResponseFilters,
}

/// The key of `Meta` with which the rules of an `http-route` leave their requests to service routers.
pub const SERVICE_ROUTERS_META: &str = "weft-service-routers";

impl HttpRoute {
    /// Whether the `service-router` of each rule's service replaces the rule's matches and filters. Not part of Consul.
    #[must_use]
    pub fn uses_service_routers(&self) -> bool {
        self.meta.get(SERVICE_ROUTERS_META).is_some_and(|value| value == "true")
    }
}

impl HttpRouteRule {
    /// The filters of the rule, and those of its services.
    pub fn all_filters(&self) -> impl Iterator<Item = &HttpRouteFilters> {
        std::iter::once(&self.filters).chain(self.services.iter().map(|service| &service.filters))
    }

    /// The clients that may use the rule. The lists of each service apply to all its requests.
    #[must_use]
    pub fn sources(&self) -> SourceRule {
        SourceRule::of(self.all_filters().flat_map(|filters| &filters.source_ranges))
    }

    /// Whether an authorization service or a rate limit decides about the rule's requests.
    #[must_use]
    pub const fn has_policy(&self) -> bool {
        self.ext_authz.is_some() || self.rate_limit.is_some()
    }

    /// The lowest limit on the size of request bodies that the rule or one of its services sets.
    #[must_use]
    pub fn body_limit(&self) -> Option<u64> {
        self.all_filters().map(|filters| filters.max_request_body_bytes).filter(|bytes| *bytes > 0).min()
    }

    /// The matches that apply. A rule without any matches all requests.
    #[must_use]
    pub fn effective_matches(&self) -> &[HttpRouteMatch] {
        if self.matches.is_empty() { std::slice::from_ref(&*ANY_REQUEST) } else { &self.matches }
    }
}

static ANY_REQUEST: LazyLock<HttpRouteMatch> = LazyLock::new(|| HttpRouteMatch {
    path: PathMatch { kind: "prefix".into(), value: "/".into() },
    ..HttpRouteMatch::default()
});

const PATHS: [&str; 3] = ["exact", "prefix", "regex"];
const HEADERS: [&str; 5] = ["exact", "prefix", "suffix", "regex", "present"];
const QUERIES: [&str; 3] = ["exact", "present", "regex"];
const METHODS: [&str; 10] = ["", "CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"];

impl Entry for HttpRoute {
    fn normalize(&mut self) {
        super::tcp_route::name_parents(&mut self.parents);
        for rule in &mut self.rules {
            for found in &mut rule.matches {
                found.method.make_ascii_uppercase();
                if found.path == PathMatch::default() {
                    found.path = ANY_REQUEST.path.clone();
                }
            }
            for service in rule.services.iter_mut().filter(|service| service.weight <= 0) {
                service.weight = 1;
            }
        }
    }

    fn has_consul_forms(&self) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.matches.is_empty() || rule.all_filters().any(HttpRouteFilters::has_consul_forms))
    }

    fn level(&self) -> u32 {
        if self.rules.iter().any(HttpRouteRule::has_policy) {
            return ROUTE_POLICIES;
        }

        let is_new = |filters: &HttpRouteFilters| {
            filters.source_ranges.is_some() || filters.fault.is_some() || filters.max_request_body_bytes > 0
        };
        if self.rules.iter().flat_map(HttpRouteRule::all_filters).any(is_new) { TRAFFIC_FIELDS } else { 0 }
    }

    fn validate(&self, faults: &mut Faults) {
        validate_name(&self.name, faults);
        validate_parents(&self.parents, faults);
        for hostname in self.hostnames.iter().filter(|hostname| hostname.is_empty() || hostname.contains('*')) {
            faults.say_at("Hostnames", format!("host {hostname:?} must not be a wildcard"));
        }
        for (position, rule) in self.rules.iter().enumerate() {
            let place = format!("Rule[{position}]");
            rule.filters.validate(&place, faults);
            if let Some(authorization) = &rule.ext_authz {
                authorization.validate(&format!("{place}.ExtAuthz"), faults);
            }
            if let Some(limit) = &rule.rate_limit {
                limit.validate(&format!("{place}.RateLimit"), faults);
            }
            for (at, found) in rule.matches.iter().enumerate() {
                found.validate(&format!("{place}, Match[{at}]"), faults);
            }
            for (at, service) in rule.services.iter().enumerate() {
                if service.name.is_empty() {
                    faults.say_at("Rules", format!("{place}, Service[{at}], service name is required"));
                }
                service.filters.validate(&format!("{place}, Service[{at}]"), faults);
            }
        }
    }
}

impl HttpRouteFilters {
    fn validate(&self, place: &str, faults: &mut Faults) {
        if let Some(retry) = &self.retry_filter {
            validate_retry_on(place, &retry.retry_on, faults);
        }
        if let Some(ranges) = &self.source_ranges {
            ranges.validate(&format!("{place}.Filters.SourceRanges"), faults);
        }
        if let Some(fault) = &self.fault {
            fault.validate(&format!("{place}.Filters.Fault"), faults);
        }
    }

    fn has_consul_forms(&self) -> bool {
        self.url_rewrite.as_ref().is_some_and(|rewrite| rewrite.absolute_path() != rewrite.path)
            || self
                .timeout_filter
                .as_ref()
                .is_some_and(|limits| limits.request_timeout.is_off() || limits.idle_timeout.is_off())
    }
}

impl HttpRouteMatch {
    fn validate(&self, place: &str, faults: &mut Faults) {
        if !METHODS.contains(&self.method.as_str()) {
            faults.say_at("Rules", format!("{place} contains an invalid method {:?}", self.method));
        }

        let path = &self.path;
        if !PATHS.contains(&path.kind.as_str()) {
            faults.say_at("Rules", format!("{place}, Path: Match {}", not_one_of(&path.kind, &PATHS)));
        }
        if path.kind == "regex" {
            validate_regex(&format!("{place}, Path: Value"), &path.value, faults);
        } else if !path.value.starts_with('/') {
            faults.say_at(
                "Rules",
                format!("{place}, Path: {} value doesn't start with '/': {:?}", path.kind, path.value),
            );
        }

        let named_matches = [("Headers", &self.headers, &HEADERS[..]), ("Query", &self.query, &QUERIES[..])];
        for (field, list, known_kinds) in named_matches {
            for (position, named) in list.iter().enumerate() {
                let place = format!("{place}, {field}[{position}]");
                if named.name.is_empty() {
                    faults.say_at("Rules", format!("{place}, missing required Name field"));
                }
                if !known_kinds.contains(&named.kind.as_str()) {
                    faults.say_at("Rules", format!("{place}: Match {}", not_one_of(&named.kind, known_kinds)));
                }
                if named.kind == "regex" {
                    validate_regex(&format!("{place}: Value"), &named.value, faults);
                }
            }
        }
    }
}
