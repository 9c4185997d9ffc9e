//! Keeps a caller on its leg: by a hash of the request, or by a cookie that names the leg.

use weft_model::config_entry::{Sticky, StickyCookie};
use weft_model::discovery_chain::digest;

use super::{Action, Forward, HashPolicy, Hashed, Leg, Matcher, Route, SHARES, ValueCriterion};
use crate::text::{Form, Text};

/// Applies the stickiness of a splitter to a route that leads to it. Routes for callers with a cookie come first.
pub(super) fn apply(mut route: Route, sticky: Option<&Sticky>) -> Vec<Route> {
    let Some(sticky) = sticky else { return vec![route] };
    let Action::Forward(forward) = &mut route.action else { return vec![route] };

    // Without a cookie, a hash of the request chooses the leg.
    let Some(cookie) = &sticky.cookie else {
        let hashed = if !sticky.header.is_empty() {
            Hashed::Header(sticky.header.to_ascii_lowercase())
        } else if !sticky.query_parameter.is_empty() {
            Hashed::QueryParameter(sticky.query_parameter.clone())
        } else {
            Hashed::SourceIp
        };
        // The load balancer's hash policies apply only to requests without this header or query parameter.
        forward.hash.insert(0, HashPolicy { hashed, is_terminal: true });
        forward.is_sticky = true;
        return vec![route];
    };

    // The response to a new caller sets a cookie that names the leg.
    let legs = forward.legs.clone();
    for (position, leg) in forward.legs.iter_mut().enumerate() {
        let value = set_cookie(cookie, &value(&legs[..position], leg));
        leg.response_headers.add.push(("set-cookie".to_owned(), value));
    }

    // Each leg gets a route for the callers that return with its cookie.
    let mut routes = Vec::new();
    for (position, leg) in legs.iter().enumerate() {
        routes.extend(returning(&route, leg, cookie, &value(&legs[..position], leg)));
    }
    routes.push(route);
    routes
}

/// The route for callers whose cookie names the leg.
fn returning(route: &Route, leg: &Leg, cookie: &StickyCookie, value: &str) -> Option<Route> {
    let Action::Forward(forward) = &route.action else { return None };
    let only = Leg { share: SHARES, ..leg.clone() };
    let mut route = Route {
        action: Action::Forward(Box::new(Forward { legs: vec![only], ..Forward::clone(forward) })),
        ..route.clone()
    };
    let matcher = Matcher::Text(Text::of(Form::Exact, value));
    route.criteria.cookies.push(ValueCriterion { name: cookie.name.clone(), matcher });
    Some(route)
}

/// The value that names a leg: a digest, because callers must not see the names of services.
fn value(earlier: &[Leg], leg: &Leg) -> String {
    let repeats = earlier.iter().filter(|other| other.target == leg.target).count();
    digest(&(leg.target.id() + &"+".repeat(repeats)))
}

fn set_cookie(cookie: &StickyCookie, value: &str) -> String {
    let path = if cookie.path.is_empty() { "/" } else { &cookie.path };
    let age = cookie.ttl.0.as_secs();
    let age = if age == 0 { String::new() } else { format!("; Max-Age={age}") };
    format!("{}={value}; Path={path}{age}; HttpOnly", cookie.name)
}
