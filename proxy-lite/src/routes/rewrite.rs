//! Changes of a request's path and host.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use regex::bytes::{Captures, Regex, RegexBuilder};
use weft_proto::envoy::matcher::RegexMatchAndSubstitute;

use crate::decode::Fault;
use crate::matcher::REGEX_BYTES_MAX;

/// How a route changes the path of its requests. The query stays as it is.
#[derive(Clone, Debug)]
pub(crate) enum PathRewrite {
    /// The beginning of the path is replaced: the prefix that the route matches, which has this length, or the whole
    /// path.
    Prefix(Option<usize>, String),
    /// Each match of a regular expression is replaced.
    Regex(Regex, Vec<Piece>),
}

/// A piece of the text that replaces a match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    Text(String),
    /// The text of a capture group; 0: of the whole match.
    Group(usize),
}

/// The change of the host that a request is sent to.
#[derive(Clone, Debug)]
pub(crate) struct HostRewrite {
    pub(crate) host: String,
    /// The former host is appended to the header `x-forwarded-host`.
    pub(crate) tells_former: bool,
}

impl PathRewrite {
    /// Reads a rewrite by prefix and one by regular expression, of which at most one may be set. `prefix` is the length
    /// of the prefix that the route matches.
    pub(super) fn read(
        prefix: Option<usize>,
        by_prefix: &str,
        by_regex: Option<&RegexMatchAndSubstitute>,
    ) -> Result<Option<Self>, Fault> {
        match (by_prefix, by_regex) {
            ("", None) => Ok(None),
            (to, None) => Ok(Some(Self::Prefix(prefix, encoded(to)))),
            ("", Some(regex)) => Self::regex(regex).map(Some),
            (_, Some(_)) => Err("there is a prefix_rewrite and a regex_rewrite".to_owned()),
        }
    }

    pub(super) fn regex(wire: &RegexMatchAndSubstitute) -> Result<Self, Fault> {
        let pattern = &wire.pattern.as_ref().ok_or("regex_rewrite has no pattern")?.regex;
        let regex = RegexBuilder::new(pattern).unicode(false).size_limit(REGEX_BYTES_MAX).build();
        let regex = regex.map_err(|error| format!("the regular expression {pattern:?} is not supported: {error}"))?;
        let pieces = pieces(&wire.substitution)?;
        // Envoy leaves the path as it is if the substitution refers to a group that the expression does not have.
        let is_known = |piece: &Piece| !matches!(piece, Piece::Group(group) if *group >= regex.captures_len());
        let pieces = if pieces.iter().all(is_known) { pieces } else { vec![Piece::Group(0)] };
        Ok(Self::Regex(regex, pieces))
    }

    /// Rewrites the path of a request target, and keeps its query. Returns `None` if the new path would be empty.
    pub(crate) fn apply(&self, target: &[u8]) -> Option<Vec<u8>> {
        let end = target.iter().position(|byte| *byte == b'?').unwrap_or(target.len());
        let (path, query) = target.split_at(end);

        let mut new = match self {
            Self::Prefix(length, to) => {
                let rest = length.and_then(|length| path.get(length..)).unwrap_or_default();
                [to.as_bytes(), rest].concat()
            }
            Self::Regex(regex, pieces) => {
                regex.replace_all(path, |captures: &Captures<'_>| substitute(pieces, captures)).into_owned()
            }
        };

        if new.is_empty() {
            return None;
        }
        new.extend_from_slice(query);
        Some(new)
    }
}

/// The replacement for one match. A group that took no part in the match is empty.
fn substitute(pieces: &[Piece], captures: &Captures<'_>) -> Vec<u8> {
    let mut replacement = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Text(text) => replacement.extend_from_slice(text.as_bytes()),
            Piece::Group(number) => {
                if let Some(group) = captures.get(*number) {
                    replacement.extend_from_slice(group.as_bytes());
                }
            }
        }
    }
    replacement
}

/// Parses a substitution with the syntax of RE2: `\1` is a capture group, and `\\` a backslash.
fn pieces(substitution: &str) -> Result<Vec<Piece>, Fault> {
    let mut pieces = Vec::new();
    let mut text = String::new();
    let substitution = encoded(substitution);
    let mut letters = substitution.chars();

    while let Some(letter) = letters.next() {
        if letter != '\\' {
            text.push(letter);
            continue;
        }

        let escaped = letters.next();
        if escaped == Some('\\') {
            text.push('\\');
        } else if let Some(group) = escaped.and_then(|digit| digit.to_digit(10)) {
            pieces.push(Piece::Text(std::mem::take(&mut text)));
            pieces.push(Piece::Group(group as usize));
        } else {
            return Err(format!("the substitution {substitution:?} has an invalid backslash"));
        }
    }

    pieces.push(Piece::Text(text));
    pieces.retain(|piece| *piece != Piece::Text(String::new()));
    Ok(pieces)
}

/// Percent-encodes the bytes of a path from the configuration that would make requests and responses invalid, such as
/// spaces.
pub(super) fn encoded(path: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ');
    utf8_percent_encode(path, ESCAPED).to_string()
}

/// Returns a text of the configuration, such as a host. Spaces and control characters in it would make requests and
/// responses invalid: the setting is ignored, and the function returns `None`.
pub(super) fn visible(field: &str, text: &str) -> Option<String> {
    let is_visible = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_visible {
        tracing::warn!("ignoring {field} of a route: {text:?} has a character that is not allowed there");
    }
    is_visible.then(|| text.to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::matcher::RegexMatcher;
    use weft_proto::message;

    use super::*;

    fn regex(pattern: &str, substitution: &str) -> Result<PathRewrite, Fault> {
        let pattern = message!(RegexMatcher { regex: pattern.to_owned() });
        PathRewrite::regex(&message!(RegexMatchAndSubstitute {
            pattern: Some(pattern),
            substitution: substitution.to_owned(),
        }))
    }

    /// The expected paths are those of Envoy 1.40, except that this proxy encodes characters that are not allowed.
    #[test]
    fn paths_are_rewritten_as_in_envoy() {
        let prefix = |length, to: &str| PathRewrite::read(length, to, None).unwrap().unwrap();
        for (rewrite, path, wanted) in [
            (prefix(Some(2), "/"), "/a/b?q", Some("//b?q")),
            (prefix(Some(2), "/n/"), "/a?q", Some("/n/?q")),
            (prefix(None, "/n"), "/abc?q", Some("/n?q")),
            (prefix(Some(2), "/n?x=1"), "/a?q", Some("/n?x=1?q")),
            (prefix(Some(2), "/a b%20ä"), "/a/c", Some("/a%20b%20%C3%A4/c")),
            (regex("^/(.)", "/\\1 \r\n").unwrap(), "/ab", Some("/a%20%0D%0Ab")),
            (regex("b", "c").unwrap(), "/abb/b?b", Some("/acc/c?b")),
            (regex("z", "c").unwrap(), "/abb?b", Some("/abb?b")),
            (regex("^/(.)(.*)$", r"/\2\1\0\\x").unwrap(), "/abb?b", Some(r"/bba/abb\x?b")),
            (regex("^/(.)", r"/\2").unwrap(), "/abb?b", Some("/abb?b")),
            (regex(".*", "").unwrap(), "/abb?b", None),
            (regex("x*", "-").unwrap(), "/axb", Some("-/-a-b-")),
            (regex("^/v1/?", "/").unwrap(), "/v1?q", Some("/?q")),
        ] {
            let new = rewrite.apply(path.as_bytes()).map(|new| String::from_utf8(new).unwrap());
            assert_eq!(new.as_deref(), wanted, "{rewrite:?} {path}");
        }
    }

    #[test]
    fn invalid_rewrites_are_rejected() {
        for (pattern, substitution) in [("(", "/"), ("a", r"\x"), ("a", "\\")] {
            assert!(regex(pattern, substitution).is_err(), "{pattern:?} {substitution:?}");
        }
    }
}
