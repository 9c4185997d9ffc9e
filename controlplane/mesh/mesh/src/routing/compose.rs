//! Combines two routings that requests pass one after the other into one route table.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::discovery_chain::Target;

use super::{
    Action, Criteria, Forward, HeaderEdits, Leg, MILLION, PathCriterion, Route, Routing, SHARES, Timeouts, shares,
};

/// The number of routes from which further outer routes get only the last inner route.
const ROUTES_MAX: usize = 1000;

/// One route cannot do what two routes do in a row.
struct Inexpressible;

/// Merges two routing steps into one table: a request takes a route of `outer`, and then a route in the `inner` routing
/// of its target. Also returns the targets for which an outer route could be merged only with their default route.
pub(crate) fn compose(outer: &Routing, inner: &BTreeMap<Target, Routing>) -> (Routing, BTreeSet<Target>) {
    let mut composed = Routing { routes: Vec::new(), targets: outer.targets.clone() };
    let mut partial = BTreeSet::new();
    for (target, destination) in &outer.targets {
        let further = inner.get(target).into_iter().flat_map(|routing| routing.targets.keys());
        composed.targets.extend(further.map(|target| (target.clone(), destination.clone())));
    }

    for route in &outer.routes {
        let Action::Forward(forward) = &route.action else {
            composed.routes.push(route.clone());
            continue;
        };
        if composed.routes.len() < ROUTES_MAX
            && let Ok(routes) = with_all_routes(route, forward, inner)
        {
            composed.routes.extend(routes);
            continue;
        }

        // The routes cannot be combined, or there are too many: only the inner default routes apply.
        let has_more = |target: &&Target| inner.get(target).is_some_and(|routing| routing.routes.len() > 1);
        partial.extend(forward.legs.iter().map(|leg| &leg.target).filter(has_more).cloned());
        composed
            .routes
            .push(Route { action: Action::Forward(Box::new(with_last_routes(forward, inner))), ..route.clone() });
    }
    (composed, partial)
}

/// Combines an outer route, whose action is `forward`, with each inner route of its only target that a request can also
/// match. Fails if a single route cannot have the effect of both.
fn with_all_routes(
    outer: &Route,
    forward: &Forward,
    inner: &BTreeMap<Target, Routing>,
) -> Result<Vec<Route>, Inexpressible> {
    let [leg] = forward.legs.as_slice() else { return Err(Inexpressible) };
    let inner = inner.get(&leg.target).ok_or(Inexpressible)?;
    // The inner routes would have to match the rewritten path.
    if forward.rewrite.is_some() {
        return Err(Inexpressible);
    }
    let edits_headers =
        !(forward.host.is_empty() && forward.request_headers.is_empty() && leg.request_headers.is_empty());
    let edits_responses = !(forward.response_headers.is_empty() && leg.response_headers.is_empty());

    let mut routes = Vec::new();
    for route in &inner.routes {
        let Some(criteria) = both(&outer.criteria, &route.criteria)? else { continue };
        let (action, replaces_match) = match &route.action {
            Action::Forward(next) => {
                (Action::Forward(Box::new(followed_by(forward, leg, next))), next.rewrite.is_some())
            }
            // A reply of the proxy would lack the response headers of the outer route.
            Action::Redirect(_) | Action::Respond(_) if edits_responses => return Err(Inexpressible),
            Action::Redirect(redirect) => (route.action.clone(), redirect.path.is_some()),
            Action::Respond(_) => (route.action.clone(), false),
        };

        // An inner rewrite replaces the path that its own route has matched, and inner conditions would have to see the
        // changed headers.
        let reads_headers = !(route.criteria.headers.is_empty() && route.criteria.cookies.is_empty());
        if (replaces_match && criteria.path != route.criteria.path) || (edits_headers && reads_headers) {
            return Err(Inexpressible);
        }

        // API gateways find the default routes by the name of the last route.
        let name = match outer.name.as_str() {
            "" => route.name.clone(),
            outer_name if inner.routes.last().is_some_and(|last| last.name == route.name) => outer_name.to_owned(),
            outer_name => format!("{outer_name}/{}", route.name),
        };
        routes.push(Route { name, criteria, callers: outer.callers.clone(), action });
    }
    Ok(routes)
}

/// The criteria of the requests that meet both; `None` if there are no such requests.
fn both(outer: &Criteria, inner: &Criteria) -> Result<Option<Criteria>, Inexpressible> {
    let Some(narrower) = narrower_path(outer, inner)? else { return Ok(None) };
    if outer.share < MILLION && inner.share < MILLION {
        return Err(Inexpressible);
    }
    let mut methods = if inner.methods.is_empty() { &outer.methods } else { &inner.methods }.clone();
    methods.retain(|method| outer.methods.is_empty() || outer.methods.contains(method));
    Ok((outer.methods.is_empty() || !methods.is_empty()).then(|| Criteria {
        path: narrower.path.clone(),
        ignore_case: narrower.ignore_case,
        methods,
        headers: [&outer.headers[..], &inner.headers].concat(),
        query: [&outer.query[..], &inner.query].concat(),
        cookies: [&outer.cookies[..], &inner.cookies].concat(),
        is_grpc: outer.is_grpc || inner.is_grpc,
        share: outer.share.min(inner.share),
    }))
}

/// The criteria whose paths the other ones match too; `None` if no path matches both.
fn narrower_path<'a>(outer: &'a Criteria, inner: &'a Criteria) -> Result<Option<&'a Criteria>, Inexpressible> {
    let start = |criteria: &'a Criteria| match &criteria.path {
        PathCriterion::Prefix(text) | PathCriterion::Segments(text) | PathCriterion::Exact(text) => {
            if criteria.ignore_case { None } else { Some(text.as_str()) }
        }
        PathCriterion::Regex(_) => None,
    };
    for (wide, narrow) in [(outer, inner), (inner, outer)] {
        if let PathCriterion::Prefix(prefix) = &wide.path
            && start(narrow).unwrap_or("/").starts_with(prefix)
        {
            return Ok(Some(narrow));
        }
    }
    let (outer_start, inner_start) = start(outer).zip(start(inner)).ok_or(Inexpressible)?;
    if outer_start.starts_with(inner_start) || inner_start.starts_with(outer_start) {
        Err(Inexpressible)
    } else {
        Ok(None)
    }
}

/// The time limits and retries of the outer route take precedence.
fn followed_by(outer: &Forward, leg: &Leg, inner: &Forward) -> Forward {
    Forward {
        legs: continued(outer, leg, inner).collect(),
        rewrite: inner.rewrite.clone(),
        host: if inner.host.is_empty() { &outer.host } else { &inner.host }.clone(),
        request_headers: HeaderEdits::default(),
        response_headers: HeaderEdits::default(),
        timeouts: Timeouts {
            request_ms: outer.timeouts.request_ms.or(inner.timeouts.request_ms),
            try_ms: outer.timeouts.try_ms.or(inner.timeouts.try_ms),
            idle_ms: outer.timeouts.idle_ms.or(inner.timeouts.idle_ms),
        },
        retries: outer.retries.clone().or_else(|| inner.retries.clone()),
        hash: [&inner.hash[..], &outer.hash].concat(),
        is_sticky: inner.is_sticky,
        mirrors: [&outer.mirrors[..], &inner.mirrors].concat(),
        fault: outer.fault.or(inner.fault),
    }
}

/// The legs of `inner` with all changes of headers. A request passes the outer route first, and a response last.
fn continued<'a>(outer: &'a Forward, leg: &'a Leg, inner: &'a Forward) -> impl Iterator<Item = Leg> + 'a {
    let in_order =
        |edits: [&HeaderEdits; 4]| edits.into_iter().fold(HeaderEdits::default(), |sum, next| sum.with(next));
    inner.legs.iter().map(move |next| {
        let requests = [&outer.request_headers, &leg.request_headers, &inner.request_headers, &next.request_headers];
        let responses =
            [&inner.response_headers, &next.response_headers, &outer.response_headers, &leg.response_headers];
        Leg { request_headers: in_order(requests), response_headers: in_order(responses), ..next.clone() }
    })
}

/// Divides the share of each leg among the legs of its target's last route.
fn with_last_routes(outer: &Forward, inner: &BTreeMap<Target, Routing>) -> Forward {
    // The changes of the outer route stay where they are.
    let without_edits =
        Forward { request_headers: HeaderEdits::default(), response_headers: HeaderEdits::default(), ..outer.clone() };

    // Multiplying two shares gives parts of `SHARES` squared.
    let mut legs = Vec::new();
    for leg in &outer.legs {
        if let Some(Route { action: Action::Forward(last), .. }) =
            inner.get(&leg.target).and_then(|routing| routing.routes.last())
        {
            legs.extend(continued(&without_edits, leg, last).map(|next| Leg { share: leg.share * next.share, ..next }));
        } else {
            legs.push(Leg { share: leg.share * SHARES, ..leg.clone() });
        }
    }

    // Scale back to `SHARES`, and drop the legs that round to nothing.
    let shares = shares(&legs.iter().map(|leg| f64::from(leg.share)).collect::<Vec<_>>());
    let legs = legs.into_iter().zip(shares).filter(|(_, share)| *share > 0).map(|(leg, share)| Leg { share, ..leg });
    Forward { legs: legs.collect(), ..outer.clone() }
}
