//! The reference implementation: decides about one request as proxies do. Chance comes from outside.

use regex::Regex;

use super::{Action, Criteria, Forward, Leg, MILLION, PathCriterion, Rewrite, Route, Routing, SHARES};
use crate::request::Request;

/// The decision about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<'a> {
    pub route: &'a Route,
    pub outcome: Handling<'a>,
}

/// What happens to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Handling<'a> {
    /// The request is sent to the target of a leg. `path` is the path with its query that the target receives. `leg` is
    /// `None` if all legs have the share 0.
    Forwarded { leg: Option<&'a Leg>, path: String },
    /// The caller's proxy answers the request itself, as the route says.
    Answered,
}

/// Decides about a request; `None`: no route matches it. As in Envoy, one random number decides about the shares of all
/// routes and about the leg. The leg follows the plain weights, which xDS rescales where another share would skew them.
#[must_use]
pub fn decide<'a>(routing: &'a Routing, request: &Request, random: u64) -> Option<Decision<'a>> {
    let takes = |criteria: &Criteria| criteria.matches(request) && random % u64::from(MILLION) < criteria.share.into();
    let route = routing.routes.iter().find(|route| takes(&route.criteria))?;
    let Action::Forward(forward) = &route.action else { return Some(Decision { route, outcome: Handling::Answered }) };
    let mut rest = random % u64::from(SHARES);
    let leg = forward.legs.iter().find(|leg| {
        let is_chosen = rest < leg.share.into();
        rest = rest.saturating_sub(leg.share.into());
        is_chosen
    });
    let path = rewritten(forward.rewrite.as_ref(), &route.criteria.path, request);
    Some(Decision { route, outcome: Handling::Forwarded { leg, path } })
}

/// The request as the target of a leg receives it. Envoy's commands in header values, such as `%REQ(x-user)%`, are not
/// evaluated.
pub fn received(criteria: &Criteria, forward: &Forward, leg: &Leg, request: &Request) -> Request {
    let mut received =
        Request { path: rewritten(forward.rewrite.as_ref(), &criteria.path, request), ..request.clone() };
    if !forward.host.is_empty() {
        received.authority.clone_from(&forward.host);
    }
    // The changes of a leg override those of its route.
    forward.request_headers.apply(&mut received.headers);
    leg.request_headers.apply(&mut received.headers);
    received
}

fn rewritten(rewrite: Option<&Rewrite>, matched: &PathCriterion, request: &Request) -> String {
    let (path, query) = request.path.split_at(request.path.find('?').unwrap_or(request.path.len()));
    let new = match (rewrite, matched) {
        (None, _) => return request.path.clone(),
        (Some(Rewrite::Prefix(to)), PathCriterion::Prefix(prefix) | PathCriterion::Segments(prefix)) => {
            format!("{to}{}", path.get(prefix.len()..).unwrap_or_default())
        }
        (Some(Rewrite::Prefix(to)), PathCriterion::Exact(_) | PathCriterion::Regex(_)) => to.clone(),
        (Some(Rewrite::Regex { pattern, substitution }), _) => match Regex::new(pattern) {
            Ok(pattern) => pattern.replace_all(path, expansion(substitution)).into_owned(),
            Err(_) => path.to_owned(),
        },
    };
    new + query
}

/// Converts a substitution from the syntax of RE2, with `\1` for a group, to that of the Rust library, with `${1}`.
fn expansion(substitution: &str) -> String {
    let mut out = String::with_capacity(substitution.len());
    let mut chars = substitution.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => match chars.next() {
                Some(digit) if digit.is_ascii_digit() => out.extend(["${", digit.encode_utf8(&mut [0; 4]), "}"]),
                Some(other) => out.push(other),
                None => out.push('\\'),
            },
            '$' => out.push_str("$$"),
            other => out.push(other),
        }
    }
    out
}
