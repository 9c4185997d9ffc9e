//! Normalizes the paths of requests, so that RBAC rules match the path that the application interprets.

use std::borrow::Cow;

use super::ParseError;
use crate::config::{HttpSettings, Slashes};

/// The result of normalizing the path of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NormalizedPath<'a> {
    /// The normalized path with its query.
    Path(Cow<'a, str>),
    /// The client is redirected to this path.
    Redirect(String),
}

/// Normalizes the path of a request by the settings of the listener.
///
/// # Errors
/// The path is invalid or not allowed.
pub(crate) fn normalize<'a>(target: &'a str, rules: &HttpSettings) -> Result<NormalizedPath<'a>, ParseError> {
    if !target.starts_with('/') {
        return Err("the path does not begin with a slash");
    }
    if !target.is_ascii() || target.contains('#') {
        return Err("the path has a character that is not allowed");
    }
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    // Most paths are normalized already.
    let is_plain = !path.contains(['%', '\\']) && !path.contains("//") && !path.contains("/.");
    if is_plain {
        return Ok(NormalizedPath::Path(Cow::Borrowed(target)));
    }
    // Reject an invalid percent-escape before decoding, which could turn it into a valid one.
    if (rules.normalizes || rules.escaped_slashes != Slashes::Keep) && !has_whole_escapes(path) {
        return Err("the path has an invalid percent-escape");
    }
    let mut path = Cow::Borrowed(path);
    let mut is_moved = false;
    if rules.escaped_slashes != Slashes::Keep && has_escaped_slash(&path) {
        match rules.escaped_slashes {
            Slashes::Reject => return Err("the path has an escaped slash"),
            Slashes::Redirect => is_moved = true,
            Slashes::Forward | Slashes::Keep => {}
        }
        path = Cow::Owned(unescape(&path, |byte| matches!(byte, b'/' | b'\\')));
    }
    if rules.normalizes {
        let plain = unescape(&path, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)).replace('\\', "/");
        path = Cow::Owned(without_dots(&plain));
    }
    if rules.merges_slashes && path.contains("//") {
        let mut merged = String::with_capacity(path.len());
        for letter in path.chars() {
            if letter != '/' || !merged.ends_with('/') {
                merged.push(letter);
            }
        }
        path = Cow::Owned(merged);
    }
    let whole = format!("{path}{query}");
    Ok(if is_moved { NormalizedPath::Redirect(whole) } else { NormalizedPath::Path(Cow::Owned(whole)) })
}

fn has_whole_escapes(path: &str) -> bool {
    let mut parts = path.split('%').skip(1);
    parts.all(|part| part.len() >= 2 && part.bytes().take(2).all(|digit| digit.is_ascii_hexdigit()))
}

fn has_escaped_slash(path: &str) -> bool {
    path.as_bytes().windows(3).any(|escape| matches!(escape, [b'%', b'2', b'f' | b'F'] | [b'%', b'5', b'c' | b'C']))
}

/// Decodes the percent-escapes of those bytes that `wanted` selects.
fn unescape(path: &str, wanted: impl Fn(u8) -> bool) -> String {
    let mut plain = String::with_capacity(path.len());
    let mut rest = path;
    while let Some(at) = rest.find('%') {
        plain.push_str(&rest[..at]);
        let digits = rest.get(at + 1..at + 3).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).filter(|byte| wanted(*byte)) {
            Some(byte) => {
                plain.push(char::from(byte));
                rest = &rest[at + 3..];
            }
            None => {
                plain.push('%');
                rest = &rest[at + 1..];
            }
        }
    }
    plain.push_str(rest);
    plain
}

/// Removes the dot segments of a path (RFC 3986, 5.2.4).
fn without_dots(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    for (index, part) in parts.iter().enumerate() {
        let is_last = index + 1 == parts.len();
        match *part {
            "." | ".." => {
                if *part == ".." {
                    kept.pop();
                }
                if is_last {
                    kept.push("");
                }
            }
            part => kept.push(part),
        }
    }
    format!("/{}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ClientCert, Underscores};

    fn rules(escaped_slashes: Slashes) -> HttpSettings {
        HttpSettings {
            has_rbac: true,
            has_faults: false,
            normalizes: true,
            merges_slashes: true,
            escaped_slashes,
            underscores: Underscores::Allow,
            dropped: Vec::new(),
            client_cert: ClientCert::Set,
            takes_websockets: false,
            age_max: None,
            tracer: None,
            head_max: 1,
        }
    }

    #[test]
    fn equivalent_paths_have_one_normal_form() {
        for (written, normal) in [
            ("/", "/"),
            ("/a/b?x=/../%61", "/a/b?x=/../%61"),
            ("/%61%2D/", "/a-/"),
            ("/a/./b/../c", "/a/c"),
            ("/a/%2e%2E/c", "/c"),
            ("/a/..", "/"),
            ("/a/.", "/a/"),
            ("/../../a", "/a"),
            ("//a///b", "/a/b"),
            ("/a\\..\\b", "/b"),
            ("/a%2Fb%20", "/a%2Fb%20"),
            ("/%2561", "/%2561"),
            ("/.well-known/a", "/.well-known/a"),
        ] {
            assert_eq!(normalize(written, &rules(Slashes::Keep)), Ok(NormalizedPath::Path(normal.into())), "{written}");
        }
        for wrong in ["", "a", "*", "http://a/", "/a#b", "/é", "/%", "/%%32e", "/%2"] {
            assert!(normalize(wrong, &rules(Slashes::Keep)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn escaped_slashes_are_treated_as_configured() {
        assert!(normalize("/a%2fb", &rules(Slashes::Reject)).is_err());
        assert_eq!(normalize("/a%5C..%2Fb", &rules(Slashes::Forward)), Ok(NormalizedPath::Path("/b".into())));
        assert_eq!(normalize("/a%2fb?c", &rules(Slashes::Redirect)), Ok(NormalizedPath::Redirect("/a/b?c".to_owned())));
    }
}
