//! Plans one virtual host of an API gateway from its `http-route` entries. The result is kept between plans, so each input
//! besides the routes needs a place in `Backend` or in the settings of `HttpRoutes`.

use std::collections::BTreeSet;

use serde_json::Map;
use weft_model::config_entry::{
    ApiGatewayListener, HttpRoute, HttpRouteMatch, HttpRouteRule, Kind, Protocol, Route, ServiceRouter,
};

use super::edge::Edge;
use super::{RouteGroup, SharedHost, TokenRequirement, VirtualHost, route_policy};
use crate::Notice;
use crate::defaults::Defaults;
use crate::gateway::hosts;
use crate::routing::http_route;
use crate::routing::percent::chain_routers;

/// The providers that routes name; see [`EdgeTokens::choices`](super::EdgeTokens::choices).
pub(super) type Choices = BTreeSet<BTreeSet<String>>;

#[derive(Debug)]
pub(super) struct PlannedHost {
    /// `None`: no route is bound.
    pub(super) host: Option<SharedHost>,
    pub(super) choices: Choices,
    pub(super) notices: Vec<Notice>,
}

/// Plans the virtual host of a domain. Each match of each rule becomes a group of routes, in the order of precedence.
pub(super) fn plan<'r>(
    edge: &mut Edge<'_>,
    domain: &str,
    routes: impl Iterator<Item = (&'r ApiGatewayListener, &'r HttpRoute)>,
) -> PlannedHost {
    let mut groups = Vec::new();
    let mut notices = Vec::new();
    for (listener, route) in routes {
        for (position, rule) in route.rules.iter().enumerate() {
            for matcher in rule.effective_matches() {
                // If the route opts in, the `service-router` of the rule's only service replaces the rule's matches and
                // filters.
                let of_router = if route.uses_service_routers() { router_group(edge, listener, rule) } else { None };
                let mut group = of_router
                    .unwrap_or_else(|| group(edge, listener, &route.name, position, rule, matcher, &mut notices));
                if let Err(why) = route_policy::apply(edge, &route.name, rule, &mut group) {
                    notices
                        .push(Notice::new(format!("http-route {}", route.name), format!("Rules[{position}]: {why}")));
                }

                // If two listeners of a port have the route, the one that requires a JWT comes first.
                let rank = (http_route::precedence(matcher, Defaults::of(edge.view)), group.tokens.is_empty());
                groups.push((rank, group));
            }
        }
    }

    // The sort is stable, so that the older route and the earlier rule win among equal matches.
    groups.sort_by_key(|(rank, _)| *rank);
    let mut groups: Vec<_> = groups.into_iter().map(|(_, group)| group).collect();
    chain_routers(groups.iter_mut().map(|group| &mut group.routes));

    let choices = groups.iter().map(RouteGroup::providers).filter(|providers| !providers.is_empty()).collect();
    let host =
        VirtualHost { name: domain.to_owned(), domains: vec![domain.to_owned()], groups, ..VirtualHost::default() };
    PlannedHost { host: (!host.groups.is_empty()).then(|| SharedHost(edge.complete(host).into())), choices, notices }
}

/// The routes of the `service-router` of a rule's only service. `None` if the rule has no such service.
fn router_group(edge: &mut Edge<'_>, listener: &ApiGatewayListener, rule: &HttpRouteRule) -> Option<RouteGroup> {
    let [service] = &rule.services[..] else { return None };
    let router = edge.view.document::<ServiceRouter>(&service.name)?;
    let hosts = router.routes.iter().flat_map(named_hosts).collect();
    let upstream = edge.upstream(&service.name.as_str().into(), true, Map::new()).ok()?;
    let mut group = upstream.routes();
    // The last route matches all requests, which would not reach the next rule.
    group.routes.pop();
    Some(RouteGroup {
        tokens: TokenRequirement::of_rule(listener, rule),
        sources: rule.sources(),
        body_limit: rule.body_limit(),
        translates_grpc_web: listener.grpc_web && upstream.speaks_http2(),
        hosts,
        ..group
    })
}

/// The hosts that the route of a `service-router` matches.
fn named_hosts(route: &Route) -> Vec<String> {
    match route.criteria.as_ref().and_then(|criteria| criteria.http.as_ref()).filter(|http| !http.hosts.is_empty()) {
        Some(http) => http.hosts.iter().filter_map(|host| hosts::parse(host).ok()).collect(),
        None => vec![hosts::ANY.to_owned()],
    }
}

/// The routes for one match of the rule at `position` in an `http-route`.
fn group(
    edge: &mut Edge<'_>,
    listener: &ApiGatewayListener,
    route: &str,
    position: usize,
    rule: &HttpRouteRule,
    matcher: &HttpRouteMatch,
    notices: &mut Vec<Notice>,
) -> RouteGroup {
    // Add the clusters of the rule's services. A service that cannot be called is left out with a notice.
    let mut upstreams = Vec::new();
    let mut ignored = Vec::new();
    for service in &rule.services {
        match edge.upstream(&service.name.as_str().into(), true, Map::new()) {
            Ok(upstream) => upstreams.push((service, upstream)),
            Err(why) => ignored.push(format!("{} gets no requests: {why}", service.name)),
        }
        if edge.view.config_entry(Kind::ServiceRouter, &service.name).is_some() {
            ignored.push(format!("the service-router of {} has no effect on the gateway's requests", service.name));
        }
    }

    let is_grpc = upstreams.iter().all(|(_, upstream)| upstream.is_grpc());
    let routings =
        upstreams.iter().filter_map(|(service, upstream)| Some((*service, &*upstream.table.as_ref()?.routing)));
    let name = format!("{route}[{position}]");
    let routings = routings.collect::<Vec<_>>();
    let routes = http_route::routes(&name, rule, matcher, &routings, is_grpc, Defaults::of(edge.view), &mut ignored);
    for why in ignored {
        notices.push(Notice::new(format!("http-route {route}"), format!("Rules[{position}]: {why}")));
    }

    RouteGroup {
        protocol: if is_grpc { Protocol::Grpc } else { Protocol::Http },
        clusters: upstreams.iter().flat_map(|(_, upstream)| upstream.routes().clusters).collect(),
        failover_targets: upstreams.iter().flat_map(|(_, upstream)| upstream.routes().failover_targets).collect(),
        tokens: TokenRequirement::of_rule(listener, rule),
        sources: rule.sources(),
        body_limit: rule.body_limit(),
        translates_grpc_web: listener.grpc_web && upstreams.iter().all(|(_, upstream)| upstream.speaks_http2()),
        hosts: [hosts::ANY.to_owned()].into(),
        ..RouteGroup::without_clusters(routes)
    }
}
