//! Evaluates compiled intentions as a proxy does. Only tests use this.

use serde_json::Value;
use weft_model::intention::Action;
use weft_names::{Domains, spiffe};

use super::expr::Expr;
use super::{Authorization, Principal};
use crate::request::Request;
use crate::text::matches_whole;

/// Whether compiled intentions allow or deny a request from the caller with this SPIFFE ID.
#[must_use]
pub fn evaluate(authorization: &Authorization, source: &str, request: Option<&Request>) -> Action {
    if authorization.refused_domain.as_deref().is_some_and(|domain| spiffe::trust_domain_of(source) == Some(domain)) {
        return Action::Deny;
    }

    let is_caller = |principal: &Principal| principal_matches(principal, authorization.own_domains(), source);
    let meets = |expr: &Expr| request.map_or(*expr == Expr::Always(true), |request| holds(expr, request));
    if authorization.grants.iter().any(|grant| is_caller(&grant.principal) && meets(&grant.condition)) {
        return Action::Allow;
    }

    let is_listed = authorization.layer4.iter().any(is_caller)
        || authorization.layer7.iter().filter(|policy| is_caller(&policy.principal)).any(|policy| match request {
            Some(request) => policy.rules.iter().any(|rule| holds(rule, request)),
            // Without a request, HTTP rules can deny but never allow.
            None => authorization.listed == Action::Deny,
        });

    // Listed calls get the list's action, and all others the opposite.
    match (authorization.listed, is_listed) {
        (Action::Allow, true) | (Action::Deny, false) => Action::Allow,
        (Action::Allow, false) | (Action::Deny, true) => Action::Deny,
    }
}

/// The name of the denial that a proxy reports for a request from the caller with this SPIFFE ID.
#[must_use]
pub fn evaluate_denials<'a>(authorization: &'a Authorization, source: &str, request: &Request) -> Option<&'a str> {
    let matching = authorization.denials.iter().filter(|denial| {
        principal_matches(&denial.principal, authorization.own_domains(), source) && holds(&denial.condition, request)
    });
    matching.map(|denial| denial.name.as_str()).min()
}

fn principal_matches(principal: &Principal, domains: Domains<'_>, source: &str) -> bool {
    let (pattern, but) = principal.patterns(domains);
    let matches = |pattern: &String| matches_whole(pattern, source.as_bytes());
    matches(&pattern) && !but.iter().any(matches)
}

fn holds(expr: &Expr, request: &Request) -> bool {
    match expr {
        Expr::Always(holds) => *holds,
        Expr::All(parts) => parts.iter().all(|part| holds(part, request)),
        Expr::Any(parts) => parts.iter().any(|part| holds(part, request)),
        Expr::Not(part) => !holds(part, request),
        Expr::Path(text) => text.matches(request.bare_path().as_bytes()),
        Expr::Header { name, text } => request.lines(name).into_iter().any(|line| text.matches(line)),
        Expr::HeaderPresent(name) => !request.lines(name).is_empty(),
        Expr::Token { provider, claim } => request.tokens.get(provider).is_some_and(|payload| {
            let Some(claim) = claim else { return true };
            match payload.pointer(&format!("/{}", claim.path.join("/"))) {
                Some(Value::Array(values)) => values.contains(&Value::from(claim.value.as_str())),
                found => found == Some(&Value::from(claim.value.as_str())),
            }
        }),
    }
}
