//! String matchers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use regex::bytes::{Regex, RegexBuilder};
use weft_proto::envoy::matcher::StringMatcher;
use weft_proto::envoy::matcher::string_matcher::MatchPattern;

use crate::decode::Fault;

/// The maximum size of a compiled regular expression in bytes. It is large, because intentions compile to long
/// expressions.
pub(crate) const REGEX_BYTES_MAX: usize = 64 << 20;

/// The regular expressions in use, by their patterns. Thousands of routes may have the same one, for methods or ambiguous paths.
static COMPILED: Mutex<BTreeMap<String, Weak<Regex>>> = Mutex::new(BTreeMap::new());

/// Envoy's `StringMatcher`.
#[derive(Clone, Debug)]
pub(crate) struct TextMatcher {
    form: Form,
    /// Whether upper and lower case count as equal.
    ignore_case: bool,
}

#[derive(Clone, Debug)]
enum Form {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Contains(Vec<u8>),
    /// A regular expression that has to match the whole text.
    Regex(Arc<Regex>),
}

impl TextMatcher {
    pub(crate) fn read(matcher: &StringMatcher) -> Result<Self, Fault> {
        let ignore_case = matcher.ignore_case;
        let bytes = |text: &String| text.clone().into_bytes();
        let form = match &matcher.match_pattern {
            Some(MatchPattern::Exact(text)) => Form::Exact(bytes(text)),
            Some(MatchPattern::Prefix(text)) => Form::Prefix(bytes(text)),
            Some(MatchPattern::Suffix(text)) => Form::Suffix(bytes(text)),
            Some(MatchPattern::Contains(text)) => Form::Contains(bytes(text)),
            // Envoy ignores `ignore_case` for regular expressions, which have their own flag for it.
            Some(MatchPattern::SafeRegex(regex)) => {
                return Ok(Self { form: Form::Regex(whole(&regex.regex)?), ignore_case: false });
            }
            Some(_) | None => {
                return Err("a type of string matcher is not supported".into());
            }
        };
        Ok(Self { form, ignore_case })
    }

    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        let is = |part: &[u8], wanted: &[u8]| {
            if self.ignore_case { part.eq_ignore_ascii_case(wanted) } else { part == wanted }
        };
        match &self.form {
            Form::Exact(wanted) => is(text, wanted),
            Form::Prefix(wanted) => text.get(..wanted.len()).is_some_and(|start| is(start, wanted)),
            Form::Suffix(wanted) => {
                let end = text.len().checked_sub(wanted.len()).and_then(|at| text.get(at..));
                end.is_some_and(|end| is(end, wanted))
            }
            Form::Contains(wanted) => wanted.is_empty() || text.windows(wanted.len()).any(|window| is(window, wanted)),
            Form::Regex(regex) => regex.is_match(text),
        }
    }
}

/// Compiles a regular expression that matches the whole text, with the semantics of RE2 on bytes.
fn whole(pattern: &str) -> Result<Arc<Regex>, Fault> {
    let mut compiled = COMPILED.lock();
    if let Some(known) = compiled.get(pattern).and_then(Weak::upgrade) {
        return Ok(known);
    }
    let regex = RegexBuilder::new(&format!("\\A(?:{pattern})\\z")).unicode(false).size_limit(REGEX_BYTES_MAX).build();
    let regex =
        Arc::new(regex.map_err(|error| format!("the regular expression {pattern:?} is not supported: {error}"))?);
    if compiled.len().is_power_of_two() {
        compiled.retain(|_, regex| regex.strong_count() > 0);
    }
    compiled.insert(pattern.to_owned(), Arc::downgrade(&regex));
    Ok(regex)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use weft_proto::envoy::matcher::RegexMatcher;
    use weft_proto::message;

    use super::*;

    #[test]
    fn each_form_matches_what_it_says() {
        let text = |pattern, ignore_case| {
            TextMatcher::read(&message!(StringMatcher { ignore_case, match_pattern: Some(pattern) }))
        };
        let regex = |regex: &str| MatchPattern::SafeRegex(message!(RegexMatcher { regex: regex.to_owned() }));
        for (pattern, ignore_case, fits, fails) in [
            (MatchPattern::Exact("Ab".into()), false, "Ab", "ab"),
            (MatchPattern::Exact("Ab".into()), true, "aB", "abc"),
            (MatchPattern::Prefix("/a".into()), false, "/ab", "b/a"),
            (MatchPattern::Prefix("/aB".into()), true, "/AbC", "/a"),
            (MatchPattern::Suffix("/a".into()), false, "b/a", "/ab"),
            (MatchPattern::Suffix("/A".into()), true, "b/a", "a"),
            (MatchPattern::Contains("b".into()), false, "abc", "ac"),
            (MatchPattern::Contains("bC".into()), true, "aBcd", "ab"),
            (regex("a|b.c"), false, "bxc", "xa"),
            (regex("a.*"), false, "ab", "a\nb"),
        ] {
            let text = text(pattern.clone(), ignore_case).unwrap();
            assert!(text.matches(fits.as_bytes()) && !text.matches(fails.as_bytes()), "{pattern:?}");
        }
        assert!(text(regex("("), false).is_err());
        assert!(TextMatcher::read(&StringMatcher::default()).is_err());
    }
}
