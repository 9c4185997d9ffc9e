//! Translates the filters of a rule into routes of a `service-router`.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use weft_model::GoDuration;
use weft_model::config_entry::{
    ClientRateLimit, CookieConfig, Document as _, HashField, HashPolicy, HeaderModifiers, Route, RouteAuthorization,
    RouteBackOff, RouteCors, RouteDestination, RouteHttpMatch, RouteMatch, RouteRedirect, RouteRegexRewrite,
    RouteRespond, ServiceRouter, SourceRule,
};

use super::ext_authz::ExtAuthz;
use super::matches::header_matching;
use crate::config::kinds;
use crate::kubernetes::api::{
    CorsFilter, FilterType, Header, HeaderModifier, MirrorFilter, RedirectFilter, RewriteFilter, RouteFilter,
    RouteRule, RouteTimeouts, SessionPersistence,
};

/// What a rule does with its requests, besides choosing a backend.
#[derive(Clone, Default)]
pub(super) struct Filters {
    /// The destination without its service and its mirrors.
    pub(super) destination: RouteDestination,
    pub(super) redirect: Option<RouteRedirect>,
    pub(super) cors: Option<RouteCors>,
    /// The replacement of the matched prefix of the path.
    pub(super) prefix: Option<String>,
    /// The `requestMirror` of each such filter.
    pub(super) mirrors: Vec<MirrorFilter>,
    /// The names of the rule's TrafficPolicies.
    pub(super) policies: Vec<String>,
    /// The authorization services of the rule's own filters.
    pub(super) ext_authz: Vec<ExtAuthz>,
    pub(super) admission: Admission,
    pub(super) connection: Connection,
}

/// Which requests of a rule a Gateway admits.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Admission {
    pub(super) sources: SourceRule,
    pub(super) ext_authz: Option<RouteAuthorization>,
    pub(super) rate_limit: Option<ClientRateLimit>,
}

/// How a rule calls its backends.
#[derive(Clone, Default)]
pub(super) struct Connection {
    /// The part of a request that chooses its pod.
    pub(super) affinity: Option<HashPolicy>,
    /// Whether a backend without a BackendTLSPolicy expects TLS too. Its certificate is then not verified.
    pub(super) has_tls: bool,
}

impl Admission {
    pub(super) fn is_open(&self) -> bool {
        self.sources.is_open() && self.ext_authz.is_none() && self.rate_limit.is_none()
    }

    pub(super) fn needs_client_addresses(&self) -> bool {
        !self.sources.is_open() || self.rate_limit.is_some()
    }
}

impl Filters {
    /// Translates the filters, timeouts and retries of a rule. The error names what weft does not support.
    pub(super) fn of_rule(rule: &RouteRule) -> Result<Self, String> {
        let mut filters = Self::default();
        for filter in &rule.filters {
            match filter.kind {
                FilterType::RequestMirror => filters.mirrors.push(filter.request_mirror.clone()),
                FilterType::RequestRedirect => filters.add_redirect(&filter.request_redirect)?,
                FilterType::Cors => filters.cors = Some(cors(&filter.cors)),
                FilterType::ExternalAuth => filters.ext_authz.push(ExtAuthz::of_filter(&filter.external_auth)?),
                FilterType::UrlRewrite => filters.add_rewrite(&filter.url_rewrite),
                FilterType::ExtensionRef => {
                    let name =
                        filter.traffic_policy().ok_or("an ExtensionRef must name a TrafficPolicy of weft.internal")?;
                    filters.policies.push(name.to_owned());
                }
                FilterType::RequestHeaderModifier | FilterType::ResponseHeaderModifier | FilterType::Other(_) => {
                    add_header_changes(&mut filters.destination, filter)?;
                }
            }
        }

        // A redirect has no destination, so it carries the response headers itself.
        if let Some(redirect) = &mut filters.redirect
            && let Some(filter) = rule.filters.iter().rfind(|filter| filter.kind == FilterType::ResponseHeaderModifier)
        {
            redirect.headers = reply_headers(&filter.response_header_modifier);
        }

        filters.add_timeouts(rule)?;
        filters.connection.affinity = rule.session_persistence.as_ref().map(affinity).transpose()?;
        Ok(filters)
    }

    /// Adds the timeouts and the retries. In the Gateway API, a timeout of zero means that there is none.
    fn add_timeouts(&mut self, rule: &RouteRule) -> Result<(), String> {
        let RouteTimeouts { request, backend_request } = &rule.timeouts;
        let destination = &mut self.destination;
        match request.as_deref() {
            Some(timeout) if is_zero(timeout) => destination.no_timeout = true,
            Some(timeout) => destination.request_timeout = duration("timeouts.request", timeout)?,
            None => {}
        }

        if let Some(retry) = &rule.retry {
            let attempts = retry.attempts.filter(|attempts| *attempts >= 0).unwrap_or(1);
            let codes = retry.codes.iter().flatten().map(|code| number("retry.codes", *code));
            destination.per_try_timeout =
                duration("timeouts.backendRequest", backend_request.as_deref().unwrap_or("0s"))?;
            destination.num_retries = number("retry.attempts", attempts)?;
            destination.retry_on_status_codes = codes.collect::<Result<_, _>>()?;
            destination.retry_on_connect_failure = true;
            if !is_zero(&retry.backoff) {
                let base = duration("retry.backoff", &retry.backoff)?;
                destination.retry_back_off = Some(RouteBackOff { base, ..RouteBackOff::default() });
            }
            return Ok(());
        }

        // Without retries, a request has one try, so the timeout of that try limits the request.
        let Some(per_try) = backend_request else { return Ok(()) };
        if !is_zero(per_try) {
            destination.request_timeout = duration("timeouts.backendRequest", per_try)?;
            destination.no_timeout = false;
        } else if request.is_none() {
            destination.no_timeout = true;
        }
        Ok(())
    }

    fn add_redirect(&mut self, given: &RedirectFilter) -> Result<(), String> {
        let port = number("requestRedirect.port", given.port.unwrap_or_default())?;
        let is_usual = given.scheme.as_ref().is_some_and(|scheme| port == usual_port(scheme));

        self.prefix = given.path.replace_prefix_match.clone();
        self.redirect = Some(RouteRedirect {
            scheme: given.scheme.clone().unwrap_or_default(),
            host: given.hostname.clone().unwrap_or_default(),
            path: given.path.replace_full_path.clone().unwrap_or_default(),
            port: if is_usual { 0 } else { port },
            status: number("requestRedirect.statusCode", given.status_code.unwrap_or(302))?,
            ..RouteRedirect::default()
        });
        Ok(())
    }

    fn add_rewrite(&mut self, given: &RewriteFilter) {
        self.prefix = given.path.replace_prefix_match.clone();
        self.destination.host_rewrite = given.hostname.clone().unwrap_or_default();
        if let Some(path) = &given.path.replace_full_path {
            self.replace_in_path("^.*$".to_owned(), path);
        }
    }

    /// Makes a rewrite replace the prefix as text, without adding or removing a slash. Such a rule has one match.
    pub(super) fn follow_istio(&mut self, rule: &RouteRule) {
        if self.redirect.is_none()
            && let Some(new) = self.prefix.take()
        {
            let old = rule.matches.first().and_then(|given| given.path.value.as_deref()).unwrap_or("/");
            self.replace_in_path(format!("^{}", weft_names::patterns::literal(old)), &new);
        }
    }

    fn replace_in_path(&mut self, pattern: String, text: &str) {
        self.destination.regex_rewrite = Some(RouteRegexRewrite { pattern, substitution: text.replace('\\', "\\\\") });
    }

    /// The routes of one match.
    pub(super) fn routes(&self, criteria: &RouteHttpMatch) -> Vec<Route> {
        let route = |(criteria, prefix): (RouteHttpMatch, String)| {
            let mut route = Route { cors: self.cors.clone(), ..matching(criteria) };
            match self.redirect.clone() {
                Some(redirect) => route.redirect = Some(RouteRedirect { path_prefix: prefix, ..redirect }),
                None => {
                    route.destination = Some(RouteDestination { prefix_rewrite: prefix, ..self.destination.clone() })
                }
            }
            route
        };
        self.with_prefixes(criteria).into_iter().map(route).flat_map(with_usual_port).collect()
    }

    /// The criteria with the text that replaces their prefix, if any. Proxies replace text, and the Gateway API whole segments.
    fn with_prefixes(&self, criteria: &RouteHttpMatch) -> Vec<(RouteHttpMatch, String)> {
        let Some(new) = self.prefix.as_deref().map(|new| new.trim_end_matches('/')) else {
            return vec![(criteria.clone(), String::new())];
        };

        let old = &criteria.path_segments;
        if old.is_empty() {
            return vec![(criteria.clone(), format!("{new}/"))];
        }
        if !new.is_empty() {
            return vec![(criteria.clone(), new.to_owned())];
        }

        let without_path = RouteHttpMatch { path_segments: String::new(), ..criteria.clone() };
        vec![
            (RouteHttpMatch { path_exact: old.clone(), ..without_path.clone() }, "/".to_owned()),
            (RouteHttpMatch { path_prefix: format!("{old}/"), ..without_path }, "/".to_owned()),
        ]
    }
}

/// Whether a duration such as `0h0s` is zero.
fn is_zero(duration: &str) -> bool {
    !duration.contains(|digit| matches!(digit, '1'..='9'))
}

/// Decodes a `GoDuration` or a `Timeout`.
pub(super) fn duration<T: DeserializeOwned>(field: &str, text: &str) -> Result<T, String> {
    weft_codec::json::from_value(&text.into()).map_err(|error| format!("{field}: {error}"))
}

fn number<T: TryFrom<N>, N: Copy + std::fmt::Display>(field: &str, value: N) -> Result<T, String> {
    T::try_from(value).map_err(|_| format!("{field}: {value} is out of range"))
}

fn affinity(given: &SessionPersistence) -> Result<HashPolicy, String> {
    let name = given.session_name.as_deref().unwrap_or("weft-session");
    let is_permanent = given.cookie_config.lifetime_type == "Permanent";
    if given.idle_timeout.is_some() || (given.absolute_timeout.is_some() && !is_permanent) {
        return Err("sessionPersistence: only a Permanent cookie can expire, by absoluteTimeout".to_owned());
    }
    if given.kind.as_deref().is_some_and(|kind| kind != "Cookie") {
        return Err("sessionPersistence.type must be Cookie".to_owned());
    }

    let lifetime = duration("sessionPersistence.absoluteTimeout", given.absolute_timeout.as_deref().unwrap_or("0s"))?;
    cookie_affinity(name, "/", lifetime).map_err(|why| format!("sessionPersistence: {why}"))
}

/// The hash of a cookie that the proxy sets. With a `lifetime` of zero, it ends with the browser's session.
pub(super) fn cookie_affinity(name: &str, path: &str, lifetime: GoDuration) -> Result<HashPolicy, String> {
    let is_plain = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b';');
    if !is_plain(name) || name.contains('=') || !is_plain(path) {
        return Err(format!("a cookie cannot have the name {name:?} and the path {path:?}"));
    }

    Ok(HashPolicy {
        field: HashField::Cookie,
        field_value: name.to_owned(),
        cookie_config: Some(CookieConfig { session: lifetime.is_zero(), ttl: lifetime, path: path.to_owned() }),
        ..HashPolicy::default()
    })
}

fn cors(given: &CorsFilter) -> RouteCors {
    RouteCors {
        allow_origins: given.allow_origins.clone().unwrap_or_default(),
        allow_methods: given.allow_methods.clone().unwrap_or_default(),
        allow_headers: given.allow_headers.clone().unwrap_or_default(),
        expose_headers: given.expose_headers.clone().unwrap_or_default(),
        allow_credentials: given.allow_credentials.unwrap_or_default(),
        max_age: GoDuration::from_secs(given.max_age.unwrap_or(5)),
    }
}

/// The headers that these changes give a response which has none.
fn reply_headers(changes: &HeaderModifier) -> BTreeMap<String, String> {
    let mut headers = BTreeMap::<String, String>::new();
    for (name, value) in header_values(&changes.set).into_iter().chain(header_values(&changes.add)) {
        headers
            .entry(name.to_lowercase())
            .and_modify(|earlier| *earlier = format!("{earlier},{value}"))
            .or_insert(value);
    }
    headers
}

/// Headers as a config entry has them. There, `%` begins a variable of Envoy, so it is escaped.
fn header_values(headers: &[Header]) -> BTreeMap<String, String> {
    headers.iter().map(|header| (header.name.clone(), header.value.replace('%', "%%"))).collect()
}

pub(super) const fn usual_port(scheme: &str) -> u16 {
    if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 }
}

/// A redirect with a scheme and without a port leads to the usual port of the scheme, which its URL should not show. Proxies
/// can replace the port in the request's host but not remove it, so requests with a port get a route of their own.
fn with_usual_port(route: Route) -> Vec<Route> {
    let Some(redirect) = &route.redirect else { return vec![route] };
    if redirect.scheme.is_empty() || !redirect.host.is_empty() || redirect.port != 0 {
        return vec![route];
    }

    let redirect = RouteRedirect { port: usual_port(&redirect.scheme), ..redirect.clone() };
    let mut replacing = Route { redirect: Some(redirect), ..route.clone() };
    criteria_of(&mut replacing).header.push(header_matching(":authority", ".*:[0-9]+"));
    vec![replacing, route]
}

/// Gives a destination the changes of a filter for headers.
pub(super) fn add_header_changes(destination: &mut RouteDestination, filter: &RouteFilter) -> Result<(), String> {
    let changes = |given: &HeaderModifier| HeaderModifiers {
        add: header_values(&given.add),
        set: header_values(&given.set),
        remove: given.remove.clone().unwrap_or_default(),
    };

    if filter.kind == FilterType::RequestHeaderModifier {
        destination.request_headers = Some(changes(&filter.request_header_modifier));
    } else if filter.kind == FilterType::ResponseHeaderModifier {
        destination.response_headers = Some(changes(&filter.response_header_modifier));
    } else {
        return Err(format!("the filter {} is not supported here", filter.kind));
    }
    Ok(())
}

/// Checks routes as the servers will, so that a fault in one of them stops no other route of the same parent.
pub(super) fn check(routes: impl IntoIterator<Item = Route>) -> Result<(), String> {
    let router = ServiceRouter { name: "route".to_owned(), routes: routes.into_iter().collect(), ..Default::default() };
    // Decoding normalizes the entry, for example the case of methods.
    kinds::checked(ServiceRouter::KIND, weft_codec::json::value(&router).as_object().cloned().unwrap_or_default())
        .map(drop)
}

/// A route without an action.
pub(super) fn matching(criteria: RouteHttpMatch) -> Route {
    Route { criteria: Some(RouteMatch { http: Some(criteria) }), ..Route::default() }
}

/// A route for all requests.
pub(super) fn leading_to(destination: RouteDestination) -> Route {
    Route { destination: Some(destination), ..Route::default() }
}

/// A route that the caller's proxy answers with a status.
pub(super) fn respond(criteria: RouteHttpMatch, status: u16) -> Route {
    Route { respond: Some(RouteRespond { status: status.into(), ..RouteRespond::default() }), ..matching(criteria) }
}

pub(super) fn criteria_of(route: &mut Route) -> &mut RouteHttpMatch {
    route.criteria.get_or_insert_default().http.get_or_insert_default()
}

/// The number of bytes that a value takes in a config entry.
pub(super) fn stored_bytes(value: &impl serde::Serialize) -> usize {
    weft_codec::json::value(value).to_string().len()
}

/// A `service-router` with these routes. Its last routes may get no requests, and its name may have no instances: the
/// status of each route reports the real faults.
pub(super) fn router(routes: Vec<Route>) -> ServiceRouter {
    let ignored = (weft_policy::lint::IGNORE_META.to_owned(), "shadowed-route,unknown-service".to_owned());
    ServiceRouter { routes, meta: [ignored].into_iter().collect(), ..ServiceRouter::default() }
}
