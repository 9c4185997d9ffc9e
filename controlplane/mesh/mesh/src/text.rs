//! String matches, as proxies support them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use regex::bytes::{Regex, RegexBuilder};

/// Compiled expressions by their patterns. Each host of a route is an expression, and a comparison of route tables matches
/// it thousands of times. No result depends on the contents.
static COMPILED: Mutex<BTreeMap<String, Arc<Regex>>> = Mutex::new(BTreeMap::new());

/// The number of expressions in `COMPILED`, and the size of the automaton of each.
const COMPILED_MAX: usize = 512;
const COMPILED_BYTES_MAX: usize = 32 << 10;

/// A string match on bytes, like Envoy's `StringMatcher`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Text {
    pub form: Form,
    pub value: String,
    /// Ignores the case of ASCII letters. Never set with a regular expression.
    pub ignore_case: bool,
}

/// The kind of a string match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    Exact,
    Prefix,
    Suffix,
    Contains,
    /// A regular expression in RE2 syntax that has to match the whole text.
    Regex,
}

impl Text {
    pub fn regex(pattern: impl Into<String>) -> Self {
        Self { form: Form::Regex, value: pattern.into(), ignore_case: false }
    }

    pub fn of(form: Form, value: &str) -> Self {
        Self { form, value: value.to_owned(), ignore_case: false }
    }

    /// Whether the text matches.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        if self.form == Form::Regex {
            return matches_whole(&self.value, bytes);
        }
        let fold = |bytes: &[u8]| if self.ignore_case { bytes.to_ascii_lowercase() } else { bytes.to_vec() };
        let wanted = fold(self.value.as_bytes());
        let bytes = fold(bytes);
        match self.form {
            Form::Exact => bytes == wanted,
            Form::Prefix => bytes.starts_with(&wanted),
            Form::Suffix => bytes.ends_with(&wanted),
            Form::Contains | Form::Regex => bytes.windows(wanted.len()).any(|window| window == wanted),
        }
    }
}

/// Writes the text as a pattern: `/admin/*`, `*.html`, `regex v[0-9]+`.
impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, after) = match self.form {
            Form::Exact => ("", ""),
            Form::Prefix => ("", "*"),
            Form::Suffix => ("*", ""),
            Form::Contains => ("*", "*"),
            Form::Regex => ("regex ", ""),
        };
        let case = if self.ignore_case { " (any case)" } else { "" };
        write!(f, "{before}{}{after}{case}", self.value)
    }
}

/// Describes a condition for people: `header x-tenant: blue`. Without a value, `what` only has to be present.
pub(crate) fn described(what: &str, value: Option<String>, invert: bool) -> String {
    match (value, invert) {
        (None, false) => what.to_owned(),
        (None, true) => format!("no {what}"),
        (Some(value), false) => format!("{what}: {value}"),
        (Some(value), true) => format!("{what}: not {value}"),
    }
}

/// Whether the regular expression matches all of `bytes`. An invalid expression matches nothing; the compiler creates
/// only valid ones.
pub(crate) fn matches_whole(pattern: &str, bytes: &[u8]) -> bool {
    compiled(pattern).is_some_and(|regex| regex.is_match(bytes))
}

fn compiled(pattern: &str) -> Option<Arc<Regex>> {
    let known = COMPILED.lock().unwrap_or_else(PoisonError::into_inner).get(pattern).cloned();
    if known.is_some() {
        return known;
    }

    let whole = format!("\\A(?:{pattern})\\z");
    let small = RegexBuilder::new(&whole)
        .unicode(false)
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(COMPILED_BYTES_MAX)
        .build();
    let Ok(regex) = small.map(Arc::new) else {
        return RegexBuilder::new(&whole).unicode(false).build().ok().map(Arc::new);
    };

    let mut all = COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
    if all.len() >= COMPILED_MAX {
        all.clear();
    }
    all.insert(pattern.to_owned(), Arc::clone(&regex));
    Some(regex)
}

#[cfg(test)]
mod tests {
    use super::matches_whole;

    #[test]
    fn small_and_large_expressions_match_alike_each_time() {
        for count in [2, 1000, 2, 1000] {
            let pattern = format!("(?:[a-c]x[0-9]){{{count}}}");
            assert!(matches_whole(&pattern, "bx7".repeat(count).as_bytes()));
            assert!(!matches_whole(&pattern, "bx7".repeat(count + 1).as_bytes()));
            assert!(!matches_whole("[", b"["));
        }
    }
}
