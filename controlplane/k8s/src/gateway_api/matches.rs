//! Translates the matches of a rule into the criteria of a `service-router`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use weft_model::config_entry::{RouteHeader, RouteHttpMatch, RouteQueryParam};

use super::rule;
use crate::kubernetes::api::{MatchType, RouteMatch, RouteRule, ValueMatch};

/// The place of a match among all matches of a host: the smaller one comes first.
pub(super) type Precedence = (u8, Reverse<[usize; 4]>);

/// One match of a rule.
#[derive(Clone)]
pub(super) struct Match {
    pub(super) precedence: Precedence,
    pub(super) criteria: RouteHttpMatch,
}

impl Match {
    /// Makes a prefix match text instead of segments. All matches get one precedence and so keep their order, except
    /// that one for all requests stays last, after those of other routes.
    pub(super) fn follow_istio(&mut self, given: &RouteMatch) {
        if !self.criteria.path_segments.is_empty() {
            self.criteria.path_segments.clear();
            self.criteria.path_prefix = given.path.value.clone().unwrap_or_default();
        }
        if self.precedence != (2, Reverse([0; 4])) {
            self.precedence = (1, Reverse([0; 4]));
        }
    }
}

pub(super) fn exact(path: &str) -> RouteHttpMatch {
    RouteHttpMatch { path_exact: path.to_owned(), ..RouteHttpMatch::default() }
}

pub(super) fn prefix(path: &str) -> RouteHttpMatch {
    RouteHttpMatch { path_prefix: path.to_owned(), ..RouteHttpMatch::default() }
}

pub(super) fn segments(path: &str) -> RouteHttpMatch {
    RouteHttpMatch { path_segments: path.to_owned(), ..RouteHttpMatch::default() }
}

pub(super) fn regex(pattern: &str) -> RouteHttpMatch {
    RouteHttpMatch { path_regex: pattern.to_owned(), ..RouteHttpMatch::default() }
}

pub(super) fn header_matching(name: &str, pattern: &str) -> RouteHeader {
    RouteHeader { name: name.to_owned(), regex: pattern.to_owned(), ..RouteHeader::default() }
}

/// The matches of a rule. A rule without any matches all requests.
pub(super) fn of_rule(rule: &RouteRule, is_grpc: bool) -> Result<Vec<Match>, String> {
    let translate = if is_grpc { grpc_match } else { http_match };
    let mut matches = rule.matches.iter().map(translate).collect::<Result<Vec<_>, _>>()?;
    if matches.is_empty() {
        matches.push(translate(&RouteMatch::default())?);
    }

    rule::check(matches.iter().map(|Match { criteria, .. }| rule::matching(criteria.clone())))?;
    Ok(matches)
}

fn http_match(given: &RouteMatch) -> Result<Match, String> {
    let value = given.path.value.as_deref().unwrap_or("/");
    let trimmed = value.trim_end_matches('/');
    let (class, length, mut criteria) = match given.path.kind.as_ref().unwrap_or(&MatchType::PathPrefix) {
        MatchType::Exact => (0, 0, exact(value)),
        MatchType::RegularExpression => (1, value.len(), regex(value)),
        MatchType::PathPrefix if trimmed.is_empty() => (2, 0, prefix("/")),
        MatchType::PathPrefix => (2, trimmed.len(), segments(trimmed)),
        MatchType::Other(other) => return Err(format!("path.type: {other} is not supported")),
    };

    let parameter = |RouteHeader { name, exact, regex, .. }| RouteQueryParam { name, exact, regex, present: false };
    criteria.methods.extend(given.method.http.clone());
    criteria.header = conditions(&given.headers, str::to_lowercase)?;
    criteria.query_param = conditions(&given.query_params, str::to_owned)?.into_iter().map(parameter).collect();

    let counts = [length, criteria.methods.len(), criteria.header.len(), criteria.query_param.len()];
    Ok(Match { precedence: (class, Reverse(counts)), criteria })
}

fn grpc_match(given: &RouteMatch) -> Result<Match, String> {
    let service = given.method.grpc.service.as_str();
    let method = given.method.grpc.method.as_str();
    let or_any = |pattern: &str| if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{pattern})") };
    let mut criteria = match (given.method.grpc.kind.as_ref().unwrap_or(&MatchType::Exact), service, method) {
        (_, "", "") => prefix("/"),
        // The name of a method has no character with a meaning in a regular expression.
        (MatchType::RegularExpression, ..) | (MatchType::Exact, "", _) => {
            regex(&format!("/{}/{}", or_any(service), or_any(method)))
        }
        (MatchType::Exact, _, "") => prefix(&format!("/{service}/")),
        (MatchType::Exact, ..) => exact(&format!("/{service}/{method}")),
        (other, ..) => return Err(format!("method.type: {other} is not supported")),
    };

    criteria.header = conditions(&given.headers, str::to_lowercase)?;
    let class = if service.is_empty() && method.is_empty() { 2 } else { 0 };
    let precedence = (class, Reverse([service.len(), method.len(), criteria.header.len(), 0]));
    Ok(Match { precedence, criteria })
}

/// The conditions for headers or query parameters. Of several for one name, only the first one counts.
fn conditions(given: &[ValueMatch], normalize: fn(&str) -> String) -> Result<Vec<RouteHeader>, String> {
    let mut seen = BTreeSet::new();
    let mut conditions = Vec::new();
    for ValueMatch { kind, name, value } in given {
        let name = normalize(name);
        let value = value.clone().unwrap_or_default();
        let condition = match kind {
            Some(MatchType::Exact) | None => RouteHeader { name: name.clone(), exact: value, ..RouteHeader::default() },
            Some(MatchType::RegularExpression) => header_matching(&name, &value),
            Some(other) => return Err(format!("the type {other} of the match for {name} is not supported")),
        };
        if seen.insert(name) {
            conditions.push(condition);
        }
    }
    Ok(conditions)
}
