//! The routes of an upstream, with only the conditions and actions that gRPC clients support.

use std::collections::BTreeSet;

use weft_model::config_entry::Protocol;
use weft_names::patterns;

use super::{refusal, without_effect};
use crate::Notice;
use crate::authz::is_grpc_metadata;
use crate::plan::RouteTable;
use crate::routing::percent::TakenShares;
use crate::routing::{
    Action, Criteria, Forward, Hashed, HeaderCriterion, HeaderEdits, Leg, Matcher, PathCriterion, Respond, Retries,
    Route, Timeouts,
};
use crate::text::Text;

/// The method of all gRPC calls.
const POST: &str = "POST";

/// grpc-java fails all calls of a route whose timeout has more than seven digits of seconds.
const TIMEOUT_MS_MAX: u64 = 9_999_999_000;
/// grpc-java counts attempts in a signed integer.
const RETRIES_MAX: u32 = i32::MAX.unsigned_abs() - 1;

pub(super) fn of(table: &RouteTable, about: &str, notices: &mut Vec<Notice>) -> Vec<Route> {
    let mut taken = TakenShares::default();
    let mut routes = Vec::new();
    for spec in &table.routing.routes {
        let Some(mut converted) = route(spec, table, about, notices) else { continue };
        converted.criteria.share = taken.exclude(spec);
        routes.push(converted);
    }
    routes
}

/// gRPC fails a call with `UNAVAILABLE` if its route does not forward.
pub(super) fn refusing(name: String, criteria: Criteria) -> Route {
    let action = Action::Respond(Respond { status: 503, body: String::new(), headers: Vec::new() });
    Route { name, criteria, callers: Vec::new(), action }
}

/// Converts a route for a gRPC client. If gRPC cannot apply the route safely, it refuses its calls; harmless settings
/// are dropped with a notice. `None` if no gRPC call matches the route.
fn route(spec: &Route, table: &RouteTable, about: &str, notices: &mut Vec<Notice>) -> Option<Route> {
    let about = if spec.name.is_empty() { about.to_owned() } else { format!("route {} of {about}", spec.name) };
    let (criteria, is_wider) = criteria(&spec.criteria, &table.name)?;
    let Action::Forward(to) = &spec.action else {
        notices.extend(refusal(&about, [("Redirect and Respond", true)]));
        return Some(refusing(spec.name.clone(), criteria));
    };

    // A call without its changes could reach another method, or pass an intention that the changed call would not.
    let unsupported = [
        ("matches on cookies and on gRPC's own headers", is_wider),
        ("rewrites", to.rewrite.is_some() || !to.host.is_empty()),
        ("RequestHeaders", !to.request_headers.is_empty() || to.legs.iter().any(|leg| !leg.request_headers.is_empty())),
        ("PerTryTimeout", to.timeouts.try_ms.is_some()),
        ("IdleTimeout", to.timeouts.idle_ms.is_some_and(|ms| ms > 0)),
    ];
    if let Some(notice) = refusal(&about, unsupported) {
        notices.push(notice);
        return Some(refusing(spec.name.clone(), criteria));
    }

    let forward = forward(to, table.protocol);
    let ignored = [
        ("ResponseHeaders", !to.response_headers.is_empty() || to.legs != forward.legs),
        ("Mirror", !to.mirrors.is_empty()),
        ("Sticky", to.is_sticky),
        ("HedgeAfter", to.retries.as_ref().is_some_and(|retries| retries.hedge_ms.is_some())),
        ("HashPolicies without a header", to.hash != forward.hash),
    ];
    notices.extend(without_effect(&about, ignored));
    Some(Route { criteria, action: Action::Forward(Box::new(forward)), ..spec.clone() })
}

/// Converts a route's match for a proxyless gRPC client that calls `authority`. The flag is true if a condition that
/// gRPC cannot evaluate was dropped, so that the result matches more calls than `spec`. `None` if no gRPC call can
/// match.
fn criteria(spec: &Criteria, authority: &str) -> Option<(Criteria, bool)> {
    // gRPC calls are POST requests without a query.
    if !spec.query.is_empty() || !(spec.methods.is_empty() || spec.methods.iter().any(|method| method == POST)) {
        return None;
    }

    // gRPC cannot match single cookies, so it only checks that the call has any.
    let mut headers = Vec::new();
    let mut is_wider = !spec.cookies.is_empty();
    if is_wider {
        headers.push(HeaderCriterion { name: "cookie".to_owned(), matcher: Matcher::Present, invert: false });
    }

    // These headers are the same in all calls, so their conditions are decided here.
    let constants = [(":authority", authority), (":method", POST), ("content-type", "application/grpc")];
    for header in &spec.headers {
        match constants.iter().find(|(name, _)| *name == header.name) {
            Some((_, value)) if header.matcher.fits(value.as_bytes()) == header.invert => return None,
            Some(_) => {}
            // A client adds its user agent after it has chosen the route.
            None if is_grpc_metadata(&header.name) && header.name != "user-agent" => headers.extend(portable(header)),
            None => is_wider = true,
        }
    }

    // gRPC has no match for whole path segments.
    let path = if let PathCriterion::Segments(prefix) = &spec.path {
        let case = if spec.ignore_case { "(?i)" } else { "" };
        PathCriterion::Regex(format!("{case}{}(?:/.*)?", patterns::literal(prefix)))
    } else {
        spec.path.clone()
    };
    Some((Criteria { path, ignore_case: spec.ignore_case, headers, share: spec.share, ..Criteria::any() }, is_wider))
}

/// Conditions that all libraries read as `header`. grpc-java includes the end of a range, and the others do not. So a second
/// condition decides about the number on which they disagree.
fn portable(header: &HeaderCriterion) -> Vec<HeaderCriterion> {
    let Matcher::Range { start, end } = header.matcher else { return vec![header.clone()] };
    let end = if header.invert { end.saturating_sub(1).max(start) } else { end };
    let sign = match end.signum() {
        1 => "[+]?",
        -1 => "-",
        _ => "[+-]?",
    };
    let number = Matcher::Text(Text::regex(format!("{sign}0*{}", end.unsigned_abs())));
    vec![
        HeaderCriterion { matcher: Matcher::Range { start, end }, ..header.clone() },
        HeaderCriterion { matcher: number, invert: true, ..header.clone() },
    ]
}

fn forward(spec: &Forward, protocol: Protocol) -> Forward {
    Forward {
        legs: spec.legs.iter().map(|leg| Leg { response_headers: HeaderEdits::default(), ..leg.clone() }).collect(),
        response_headers: HeaderEdits::default(),
        timeouts: Timeouts { request_ms: spec.timeouts.request_ms.map(|ms| ms.min(TIMEOUT_MS_MAX)), ..spec.timeouts },
        retries: spec.retries.as_ref().and_then(|policy| retries(policy, protocol)),
        hash: spec.hash.iter().filter(|policy| matches!(policy.hashed, Hashed::Header(_))).cloned().collect(),
        is_sticky: false,
        mirrors: Vec::new(),
        ..spec.clone()
    }
}

/// Translates Envoy's retry conditions into the status codes by which gRPC retries. Returns `None` if no condition
/// translates, or if the policy does not cover gRPC calls. gRPC needs no policy for calls that have not reached a
/// server.
fn retries(spec: &Retries, protocol: Protocol) -> Option<Retries> {
    let grpc_status = |condition: &String| match condition.as_str() {
        "cancelled" | "deadline-exceeded" | "internal" | "resource-exhausted" => Some(condition.clone()),
        "unavailable" | "5xx" | "gateway-error" | "reset" => Some("unavailable".to_owned()),
        "retriable-status-codes" if spec.status_codes.contains(&503) => Some("unavailable".to_owned()),
        _ => None,
    };
    let on: BTreeSet<_> = spec.on.iter().filter_map(grpc_status).collect();

    // Every gRPC call is a POST request.
    let covers_grpc =
        spec.methods.iter().any(|method| method == POST) || (spec.methods.is_empty() && protocol == Protocol::Grpc);
    if !covers_grpc || on.is_empty() {
        return None;
    }

    Some(Retries {
        on: on.into_iter().collect(),
        count: spec.count.min(RETRIES_MAX),
        status_codes: Vec::new(),
        methods: Vec::new(),
        hedge_ms: None,
        ..*spec
    })
}
