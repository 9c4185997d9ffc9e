//! Translates the regular expressions of intentions and routes for proxies.
//!
//! Rust's regex engine validates the expressions of users, but proxies run them with RE2, whose syntax differs: for
//! example, `&&` in a character class is an operator in Rust and text in RE2. So each expression is parsed and
//! rewritten in the syntax that both engines interpret alike, and for ASCII text only.

use std::fmt::Write as _;

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Capture, Class, Hir, HirKind, Look, Repetition};

/// The maximum repetition count in a regular expression that RE2 accepts. Nested counts are multiplied.
const REPEAT_MAX: u32 = 1000;
/// The maximum size of a regular expression after its repetitions are expanded.
const SIZE_MAX: usize = 20_000;

/// The expression in RE2 syntax, to match whole ASCII texts. `None` if it is invalid or not supported by proxies.
#[must_use]
pub fn translate(pattern: &str) -> Option<String> {
    write(pattern, false)
}

/// Like [`translate`], with the groups that a substitution refers to.
#[must_use]
pub fn translate_with_groups(pattern: &str) -> Option<String> {
    write(pattern, true)
}

fn write(pattern: &str, has_groups: bool) -> Option<String> {
    let hir = ParserBuilder::new().utf8(false).build().parse(pattern).ok()?;
    // Callers wrap the regular expression in a group. It must also be valid there: `a)|(?:b` is not.
    ParserBuilder::new().utf8(false).build().parse(&format!("\\A(?:{pattern})\\z")).ok()?;
    let mut out = Writer { text: String::new(), budget: SIZE_MAX, has_groups };
    out.write(&hir, 1)?;
    Some(out.text)
}

struct Writer {
    text: String,
    budget: usize,
    /// Whether capturing groups are kept.
    has_groups: bool,
}

impl Writer {
    /// Writes the parsed regular expression `hir` in RE2 syntax. `times` is the product of the repetition counts around
    /// it. Returns `None` if the expression is too large or not supported.
    fn write(&mut self, hir: &Hir, times: u32) -> Option<()> {
        self.budget = self.budget.checked_sub(times as usize)?;

        match hir.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => return self.literal(&literal.0, times),
            HirKind::Class(class) => self.class(class),
            HirKind::Look(look) => self.text.push_str(assertion(*look)?),
            HirKind::Repetition(repetition) => return self.repetition(repetition, times),
            HirKind::Capture(Capture { sub, .. }) if self.has_groups => {
                self.text.push('(');
                self.write(sub, times)?;
                self.text.push(')');
            }
            HirKind::Capture(Capture { sub, .. }) => return self.group(sub, times),
            HirKind::Concat(parts) => {
                for part in parts {
                    self.group(part, times)?;
                }
            }
            HirKind::Alternation(parts) => {
                for (position, part) in parts.iter().enumerate() {
                    self.text.push_str(if position == 0 { "" } else { "|" });
                    self.group(part, times)?;
                }
            }
        }
        Some(())
    }

    fn group(&mut self, hir: &Hir, times: u32) -> Option<()> {
        match hir.kind() {
            HirKind::Empty | HirKind::Concat(_) | HirKind::Alternation(_) => self.bracketed(hir, times),
            HirKind::Class(_)
            | HirKind::Look(_)
            | HirKind::Literal(_)
            | HirKind::Capture(_)
            | HirKind::Repetition(_) => self.write(hir, times),
        }
    }

    fn bracketed(&mut self, hir: &Hir, times: u32) -> Option<()> {
        self.text.push_str("(?:");
        self.write(hir, times)?;
        self.text.push(')');
        Some(())
    }

    fn literal(&mut self, bytes: &[u8], times: u32) -> Option<()> {
        self.budget = self.budget.checked_sub(bytes.len().checked_mul(times as usize)?)?;
        if !bytes.is_ascii() {
            self.text.push_str(NOTHING);
            return Some(());
        }
        for byte in bytes {
            self.byte(*byte);
        }
        Some(())
    }

    /// Writes the ASCII part of a character class.
    fn class(&mut self, class: &Class) {
        let ranges: Vec<(u32, u32)> = match class {
            Class::Unicode(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
            Class::Bytes(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
        };

        let mut ascii = Vec::new();
        for (start, end) in ranges {
            if let Ok(start) = u8::try_from(start)
                && start.is_ascii()
            {
                ascii.push((start, end.min(0x7f) as u8));
            }
        }
        if ascii.is_empty() {
            self.text.push_str(NOTHING);
            return;
        }

        self.text.push('[');
        for (start, end) in ascii {
            self.byte(start);
            self.text.push('-');
            self.byte(end);
        }
        self.text.push(']');
    }

    fn repetition(&mut self, repetition: &Repetition, times: u32) -> Option<()> {
        let Repetition { min, max, greedy, sub } = repetition;
        let most = max.unwrap_or(*min).max(*min).max(1);
        let nested = times.checked_mul(most).filter(|count| *count <= REPEAT_MAX)?;
        if matches!(sub.kind(), HirKind::Class(_)) {
            self.write(sub, nested)?;
        } else {
            self.bracketed(sub, nested)?;
        }
        match (min, max) {
            (0, None) => self.text.push('*'),
            (1, None) => self.text.push('+'),
            (0, Some(1)) => self.text.push('?'),
            (min, None) => self.put(format_args!("{{{min},}}")),
            (min, Some(max)) if min == max => self.put(format_args!("{{{min}}}")),
            (min, Some(max)) => self.put(format_args!("{{{min},{max}}}")),
        }
        self.text.push_str(if *greedy { "" } else { "?" });
        Some(())
    }

    fn byte(&mut self, byte: u8) {
        if byte.is_ascii_alphanumeric() {
            self.text.push(char::from(byte));
        } else {
            self.put(format_args!("\\x{byte:02x}"));
        }
    }

    fn put(&mut self, text: std::fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.text.write_fmt(text);
    }
}

/// A regular expression that matches no ASCII text.
const NOTHING: &str = "[^\\x00-\\x7f]";

fn assertion(look: Look) -> Option<&'static str> {
    Some(match look {
        Look::Start => "\\A",
        Look::End => "\\z",
        Look::StartLF => "(?m:^)",
        Look::EndLF => "(?m:$)",
        // On ASCII text, word boundaries are the same with and without Unicode.
        Look::WordAscii | Look::WordUnicode => "\\b",
        Look::WordAsciiNegate | Look::WordUnicodeNegate => "\\B",
        Look::StartCRLF
        | Look::EndCRLF
        | Look::WordStartAscii
        | Look::WordEndAscii
        | Look::WordStartUnicode
        | Look::WordEndUnicode
        | Look::WordStartHalfAscii
        | Look::WordEndHalfAscii
        | Look::WordStartHalfUnicode
        | Look::WordEndHalfUnicode => return None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;
    use regex::bytes::RegexBuilder;

    use super::*;

    #[test]
    fn syntax_that_the_engines_interpret_differently_is_rewritten() {
        for (pattern, expected) in [
            ("/v[0-9]+/.*", r"\x2fv[0-9]+\x2f[\x00-\x09\x0b-\x7f]*"),
            ("[a-z&&[^b]]", "[a-ac-z]"),
            (r"\d", "[0-9]"),
            ("é", NOTHING),
        ] {
            assert_eq!(translate(pattern).as_deref(), Some(expected), "{pattern}");
        }
    }

    #[test]
    fn unsupported_expressions_are_refused() {
        for pattern in ["(", "a{1001}", "((a{40}){40}){2}", r"\b{start}a", "(?R:^a)(?Rm)$", "a)|(?:b", "(?x)a #"] {
            assert_eq!(translate(pattern), None, "{pattern}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn a_translation_matches_what_the_original_matches(
            pattern in r"((\(\?[ims]\))?([a-c/.,]|\\[dwsDWSbB/.]|[\[][\^]?[a-c][a-c\-][b-c]?\]|\((a|b|c|\|)*\)|\||[*+?]|\{[0-3](,[0-4]?)?\}|\^|\$){0,6})",
            text in "[a-c/., \n]{0,8}",
        ) {
            let whole = |pattern: &str, unicode: bool| {
                RegexBuilder::new(&format!("\\A(?:{pattern})\\z")).unicode(unicode).build()
            };
            if let (Ok(original), Some(translated)) = (whole(&pattern, true), translate(&pattern)) {
                let translated = whole(&translated, false).unwrap();
                prop_assert_eq!(original.is_match(text.as_bytes()), translated.is_match(text.as_bytes()), "{}", pattern);
            }
        }
    }
}
