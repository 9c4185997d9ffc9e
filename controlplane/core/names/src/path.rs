//! Normalizes the paths of requests, so that RBAC rules match the path that the application interprets. The built-in proxy
//! applies this, and explanations predict it.

use std::borrow::Cow;

/// How a listener normalizes paths. By default, it changes none.
#[derive(Clone, Copy, Debug, Default)]
pub struct PathRules {
    /// Dot segments are resolved, and unreserved characters are decoded.
    pub normalizes: bool,
    pub merges_slashes: bool,
    pub escaped_slashes: EscapedSlashes,
}

/// The handling of requests with `%2F` and `%5C` in the path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EscapedSlashes {
    #[default]
    Keep,
    Reject,
    Redirect,
    Forward,
}

/// The result of normalizing the path of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum NormalizedPath<'a> {
    /// The normalized path with its query.
    Path(Cow<'a, str>),
    /// The client is redirected to this path.
    Redirect(String),
}

/// Normalizes the path of a request by the settings of the listener.
///
/// # Errors
/// The path is invalid or not allowed.
#[inline]
pub fn normalize(target: &str, rules: PathRules) -> Result<NormalizedPath<'_>, &'static str> {
    // A whole URL may have a query without a path.
    if !target.starts_with(['/', '?']) {
        return Err("the path does not begin with a slash");
    }
    if !target.is_ascii() || target.contains('#') {
        return Err("the path has a character that is not allowed");
    }

    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    if path.is_empty() {
        return Ok(NormalizedPath::Path(Cow::Owned(format!("/{query}"))));
    }

    // Most paths are normalized already.
    let is_plain = !path.contains(['%', '\\']) && !path.contains("//") && !path.contains("/.");
    if is_plain {
        return Ok(NormalizedPath::Path(Cow::Borrowed(target)));
    }

    // An application may end the path there, after the rules have matched all of it.
    if rules.normalizes && path.contains("%00") {
        return Err("the path has an escaped null byte");
    }

    let decodes = rules.normalizes || rules.escaped_slashes != EscapedSlashes::Keep;
    let mut path = if decodes { without_nested_escapes(path) } else { Cow::Borrowed(path) };
    let mut redirects = false;
    if rules.escaped_slashes != EscapedSlashes::Keep && has_escaped_slash(&path) {
        match rules.escaped_slashes {
            EscapedSlashes::Reject => return Err("the path has an escaped slash"),
            EscapedSlashes::Redirect => redirects = true,
            EscapedSlashes::Forward | EscapedSlashes::Keep => {}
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

    let path_and_query = format!("{path}{query}");
    Ok(if redirects {
        NormalizedPath::Redirect(path_and_query)
    } else {
        NormalizedPath::Path(Cow::Owned(path_and_query))
    })
}

/// The byte of the percent-escape at the beginning of a text.
fn escaped(text: &str) -> Option<u8> {
    let digits =
        text.strip_prefix('%')?.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    u8::from_str_radix(digits?, 16).ok()
}

/// Escapes each percent sign that is no escape, but would become one when the characters after it are decoded, as in
/// `%%32e`. The application would decode that again, and some decode `%u002e`. Others stay, as in `/100%`.
fn without_nested_escapes(path: &str) -> Cow<'_, str> {
    let mut safe = String::new();
    let mut copied = 0;
    for (at, _) in path.match_indices('%') {
        if is_nested_escape(&path[at..]) {
            safe.extend([&path[copied..=at], "25"]);
            copied = at + 1;
        }
    }
    if copied == 0 { Cow::Borrowed(path) } else { Cow::Owned(safe + &path[copied..]) }
}

/// Whether the percent sign at the start of `text` begins an escape only after the rest has been decoded.
fn is_nested_escape(text: &str) -> bool {
    let mut rest = &text[1..];
    let mut next_decoded = || {
        let (byte, length) = match escaped(rest) {
            Some(byte) => (byte, "%00".len()),
            None => (*rest.as_bytes().first()?, 1),
        };
        rest = &rest[length..];
        Some(byte)
    };

    let is_start = next_decoded().is_some_and(|byte| byte.is_ascii_hexdigit() || byte.eq_ignore_ascii_case(&b'u'));
    escaped(text).is_none() && is_start && next_decoded().is_some_and(|byte| byte.is_ascii_hexdigit())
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
        match escaped(&rest[at..]).filter(|byte| wanted(*byte)) {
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

/// Removes the dot segments of a path (RFC 3986, 5.2.4). As in Envoy, `..;x` is one too: servlet containers remove the
/// parameter first.
fn without_dots(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    for (index, part) in parts.iter().enumerate() {
        let is_last = index + 1 == parts.len();
        match part.split_once(';').map_or(*part, |(name, _)| name) {
            dots @ ("." | "..") => {
                if dots == ".." {
                    kept.pop();
                }
                if is_last {
                    kept.push("");
                }
            }
            _ => kept.push(part),
        }
    }
    format!("/{}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(escaped_slashes: EscapedSlashes) -> PathRules {
        PathRules { normalizes: true, merges_slashes: true, escaped_slashes }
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
            ("/a/b/..;x/.;/c;y", "/a/c;y"),
            ("/../../a", "/a"),
            ("//a///b", "/a/b"),
            ("/a\\..\\b", "/b"),
            ("/a%2Fb%20", "/a%2Fb%20"),
            ("/%2561", "/%2561"),
            ("/.well-known/a", "/.well-known/a"),
            ("/100%", "/100%"),
            ("/a?b=%00", "/a?b=%00"),
            ("/%u002e/%%55002e/%user", "/%25u002e/%25U002e/%user"),
            ("/%2/%zz/%%20", "/%2/%zz/%%20"),
            ("/%%32e/%2%65/%%32%46", "/%252e/%252e/%252F"),
        ] {
            assert_eq!(
                normalize(written, rules(EscapedSlashes::Keep)),
                Ok(NormalizedPath::Path(normal.into())),
                "{written}"
            );
        }
        for wrong in ["", "a", "*", "http://a/", "/a#b", "/é", "/a%00"] {
            assert!(normalize(wrong, rules(EscapedSlashes::Keep)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_normal_path_stays_as_it_is() {
        let parts = ["%", "2", "e", "f", "%32", "%65", "%66", "%25", "/", "."];
        for number in 0..100_000 {
            let path: String = (0..5).map(|place| parts[number / 10_usize.pow(place) % 10]).collect();
            let path = format!("/{path}");
            let rules = rules(EscapedSlashes::Forward);
            let Ok(NormalizedPath::Path(once)) = normalize(&path, rules) else { panic!("{path}") };
            assert_eq!(normalize(&once, rules), Ok(NormalizedPath::Path(once.clone())), "{path}");
        }
    }

    #[test]
    fn escaped_slashes_are_treated_as_configured() {
        assert!(normalize("/a%2fb", rules(EscapedSlashes::Reject)).is_err());
        assert_eq!(normalize("/a%5C..%2Fb", rules(EscapedSlashes::Forward)), Ok(NormalizedPath::Path("/b".into())));
        assert_eq!(
            normalize("/a%2fb?c", rules(EscapedSlashes::Redirect)),
            Ok(NormalizedPath::Redirect("/a/b?c".to_owned()))
        );
    }
}
