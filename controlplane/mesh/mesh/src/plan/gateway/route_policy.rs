//! The authorization services and the rate limits of an API gateway's rules.

use serde_json::Map;
use weft_model::config_entry::{ClientRateLimit, HttpRouteRule, RouteAuthorization};
use weft_model::discovery_chain::digest;

use super::RouteGroup;
use super::edge::Edge;
use crate::plan::ClusterId;
use crate::routing::{Action, Respond, millis};

const TIMEOUT_MS: u64 = 5000;

/// The service that decides about the requests of a route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RouteAuthorizer {
    pub cluster: ClusterId,
    pub timeout_ms: u64,
    /// `None`: the service gets Envoy's gRPC checks.
    pub http: Option<HttpCheck>,
}

/// The request to an HTTP authorization service. The texts may contain variables such as `{path}`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HttpCheck {
    /// Whether the method is GET and any status from 200 to 299 allows, instead of the client's method and status 200.
    pub is_forward_auth: bool,
    pub host: String,
    pub path: String,
    /// Empty: the client gets status 401 like any other refusal.
    pub sign_in_url: String,
    /// The headers of an approval for the application, in lower case. A name may end with `*`.
    pub headers: Vec<String>,
    /// The same for the client.
    pub client_headers: Vec<String>,
}

/// A bucket of tokens for each client address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientLimit {
    /// Routes with the same key share their buckets.
    pub key: String,
    pub requests: u32,
    pub period_seconds: u32,
    pub burst: u32,
}

/// The filters that a listener needs for the policies of its routes. They do not depend on the settings, so that a
/// changed policy closes no connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PolicyFilters {
    pub has_authorizers: bool,
    pub has_grpc_authorizers: bool,
    pub has_client_limits: bool,
}

impl PolicyFilters {
    pub(super) fn of<'a>(groups: impl Iterator<Item = &'a RouteGroup>) -> Self {
        let mut filters = Self::default();
        for group in groups {
            filters.has_authorizers |= group.authorizer.is_some();
            filters.has_grpc_authorizers |= group.authorizer.as_ref().is_some_and(|service| service.http.is_none());
            filters.has_client_limits |= group.client_limit.is_some();
        }
        filters
    }
}

/// Gives the routes of a rule its authorization service and its rate limit. If the gateway cannot call that service, the
/// routes answer with status 503, and the error says why.
pub(super) fn apply(
    edge: &mut Edge<'_>,
    route: &str,
    rule: &HttpRouteRule,
    group: &mut RouteGroup,
) -> Result<(), String> {
    group.client_limit = rule.rate_limit.as_ref().map(|limit| ClientLimit::of(route, limit));
    let Some(settings) = &rule.ext_authz else { return Ok(()) };

    match RouteAuthorizer::of(edge, settings) {
        Ok(authorizer) => {
            group.authorizer = Some(authorizer);
            Ok(())
        }
        Err(why) => {
            let body = "the route has no authorization service\n".to_owned();
            for route in &mut group.routes {
                route.action = Action::Respond(Respond { status: 503, body: body.clone(), headers: Vec::new() });
            }
            group.lacks_authorizer = true;
            Err(format!("all requests get status 503, because ExtAuthz cannot call {}: {why}", settings.service))
        }
    }
}

impl RouteAuthorizer {
    fn of(edge: &mut Edge<'_>, settings: &RouteAuthorization) -> Result<Self, String> {
        let service = settings.service.as_str().into();
        crate::gateway::check_protocol(edge.view, &service, true)?;
        let upstream = edge.upstream(&service, true, Map::new())?;

        // A check names one cluster: that which gets most requests without a route of their own.
        let table = upstream.table.as_ref().ok_or("it has no routes")?;
        let Some(Action::Forward(forward)) = table.routing.routes.last().map(|route| &route.action) else {
            return Err("its last route forwards no requests".to_owned());
        };
        let leg = forward.legs.iter().max_by_key(|leg| leg.share).ok_or("it has no target")?;

        let is_grpc = upstream.is_grpc() && !settings.needs_http();
        Ok(Self {
            cluster: table.cluster(&leg.target),
            timeout_ms: if settings.timeout.is_zero() { TIMEOUT_MS } else { millis(settings.timeout) },
            http: (!is_grpc).then(|| HttpCheck::of(settings)),
        })
    }
}

impl HttpCheck {
    fn of(settings: &RouteAuthorization) -> Self {
        let in_lower_case = |names: &[String]| names.iter().map(|name| name.to_ascii_lowercase()).collect();
        let is_forward_auth = !settings.path.is_empty();
        Self {
            is_forward_auth,
            host: if settings.host.is_empty() { "{authority}".to_owned() } else { settings.host.clone() },
            path: if is_forward_auth { settings.path.clone() } else { format!("{}{{path}}", settings.path_prefix) },
            sign_in_url: settings.sign_in_url.clone(),
            headers: in_lower_case(&settings.headers),
            client_headers: in_lower_case(&settings.client_headers),
        }
    }
}

impl ClientLimit {
    fn of(route: &str, limit: &ClientRateLimit) -> Self {
        let name = if limit.name.is_empty() { route } else { &limit.name };
        let requests = limit.requests_per_second.max(limit.requests_per_minute);
        let period_seconds = if limit.requests_per_second > 0 { 1 } else { 60 };
        let burst = if limit.requests_max_burst > 0 { limit.requests_max_burst } else { requests };

        let key = format!("{}_{requests}_{period_seconds}_{burst}", digest(name));
        Self { key, requests, period_seconds, burst }
    }
}
