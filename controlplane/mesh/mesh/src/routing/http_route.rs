//! Compiles the rules of an API gateway's `http-route` into routes. A rule takes the place of its services' routers;
//! their splitters and resolvers apply.

use std::cmp::Reverse;

use weft_model::config_entry::{
    HeaderModifiers, HttpRouteFilters, HttpRouteMatch, HttpRouteRule, HttpRouteService, NamedMatch, RouteDestination,
};
use weft_model::{Timeout, re2};

use super::compile::shares;
use super::{
    Action, Criteria, Fault, Forward, HeaderCriterion, HeaderEdits, Leg, Matcher, PathCriterion, Respond, Retries,
    Rewrite, Route, Routing, Timeouts, ValueCriterion,
};
use crate::defaults::Defaults;
use crate::request::header_name;
use crate::text::{Form, Text};

/// The rank of a match among all of a host; the lowest applies first. As in the Gateway API: exact paths, then regular
/// expressions, then the longest prefix, then a method, then the most headers, then the most query parameters. Consul ranks
/// paths of all kinds by their length.
pub(crate) fn precedence(route_match: &HttpRouteMatch, defaults: Defaults) -> impl Ord + Copy + use<> {
    let (kind, length) = match route_match.path.kind.as_str() {
        _ if defaults.are_consuls() => (0, route_match.path.value.len()),
        "exact" => (0, 0),
        "regex" => (1, 0),
        _ => (2, route_match.path.value.len()),
    };
    (kind, Reverse((length, !route_match.method.is_empty(), route_match.headers.len(), route_match.query.len())))
}

/// The routes for one match of a rule. `services` are those of the rule that can be called, with their routing. `ignored`
/// gets the reason for each setting without effect.
///
/// A rule without a callable service answers with status 500. An invalid match gets no route, unless the rule refuses
/// some clients: then it answers with status 500 too.
pub(crate) fn routes(
    name: &str,
    rule: &HttpRouteRule,
    route_match: &HttpRouteMatch,
    services: &[(&HttpRouteService, &Routing)],
    is_grpc: bool,
    defaults: Defaults,
    ignored: &mut Vec<String>,
) -> Vec<Route> {
    let route = |criteria, action| Route { name: name.to_owned(), criteria, callers: Vec::new(), action };
    let error = |body: &str| Action::Respond(Respond { status: 500, body: body.to_owned(), headers: Vec::new() });

    let criteria = match criteria(route_match) {
        Ok(criteria) => criteria,
        // A later rule would forward the requests of this match for all clients.
        Err(why) if is_restricted(rule) => {
            ignored.push(format!("{why}; all requests that the match could mean get status 500"));
            let of_path = criteria(&HttpRouteMatch { path: route_match.path.clone(), ..HttpRouteMatch::default() });
            return vec![route(of_path.unwrap_or_else(|_| Criteria::any()), error("the route has an invalid match\n"))];
        }
        Err(why) => {
            ignored.push(format!("a match has no effect: {why}"));
            return Vec::new();
        }
    };

    // Builds a route to `parts` for the requests that also meet the header and cookie conditions of a service's route.
    let mut forwarding = |extra: &Criteria, parts: &[(&HttpRouteService, &Forward)]| {
        let headers = [&criteria.headers[..], &extra.headers].concat();
        let narrowed = Criteria { cookies: extra.cookies.clone(), headers, ..criteria.clone() };
        route(narrowed, Action::Forward(Box::new(forward(rule, &criteria, parts, is_grpc, defaults, ignored))))
    };

    if services.is_empty() {
        return vec![route(criteria, error("the route has no service\n"))];
    }
    if let [(service, routing)] = services {
        // A splitter with a sticky cookie has a default route for each value of the cookie.
        let service_routes = canary_routes(routing).chain(default_routes(routing));
        return service_routes.map(|(extra, to)| forwarding(extra, &[(service, to)])).collect();
    }

    // Several services share the requests, each with its last default route.
    let mut parts = Vec::new();
    for &(service, routing) in services {
        if let Some((_, to)) = default_routes(routing).last() {
            parts.push((service, to));
        }
    }

    // Requests with the header of a canary come first. For them, the canary replaces only its own service.
    let mut routes = Vec::new();
    for (service, routing) in services {
        for (extra, canary) in canary_routes(routing).filter(|(extra, _)| !extra.headers.is_empty()) {
            let with_canary: Vec<_> = parts
                .iter()
                .map(|&(other, to)| (other, if other.name == service.name { canary } else { to }))
                .collect();
            routes.push(forwarding(extra, &with_canary));
        }
    }
    routes.push(forwarding(&Criteria::any(), &parts));
    routes
}

/// Whether a rule or one of its services requires a JWT, or has address lists or a policy.
pub(crate) fn is_restricted(rule: &HttpRouteRule) -> bool {
    rule.has_policy() || rule.all_filters().any(|filters| filters.jwt.is_some() || filters.source_ranges.is_some())
}

/// The routes of a service for requests that no route of its router matches.
fn default_routes(routing: &Routing) -> impl Iterator<Item = (&Criteria, &Forward)> {
    let last = routing.routes.last().map(|route| &route.name);
    routing.routes.iter().filter(move |route| Some(&route.name) == last).filter_map(forwarded)
}

/// The routes that the step of a canary puts before the default routes. They apply at gateways too, unlike those of the router.
fn canary_routes(routing: &Routing) -> impl Iterator<Item = (&Criteria, &Forward)> {
    let others = &routing.routes[..routing.routes.len() - default_routes(routing).count()];
    let first =
        others.iter().rposition(|route| route.name != weft_model::config_entry::canary::ROUTE).map_or(0, |at| at + 1);
    others[first..].iter().filter_map(forwarded)
}

fn forwarded(route: &Route) -> Option<(&Criteria, &Forward)> {
    match &route.action {
        Action::Forward(forward) => Some((&route.criteria, &**forward)),
        Action::Redirect(_) | Action::Respond(_) => None,
    }
}

/// The action that divides the requests of a rule among its services, with the rule's filters. `parts` has each service
/// with the action of its own discovery chain.
fn forward(
    rule: &HttpRouteRule,
    criteria: &Criteria,
    parts: &[(&HttpRouteService, &Forward)],
    is_grpc: bool,
    defaults: Defaults,
    ignored: &mut Vec<String>,
) -> Forward {
    // Express the filters as the destination of a `service-router`, so that the same defaults apply.
    let filters = filters(rule, parts, ignored);
    let retry = filters.retry_filter.unwrap_or_default();
    let timeout = filters.timeout_filter.unwrap_or_default();
    let to = RouteDestination {
        num_retries: retry.num_retries,
        retry_on: retry.retry_on,
        retry_on_status_codes: retry.retry_on_status_codes,
        retry_on_connect_failure: retry.retry_on_connect_failure,
        request_timeout: timeout.request_timeout,
        idle_timeout: timeout.idle_timeout,
        ..RouteDestination::default()
    };

    // If the rule has no request timeout, the shortest one of the services' resolvers applies.
    let mut timeouts = Timeouts::of(Some(&to), Timeout::default());
    let of_resolvers = parts.iter().filter_map(|(_, forward)| forward.timeouts.request_ms);
    // 0 is no limit.
    let of_resolvers = of_resolvers.min_by_key(|limit| (*limit == 0, *limit));
    timeouts.request_ms = timeouts.request_ms.or(of_resolvers);

    let hashed = parts.iter().map(|(_, forward)| forward).find(|forward| !forward.hash.is_empty());
    let forward = Forward {
        legs: legs(parts, ignored),
        rewrite: filters
            .url_rewrite
            .and_then(|rewrite| Rewrite::prefix(&criteria.path, false, &rewrite.absolute_path(), defaults)),
        host: String::new(),
        request_headers: header_edits(&rule.filters.headers, ignored),
        response_headers: header_edits(&rule.response_filters.headers, ignored),
        timeouts,
        retries: Retries::of(&to, is_grpc, defaults),
        hash: hashed.map(|forward| forward.hash.clone()).unwrap_or_default(),
        is_sticky: parts.iter().any(|(_, forward)| forward.is_sticky),
        mirrors: if let [(_, only)] = parts { only.mirrors.clone() } else { Vec::new() },
        fault: filters.fault.as_ref().map(Fault::of),
    };
    forward.with_merged_headers()
}

/// The filters of a rule, replaced by those of its only service. Proxies have one path, timeout and retry policy for all
/// legs of a route, so the shortest timeouts of several services apply.
fn filters(
    rule: &HttpRouteRule,
    parts: &[(&HttpRouteService, &Forward)],
    ignored: &mut Vec<String>,
) -> HttpRouteFilters {
    let mut filters = rule.filters.clone();
    for (service, _) in parts {
        let of_service = service.filters.clone();
        if rule.services.len() == 1 {
            filters.url_rewrite = of_service.url_rewrite.or(filters.url_rewrite);
            filters.retry_filter = of_service.retry_filter.or(filters.retry_filter);
            filters.timeout_filter = of_service.timeout_filter.or(filters.timeout_filter);
            filters.fault = of_service.fault.or(filters.fault);
            continue;
        }

        if of_service.fault.is_some() {
            ignored.push(format!(
                "the Fault of the service {} has no effect: move it to the Filters of the rule",
                service.name
            ));
        }

        if let Some(timeouts) = of_service.timeout_filter {
            let shorter = |left: Timeout, right: Timeout| {
                [left, right].into_iter().filter(|timeout| !timeout.is_zero()).min().unwrap_or_default()
            };
            let of_rule = filters.timeout_filter.get_or_insert_default();
            of_rule.request_timeout = shorter(of_rule.request_timeout, timeouts.request_timeout);
            of_rule.idle_timeout = shorter(of_rule.idle_timeout, timeouts.idle_timeout);
            ignored.push(format!("the TimeoutFilter of the service {} limits all services of the rule", service.name));
        }

        if of_service.url_rewrite.is_some() || of_service.retry_filter.is_some() {
            ignored.push(format!(
                "URLRewrite and RetryFilter of the service {} have no effect, because the rule has \
                 several services: move them to the Filters of the rule",
                service.name
            ));
        }
    }
    filters
}

#[allow(clippy::cast_precision_loss)]
fn legs(parts: &[(&HttpRouteService, &Forward)], ignored: &mut Vec<String>) -> Vec<Leg> {
    let mut legs = Vec::new();
    let mut weights = Vec::new();
    for (service, forward) in parts {
        let request = header_edits(&service.filters.headers, ignored);
        let response = header_edits(&service.response_filters.headers, ignored);
        for leg in &forward.legs {
            let request_headers = request.with(&leg.request_headers);
            let response_headers = response.with(&leg.response_headers);
            legs.push(Leg { request_headers, response_headers, ..leg.clone() });
            weights.push(service.weight as f64 * f64::from(leg.share));
        }
    }
    let legs = legs.into_iter().zip(shares(&weights)).map(|(leg, share)| Leg { share, ..leg });
    legs.filter(|leg| leg.share > 0).collect()
}

/// The changes of several filters, of which later ones win.
pub(crate) fn header_edits(modifiers: &[HeaderModifiers], ignored: &mut Vec<String>) -> HeaderEdits {
    modifiers.iter().fold(HeaderEdits::default(), |edits, next| edits.with(&HeaderEdits::of(Some(next), ignored)))
}

/// Why proxies cannot evaluate a match of an `http-route`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidMatch {
    #[error("{0:?} is not a header name")]
    HeaderName(String),
    #[error("proxies do not support the regular expression {0:?}")]
    Regex(String),
}

/// Compiles the match of an `http-route` rule. Fails for a regular expression that proxies do not support, or a header
/// name with control characters.
pub(crate) fn criteria(route_match: &HttpRouteMatch) -> Result<Criteria, InvalidMatch> {
    let HttpRouteMatch { headers, method, path, query } = route_match;
    let value = path.value.clone();
    let path = match path.kind.as_str() {
        "exact" => PathCriterion::Exact(value),
        "regex" => PathCriterion::Regex(regex(&value)?),
        _ => PathCriterion::Prefix(value),
    };

    let header = |named: &NamedMatch| {
        if named.name.contains(char::is_control) {
            return Err(InvalidMatch::HeaderName(named.name.clone()));
        }
        Ok(HeaderCriterion { name: header_name(&named.name), matcher: matcher(named)?, invert: false })
    };
    let parameter = |named: &NamedMatch| Ok(ValueCriterion { name: named.name.clone(), matcher: matcher(named)? });

    Ok(Criteria {
        path,
        methods: if method.is_empty() { Vec::new() } else { vec![method.clone()] },
        headers: headers.iter().map(header).collect::<Result<_, InvalidMatch>>()?,
        query: query.iter().map(parameter).collect::<Result<_, InvalidMatch>>()?,
        ..Criteria::any()
    })
}

fn matcher(named: &NamedMatch) -> Result<Matcher, InvalidMatch> {
    let text = |form| Matcher::Text(Text::of(form, &named.value));
    // Envoy rejects empty prefixes, suffixes and regular expressions.
    Ok(match (named.kind.as_str(), named.value.is_empty()) {
        ("present", _) | ("prefix" | "suffix", true) => Matcher::Present,
        ("prefix", false) => text(Form::Prefix),
        ("suffix", false) => text(Form::Suffix),
        ("regex", false) => Matcher::Text(Text::regex(regex(&named.value)?)),
        _ => text(Form::Exact),
    })
}

fn regex(pattern: &str) -> Result<String, InvalidMatch> {
    let translated = re2::translate(pattern).filter(|translated| !translated.is_empty());
    translated.ok_or_else(|| InvalidMatch::Regex(pattern.to_owned()))
}
