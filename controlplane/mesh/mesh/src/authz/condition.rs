//! Translates a permission of an intention into conditions on an HTTP request.
//!
//! Sometimes it is uncertain whether a request matches: applications may interpret its path differently, or a header
//! has several values. A permission that denies matches such a request, and one that allows does not.

use weft_model::intention::{Action, HeaderPermission, HttpPermission, JwtRequirement, Permission, RequiredProvider};
use weft_model::re2;
use weft_names::patterns;

use super::expr::Expr;
use super::path;
use crate::request::header_name;
use crate::text::{Form, Text};

/// A regular expression for any ASCII text. Other text does not match, because regular expressions are not reliable on
/// it.
pub(super) const ASCII: &str = "[\\x00-\\x7f]*";

/// A regular expression for text that is not ASCII. An Envoy that reads expressions as UTF-8 matches only valid UTF-8.
const NOT_ASCII: &str = "[\\x00-\\x7f]*[^\\x00-\\x7f](?s:.)*";

/// The condition under which an intention's permission matches a request. A permission without HTTP conditions, which
/// validation rejects, matches every request if it denies, and none if it allows.
pub(super) fn permission(permission: &Permission, guard_paths: bool) -> Expr {
    let action = action(permission);
    let http = permission.http.as_ref().map(|http| conditions(http, action, guard_paths));
    let parts: Vec<Expr> = http.into_iter().chain(permission.jwt.as_ref().map(token)).collect();
    if parts.is_empty() { Expr::Always(action == Action::Deny) } else { Expr::all(parts) }
}

/// The condition that the request has a valid JWT of one of the providers, with the required claims.
pub(super) fn token(requirement: &JwtRequirement) -> Expr {
    let provider = |provider: &RequiredProvider| {
        let with = |claim| Expr::Token { provider: provider.name.clone(), claim };
        let claims: Vec<Expr> = provider.verify_claims.iter().cloned().map(|claim| with(Some(claim))).collect();
        if claims.is_empty() { with(None) } else { Expr::all(claims) }
    };
    Expr::any(requirement.providers.iter().map(provider).collect())
}

/// The action of an intention's permission; `Deny` if none is set.
pub(super) fn action(permission: &Permission) -> Action {
    permission.action.unwrap_or(Action::Deny)
}

/// The condition under which a request matches a permission: its path, one of its methods, and all its headers.
fn conditions(http: &HttpPermission, action: Action, guard_paths: bool) -> Expr {
    let path = path_text(http).map(|text| match (text, guard_paths) {
        (None, _) => Expr::Always(action == Action::Deny),
        (Some(text), false) => Expr::Path(text),
        (Some(text), true) => guarded(Expr::Path(text), action),
    });

    // Many applications ignore the case of HTTP methods, so permissions that deny do too.
    let ignore_case = action == Action::Deny;
    let method = |method: &String| Text { ignore_case, ..Text::of(Form::Exact, method) };
    let methods = http.methods.iter().map(|name| header(":method", method(name)));
    let methods = (!http.methods.is_empty()).then(|| Expr::any(methods.collect()));

    let headers = http.header.iter().map(|header| header_condition(header, action));
    Expr::all(path.into_iter().chain(methods).chain(headers).collect())
}

/// The path that an intention's permission matches. `None`: any path; `Some(None)`: proxies do not support the regular
/// expression for the path.
fn path_text(http: &HttpPermission) -> Option<Option<Text>> {
    path_criterion(http).map(|(form, value)| text(form, value, false))
}

/// The value with which a permission compares the path; `None`: any path.
pub(super) fn path_criterion(http: &HttpPermission) -> Option<(Form, &str)> {
    let forms = [(Form::Exact, &http.path_exact), (Form::Prefix, &http.path_prefix), (Form::Regex, &http.path_regex)];
    forms.into_iter().find(|(_, value)| !value.is_empty()).map(|(form, value)| (form, value.as_str()))
}

/// The condition that the path of a request is not ambiguous.
pub(crate) fn plain_path() -> Expr {
    Expr::Path(Text::regex(path::PLAIN))
}

fn guarded(condition: Expr, action: Action) -> Expr {
    let plain = plain_path();
    match action {
        Action::Allow => Expr::all(vec![plain, condition]),
        Action::Deny => Expr::any(vec![plain.not(), condition]),
    }
}

fn header_condition(header: &HeaderPermission, action: Action) -> Expr {
    let name = header_name(&header.name);
    let Some((form, value)) = header_criterion(header) else {
        let present = Expr::HeaderPresent(name);
        return if header.invert { present.not() } else { present };
    };
    // In uncertain cases, permissions that deny must match and permissions that allow must not. The condition of an
    // inverted header is negated below, so its own result in these cases has to be the opposite.
    let strict = (action == Action::Allow) != header.invert;
    let condition = match text(form, value, header.ignore_case) {
        None => Expr::Always(!strict),
        Some(text) if strict => self::header(&name, text),
        Some(text) => lenient(&name, text),
    };
    if header.invert { condition.not() } else { condition }
}

/// The value with which a permission compares a header; `None` if the header only has to be present.
pub(super) fn header_criterion(header: &HeaderPermission) -> Option<(Form, &str)> {
    let forms = [
        (Form::Exact, &header.exact),
        (Form::Prefix, &header.prefix),
        (Form::Suffix, &header.suffix),
        (Form::Contains, &header.contains),
        (Form::Regex, &header.regex),
    ];
    forms.into_iter().find(|(_, value)| !value.is_empty()).map(|(form, value)| (form, value.as_str()))
}

/// A condition on a header that is true if any element of its comma-separated value matches, or if one of its lines
/// is not ASCII.
fn lenient(name: &str, text: Text) -> Expr {
    let element_pattern = match text.form {
        // The elements of the header value need no check of their own: a substring of an element is also a substring of
        // the whole value.
        Form::Contains => return header(name, text),
        Form::Regex => Some(text.value.clone()),
        Form::Exact => literal(&text),
        Form::Prefix => literal(&text).map(|value| format!("{value}{ASCII}")),
        Form::Suffix => literal(&text).map(|value| format!("{ASCII}{value}")),
    };
    let in_list =
        element_pattern.map(|element| Text::regex(format!("(?:{ASCII},[ \\t]*)?(?:{element})(?:[ \\t]*,{ASCII})?")));

    // True if no line is ASCII, also for bytes that are not UTF-8.
    let unreadable = Expr::all(vec![Expr::HeaderPresent(name.to_owned()), header(name, Text::regex(ASCII)).not()]);

    let mut alternatives = vec![header(name, text)];
    alternatives.extend(in_list.map(|text| header(name, text)));
    alternatives.extend([header(name, Text::regex(NOT_ASCII)), unreadable]);
    Expr::any(alternatives)
}

fn header(name: &str, text: Text) -> Expr {
    Expr::Header { name: name.to_owned(), text }
}

/// A string match for a path or header; `None` if proxies do not support its regular expression.
fn text(form: Form, value: &str, ignore_case: bool) -> Option<Text> {
    match form {
        Form::Regex => re2::translate(value).map(Text::regex),
        Form::Exact | Form::Prefix | Form::Suffix | Form::Contains => {
            Some(Text { form, value: value.to_owned(), ignore_case })
        }
    }
}

/// A regular expression that matches the text literally; `None` if the text is not ASCII.
fn literal(text: &Text) -> Option<String> {
    if !text.value.is_ascii() {
        return None;
    }
    if !text.ignore_case {
        return Some(patterns::literal(&text.value));
    }
    let letter = |char: char| match char {
        'a'..='z' | 'A'..='Z' => format!("[{}{}]", char.to_ascii_lowercase(), char.to_ascii_uppercase()),
        other => patterns::literal(other.encode_utf8(&mut [0; 4])),
    };
    Some(text.value.chars().map(letter).collect())
}
