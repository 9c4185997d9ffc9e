//! The reference implementation of authorization: evaluates intentions one by one, as their documentation describes. It
//! is simple and slow and shares no logic with the compiler, whose tests compare both results.

use std::sync::LazyLock;

use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;
use weft_model::ServiceName;
use weft_model::intention::{Action, HeaderPermission, HttpPermission, Intention, JwtRequirement, Permission, Rule};
use weft_model::re2;

use super::{RuleId, Terms, Verdict, by_default, condition, deciding, partial_grants, path};
use crate::request::{Request, header_name};
use crate::text::Form;

static PLAIN: LazyLock<Option<Regex>> = LazyLock::new(|| whole(path::PLAIN));

/// Whether a request from `source` is allowed or denied. `intentions` are those of the destination, sorted by
/// precedence. Without a request, as on TCP, permissions deny.
#[must_use]
pub fn decide(intentions: &[Intention], terms: Terms, source: &ServiceName, request: Option<&Request>) -> Action {
    verdict(intentions, terms, source, request).action
}

/// Like [`decide`], but also names the rule that decides.
#[must_use]
pub fn verdict(intentions: &[Intention], terms: Terms, source: &ServiceName, request: Option<&Request>) -> Verdict {
    let http = if terms.protocol.is_http() { request } else { None };
    if let Some(request) = http
        && let Some(grant) = partial_grants(intentions, source).find(|grant| is_granted(grant, terms, request))
    {
        return Verdict { action: Action::Allow, by: Some(RuleId::of(grant, None)) };
    }

    // An allowed call is still denied if it lacks the JWT that the whole intention requires.
    let verdict = without_tokens(intentions, terms, source, request);
    if verdict.action == Action::Allow
        && let Some(intention) = deciding(intentions, source)
        && let Some(jwt) = &intention.jwt
        && !http.is_some_and(|request| has_token(jwt, request))
    {
        return Verdict { action: Action::Deny, by: Some(RuleId::of(intention, None)) };
    }
    verdict
}

fn is_granted(grant: &Intention, terms: Terms, request: &Request) -> bool {
    let is_listed = match &grant.rule {
        Rule::Action(_) => true,
        Rule::Permissions(permissions) => permissions.iter().any(|permission| matches(permission, terms, request)),
    };
    is_listed && grant.jwt.as_ref().is_none_or(|jwt| has_token(jwt, request))
}

/// The decision if the tokens that all requests of the intention need are not considered.
fn without_tokens(intentions: &[Intention], terms: Terms, source: &ServiceName, request: Option<&Request>) -> Verdict {
    let default = Verdict { action: by_default(terms.default), by: None };
    let Some(intention) = deciding(intentions, source) else { return default };
    let by = |action, permission| Verdict { action, by: Some(RuleId::of(intention, permission)) };

    match (&intention.rule, request) {
        (Rule::Action(action), _) => by(*action, None),
        (Rule::Permissions(permissions), Some(request)) if terms.protocol.is_http() => {
            for (position, permission) in permissions.iter().enumerate() {
                if matches(permission, terms, request) {
                    return by(condition::action(permission), Some(position));
                }
            }
            default
        }

        // Permissions can only be checked against an HTTP request.
        (Rule::Permissions(_), _) => by(Action::Deny, None),
    }
}

fn matches(permission: &Permission, terms: Terms, request: &Request) -> bool {
    let denies = condition::action(permission) == Action::Deny;
    if permission.audit {
        return false;
    }
    if permission.jwt.as_ref().is_some_and(|jwt| !has_token(jwt, request)) {
        return false;
    }
    let Some(http) = &permission.http else { return denies || permission.jwt.is_some() };
    let named = |method: &String| *method == request.method || (denies && method.eq_ignore_ascii_case(&request.method));
    let method = http.methods.is_empty() || http.methods.iter().any(named);
    method
        && path_matches(http, denies, terms.guard_paths, request.bare_path())
        && http.header.iter().all(|header| header_matches(header, denies, request))
}

/// Whether the request has a valid JWT of one of the providers, with the required claims.
fn has_token(requirement: &JwtRequirement, request: &Request) -> bool {
    requirement.providers.iter().any(|provider| {
        let Some(claims) = request.tokens.get(&provider.name) else { return false };
        provider.verify_claims.iter().all(|wanted| {
            let claim = wanted.path.iter().try_fold(claims, |claims, name| claims.get(name));
            let is_wanted = |value: &Value| value.as_str() == Some(wanted.value.as_str());
            match claim {
                Some(Value::Array(values)) => values.iter().any(is_wanted),
                Some(value) => is_wanted(value),
                None => false,
            }
        })
    })
}

fn path_matches(http: &HttpPermission, denies: bool, guard: bool, path: &str) -> bool {
    let criterion =
        [(Form::Exact, &http.path_exact), (Form::Prefix, &http.path_prefix), (Form::Regex, &http.path_regex)];
    let Some((form, wanted)) = criterion.into_iter().find(|(_, wanted)| !wanted.is_empty()) else { return true };
    if guard && !is_plain_path(path) {
        return denies;
    }
    fits(form, wanted, false, path.as_bytes()).unwrap_or(denies)
}

/// Whether every application interprets a normalized path alike.
#[must_use]
pub fn is_plain_path(path: &str) -> bool {
    PLAIN.as_ref().is_some_and(|plain| plain.is_match(path.as_bytes()))
}

/// Whether a request meets a header condition. In doubt, it meets that of a permission that denies, and no other.
fn header_matches(header: &HeaderPermission, denies: bool, request: &Request) -> bool {
    let name = header_name(&header.name);
    let lines = request.lines(&name);
    let Some((form, wanted)) = condition::header_criterion(header) else { return lines.is_empty() == header.invert };
    let fits = |text: &[u8]| fits(form, wanted, header.ignore_case, text);

    // The result for uncertain cases, before `invert` is applied.
    let in_doubt = denies != header.invert;
    // An unsupported regular expression is uncertain even if the request does not have the header.
    let is_unsupported = fits(b"").is_none();
    if is_unsupported {
        return denies;
    }

    let text_matches = |text: &[u8]| fits(text).unwrap_or(in_doubt);
    let unreadable = in_doubt && form != Form::Contains && lines.iter().any(|line| !line.is_ascii());
    let is_match = unreadable
        || lines
            .iter()
            .any(|line| text_matches(line) || (in_doubt && line.is_ascii() && elements(line).any(text_matches)));
    is_match != header.invert
}

/// All sequences of whole elements of a comma-separated header value, with and without the blanks around them.
fn elements(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let commas: Vec<usize> = (0..line.len()).filter(|at| line[*at] == b',').collect();
    let starts: Vec<usize> = std::iter::once(0).chain(commas.iter().map(|at| at + 1)).collect();
    let ends: Vec<usize> = commas.iter().copied().chain([line.len()]).collect();
    let runs = starts.into_iter().flat_map(move |start| ends.clone().into_iter().map(move |end| (start, end)));

    runs.filter(|(start, end)| start <= end).flat_map(move |(start, end)| {
        let run = &line[start..end];
        let is_blank = |byte: &u8| *byte == b' ' || *byte == b'\t';

        // Blanks are trimmed next to commas, not at the ends of the header line.
        let leading_blanks = if start == 0 { 0 } else { run.iter().take_while(|byte| is_blank(byte)).count() };
        let trailing_blanks =
            if end == line.len() { 0 } else { run.iter().rev().take_while(|byte| is_blank(byte)).count() };
        let trimmed_end = run.len() - trailing_blanks.min(run.len() - leading_blanks);

        // Untrimmed, trimmed on the left, on the right, and on both sides.
        [run, &run[leading_blanks..], &run[..run.len() - trailing_blanks], &run[leading_blanks..trimmed_end]]
    })
}

/// Whether `text` matches the permission's value `wanted`; `None` if `wanted` is a regular expression that proxies do
/// not support.
fn fits(form: Form, wanted: &str, ignore_case: bool, text: &[u8]) -> Option<bool> {
    let fold = |text: &[u8]| if ignore_case { text.to_ascii_lowercase() } else { text.to_vec() };
    let wanted_bytes = fold(wanted.as_bytes());
    let folded = fold(text);
    Some(match form {
        Form::Exact => folded == wanted_bytes,
        Form::Prefix => folded.starts_with(&wanted_bytes),
        Form::Suffix => folded.ends_with(&wanted_bytes),
        Form::Contains => folded.windows(wanted_bytes.len()).any(|window| window == wanted_bytes),
        Form::Regex => {
            re2::translate(wanted)?;
            text.is_ascii() && whole(wanted)?.is_match(text)
        }
    })
}

/// Compiles a regular expression that has to match the whole text.
fn whole(pattern: &str) -> Option<Regex> {
    RegexBuilder::new(&format!("\\A(?:{pattern})\\z")).build().ok()
}
