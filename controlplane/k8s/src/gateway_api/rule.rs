//! Translates the matches and filters of a rule into routes of a `service-router`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};
use weft_model::config_entry::{Kind, SourceRule};

use crate::config::kinds::checked;
use crate::kubernetes::api::{
    CorsFilter, FilterType, Header, HeaderModifier, MatchType, MirrorFilter, RedirectFilter, RewriteFilter,
    RouteFilter, RouteMatch, RouteRule, RouteTimeouts, ValueMatch,
};
use crate::lenient;

/// The place of a match among all matches of a host: the smaller one comes first.
pub(super) type Precedence = (u8, Reverse<[usize; 4]>);

/// One match of a rule.
#[derive(Clone)]
pub(super) struct Match {
    pub(super) precedence: Precedence,
    /// `Match.HTTP` of a route.
    pub(super) criteria: Value,
}

impl Match {
    /// Makes a prefix match text instead of segments. All matches get one precedence and so keep their order, except
    /// that one for all requests stays last, after those of other routes.
    pub(super) fn follow_istio(&mut self, given: &RouteMatch) {
        if lenient::decode::<CriteriaFields>(&self.criteria).path_segments.is_some() {
            self.criteria["PathSegments"] = Value::Null;
            self.criteria["PathPrefix"] = json!(given.path.value);
        }
        if self.precedence != (2, Reverse([0; 4])) {
            self.precedence = (1, Reverse([0; 4]));
        }
    }
}

/// The fields of a compiled route that later steps read.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RouteFields {
    pub(super) redirect: RedirectFields,
    pub(super) destination: DestinationFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RedirectFields {
    pub(super) scheme: Option<String>,
    pub(super) host: Option<String>,
    pub(super) port: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct DestinationFields {
    pub(super) service: String,
}

/// The field of compiled criteria that a rewrite of the prefix depends on.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CriteriaFields {
    path_segments: Option<String>,
}

/// The matches of a rule. A rule without any matches all requests.
pub(super) fn matches(rule: &RouteRule, is_grpc: bool) -> Result<Vec<Match>, String> {
    let translate = if is_grpc { grpc_match } else { http_match };
    let mut matches = rule.matches.iter().map(translate).collect::<Result<Vec<_>, _>>()?;
    if matches.is_empty() {
        matches.push(translate(&RouteMatch::default())?);
    }

    check(matches.iter().map(|Match { criteria, .. }| json!({"Match": {"HTTP": criteria}})))?;
    Ok(matches)
}

fn http_match(given: &RouteMatch) -> Result<Match, String> {
    let value = given.path.value.as_deref().unwrap_or("/");
    let prefix = value.trim_end_matches('/');
    let (class, length, mut criteria) = match given.path.kind.as_ref().unwrap_or(&MatchType::PathPrefix) {
        MatchType::Exact => (0, 0, json!({"PathExact": value})),
        MatchType::RegularExpression => (1, value.len(), json!({"PathRegex": value})),
        MatchType::PathPrefix if prefix.is_empty() => (2, 0, json!({"PathPrefix": "/"})),
        MatchType::PathPrefix => (2, prefix.len(), json!({"PathSegments": prefix})),
        MatchType::Other(other) => return Err(format!("path.type: {other} is not supported")),
    };

    let headers = conditions(&given.headers, str::to_lowercase)?;
    let parameters = conditions(&given.query_params, str::to_owned)?;
    let methods = given.method.http.as_slice();
    let precedence = (class, Reverse([length, methods.len(), headers.len(), parameters.len()]));
    criteria["Methods"] = json!(methods);
    criteria["Header"] = json!(headers);
    criteria["QueryParam"] = json!(parameters);
    Ok(Match { precedence, criteria })
}

fn grpc_match(given: &RouteMatch) -> Result<Match, String> {
    let service = given.method.grpc.service.as_str();
    let method = given.method.grpc.method.as_str();
    let or_any = |pattern: &str| if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{pattern})") };
    let mut criteria = match (given.method.grpc.kind.as_ref().unwrap_or(&MatchType::Exact), service, method) {
        (_, "", "") => json!({"PathPrefix": "/"}),
        // The name of a method has no character with a meaning in a regular expression.
        (MatchType::RegularExpression, ..) | (MatchType::Exact, "", _) => {
            json!({"PathRegex": format!("/{}/{}", or_any(service), or_any(method))})
        }
        (MatchType::Exact, _, "") => json!({"PathPrefix": format!("/{service}/")}),
        (MatchType::Exact, ..) => json!({"PathExact": format!("/{service}/{method}")}),
        (other, ..) => return Err(format!("method.type: {other} is not supported")),
    };

    let headers = conditions(&given.headers, str::to_lowercase)?;
    let class = if service.is_empty() && method.is_empty() { 2 } else { 0 };
    let precedence = (class, Reverse([service.len(), method.len(), headers.len(), 0]));
    criteria["Header"] = json!(headers);
    Ok(Match { precedence, criteria })
}

/// The conditions for headers or query parameters. Of several for one name, only the first one counts.
fn conditions(given: &[ValueMatch], normalize: fn(&str) -> String) -> Result<Vec<Value>, String> {
    let mut seen = BTreeSet::new();
    let mut conditions = Vec::new();
    for condition in given {
        let name = normalize(&condition.name);
        let field = match &condition.kind {
            Some(MatchType::Exact) | None => "Exact",
            Some(MatchType::RegularExpression) => "Regex",
            Some(other) => return Err(format!("the type {other} of the match for {name} is not supported")),
        };
        if seen.insert(name.clone()) {
            conditions.push(json!({"Name": name, field: condition.value}));
        }
    }
    Ok(conditions)
}

/// What a rule does with its requests, besides choosing a backend.
#[derive(Clone, Default)]
pub(super) struct Filters {
    /// Fields of a route's `Destination`.
    pub(super) destination: Map<String, Value>,
    /// The route's `Redirect`.
    pub(super) redirect: Option<Value>,
    /// The route's `CORS`.
    pub(super) cors: Option<Value>,
    /// The replacement of the matched prefix of the path.
    pub(super) prefix: Option<String>,
    /// The `requestMirror` of each such filter.
    pub(super) mirrors: Vec<MirrorFilter>,
    /// The names of the rule's TrafficPolicies.
    pub(super) policies: Vec<String>,
    /// The clients that may use the rule.
    pub(super) sources: SourceRule,
}

impl Filters {
    /// Translates the filters, timeouts and retries of a rule. The error names what weft does not support.
    pub(super) fn of_rule(rule: &RouteRule) -> Result<Self, String> {
        let mut filters = Self::default();
        for filter in &rule.filters {
            match filter.kind {
                FilterType::RequestMirror => filters.mirrors.push(filter.request_mirror.clone()),
                FilterType::RequestRedirect => filters.add_redirect(&filter.request_redirect),
                FilterType::Cors => filters.cors = Some(cors(&filter.cors)),
                FilterType::UrlRewrite => filters.add_rewrite(&filter.url_rewrite),
                FilterType::ExtensionRef => {
                    let name =
                        filter.traffic_policy().ok_or("an ExtensionRef must name a TrafficPolicy of weft.internal")?;
                    filters.policies.push(name.to_owned());
                }
                FilterType::RequestHeaderModifier | FilterType::ResponseHeaderModifier | FilterType::Other(_) => {
                    let (field, changes) = header_changes(filter)?;
                    filters.destination.insert(field, changes);
                }
            }
        }

        // A redirect has no destination, so it carries the response headers itself.
        if let Some(redirect) = &mut filters.redirect
            && let Some(filter) = rule.filters.iter().rfind(|filter| filter.kind == FilterType::ResponseHeaderModifier)
        {
            redirect["Headers"] = reply_headers(&filter.response_header_modifier);
        }
        filters.add_timeouts(rule);

        if rule.session_persistence.is_some() {
            return Err("sessionPersistence is not supported: use the loadBalancer of a ServiceResolver".to_owned());
        }
        Ok(filters)
    }

    /// Sets a field of the destination, unless the value is null.
    pub(super) fn set(&mut self, field: &str, value: Value) {
        if !value.is_null() {
            self.destination.insert(field.to_owned(), value);
        }
    }

    /// Adds the timeouts and the retries. In the Gateway API, a timeout of zero means that there is none.
    fn add_timeouts(&mut self, rule: &RouteRule) {
        let RouteTimeouts { request, backend_request } = &rule.timeouts;
        if request.as_deref().is_some_and(is_zero) {
            self.set("NoTimeout", json!(true));
        } else {
            self.set("RequestTimeout", json!(request));
        }

        if let Some(retry) = &rule.retry {
            let attempts = retry.attempts.filter(|attempts| *attempts >= 0).unwrap_or(1);
            self.set("PerTryTimeout", json!(backend_request));
            self.set("NumRetries", json!(attempts));
            self.set("RetryOnStatusCodes", json!(retry.codes));
            self.set("RetryOnConnectFailure", json!(true));
            if !is_zero(&retry.backoff) {
                self.set("RetryBackOff", json!({"Base": retry.backoff}));
            }
            return;
        }

        // Without retries, a request has one try, so the timeout of that try limits the request.
        let Some(per_try) = backend_request else { return };
        if !is_zero(per_try) {
            self.set("RequestTimeout", json!(per_try));
            self.set("NoTimeout", json!(false));
        } else if request.is_none() {
            self.set("NoTimeout", json!(true));
        }
    }

    fn add_redirect(&mut self, given: &RedirectFilter) {
        self.prefix = given.path.replace_prefix_match.clone();
        let is_usual = given.scheme.as_ref().is_some_and(|scheme| given.port == Some(usual_port(scheme)));
        self.redirect = Some(json!({
            "Scheme": given.scheme, "Host": given.hostname, "Path": given.path.replace_full_path,
            "Port": if is_usual { None } else { given.port },
            "Status": given.status_code.unwrap_or(302),
        }));
    }

    fn add_rewrite(&mut self, given: &RewriteFilter) {
        self.prefix = given.path.replace_prefix_match.clone();
        self.destination.insert("HostRewrite".to_owned(), json!(given.hostname));
        if let Some(path) = &given.path.replace_full_path {
            self.set("RegexRewrite", json!({"Pattern": "^.*$", "Substitution": path.replace('\\', "\\\\")}));
        }
    }

    /// Makes a rewrite replace the prefix as text, without adding or removing a slash. Such a rule has one match.
    pub(super) fn follow_istio(&mut self, rule: &RouteRule) {
        if self.redirect.is_none()
            && let Some(new) = self.prefix.take()
        {
            let old = rule.matches.first().and_then(|given| given.path.value.as_deref()).unwrap_or("/");
            let pattern = format!("^{}", weft_names::patterns::literal(old));
            self.set("RegexRewrite", json!({"Pattern": pattern, "Substitution": new.replace('\\', "\\\\")}));
        }
    }

    /// The routes of one match. `target` has the fields of `Destination` that name the backend.
    pub(super) fn routes(&self, criteria: &Value, target: &Map<String, Value>) -> Vec<Value> {
        let route = |(criteria, prefix): (Value, Option<String>)| {
            let (field, mut action, prefix_field) = match &self.redirect {
                Some(redirect) => ("Redirect", redirect.clone(), "PathPrefix"),
                None => (
                    "Destination",
                    self.destination.clone().into_iter().chain(target.clone()).collect(),
                    "PrefixRewrite",
                ),
            };
            action[prefix_field] = json!(prefix);
            let mut route = json!({"Match": {"HTTP": criteria}, field: action});
            if let Some(cors) = &self.cors {
                route["CORS"] = cors.clone();
            }
            route
        };
        self.with_prefixes(criteria).into_iter().map(route).flat_map(with_usual_port).collect()
    }

    /// The criteria with the text that replaces their prefix. Proxies replace text, and the Gateway API whole segments.
    fn with_prefixes(&self, criteria: &Value) -> Vec<(Value, Option<String>)> {
        let Some(new) = self.prefix.as_deref().map(|new| new.trim_end_matches('/')) else {
            return vec![(criteria.clone(), None)];
        };
        let with_path = |field: &str, path: String| {
            let mut criteria = criteria.clone();
            criteria["PathSegments"] = Value::Null;
            criteria[field] = json!(path);
            (criteria, Some("/".to_owned()))
        };
        match lenient::decode::<CriteriaFields>(criteria).path_segments.as_deref() {
            Some(old) if new.is_empty() => {
                vec![with_path("PathExact", old.to_owned()), with_path("PathPrefix", format!("{old}/"))]
            }
            Some(_) => vec![(criteria.clone(), Some(new.to_owned()))],
            None => vec![(criteria.clone(), Some(format!("{new}/")))],
        }
    }
}

/// Whether a duration such as `0h0s` is zero.
fn is_zero(duration: &str) -> bool {
    !duration.contains(|digit| matches!(digit, '1'..='9'))
}

fn cors(given: &CorsFilter) -> Value {
    json!({
        "AllowOrigins": given.allow_origins, "AllowMethods": given.allow_methods,
        "AllowHeaders": given.allow_headers, "ExposeHeaders": given.expose_headers,
        "AllowCredentials": given.allow_credentials, "MaxAge": format!("{}s", given.max_age.unwrap_or(5)),
    })
}

/// The headers that these changes give a response which has none.
fn reply_headers(changes: &HeaderModifier) -> Value {
    let mut headers = Map::new();
    for (name, value) in header_values(&changes.set).into_iter().chain(header_values(&changes.add)) {
        let name = name.to_lowercase();
        if let Some(Value::String(earlier)) = headers.get_mut(&name) {
            earlier.push(',');
            earlier.push_str(value.as_str().unwrap_or_default());
        } else {
            headers.insert(name, value);
        }
    }
    headers.into()
}

/// Headers as a config entry has them. There, `%` begins a variable of Envoy, so it is escaped.
fn header_values(headers: &[Header]) -> Map<String, Value> {
    headers.iter().map(|header| (header.name.clone(), json!(header.value.replace('%', "%%")))).collect()
}

pub(super) const fn usual_port(scheme: &str) -> u64 {
    if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 }
}

/// A redirect with a scheme and without a port leads to the usual port of the scheme, which its URL should not show. Proxies
/// can replace the port in the request's host but not remove it, so requests with a port get a route of their own.
fn with_usual_port(route: Value) -> Vec<Value> {
    let RouteFields { redirect, .. } = lenient::decode(&route);
    let RedirectFields { scheme: Some(scheme), host: None, port: None } = redirect else { return vec![route] };

    let mut replacing = route.clone();
    replacing["Redirect"]["Port"] = json!(usual_port(&scheme));
    // Every match has a list of headers.
    if let Value::Array(headers) = &mut replacing["Match"]["HTTP"]["Header"] {
        headers.push(json!({"Name": ":authority", "Regex": ".*:[0-9]+"}));
    }
    vec![replacing, route]
}

/// The field of a route's destination or of a split for a filter that changes headers.
pub(super) fn header_changes(filter: &RouteFilter) -> Result<(String, Value), String> {
    let (field, given) = if filter.kind == FilterType::RequestHeaderModifier {
        ("RequestHeaders", &filter.request_header_modifier)
    } else if filter.kind == FilterType::ResponseHeaderModifier {
        ("ResponseHeaders", &filter.response_header_modifier)
    } else {
        return Err(format!("the filter {} is not supported here", filter.kind));
    };

    let changes = json!({"Add": header_values(&given.add), "Set": header_values(&given.set), "Remove": given.remove});
    Ok((field.to_owned(), changes))
}

/// Checks routes as the servers will, so that a fault in one of them stops no other route of the same parent.
pub(super) fn check(routes: impl Iterator<Item = Value>) -> Result<(), String> {
    let fields = [("Name".to_owned(), json!("route")), ("Routes".to_owned(), routes.collect())];
    checked(Kind::ServiceRouter, fields.into_iter().collect()).map(drop)
}

/// A route that the caller's proxy answers with a status.
pub(super) fn respond(criteria: Value, status: u16) -> Value {
    json!({"Match": {"HTTP": criteria}, "Respond": {"Status": status}})
}

/// The fields of a `service-router` with these routes. Its last routes may get no requests, and its name may have no
/// instances: the status of each route reports the real faults.
pub(super) fn router(routes: &Value) -> Value {
    json!({"Routes": routes, "Meta": {weft_policy::lint::IGNORE_META: "shadowed-route,unknown-service"}})
}
