//! Regular expressions from users. Errors have the texts of Go's `regexp` package, as in Consul.

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

/// The largest size of a compiled regular expression, in bytes. It stops expressions that would use much memory.
const SIZE_MAX: usize = 1 << 20;

/// Compiles a regular expression.
///
/// # Errors
/// The text that Go's `regexp` package gives.
pub fn compile(text: &str) -> Result<Regex, RegexpError> {
    RegexBuilder::new(text).size_limit(SIZE_MAX).build().map_err(|error| {
        let shown = error.to_string();
        // The last line of the `regex` crate's message names the error. The lines before it show the expression.
        let what = shown.lines().last().unwrap_or_default().trim_start_matches("error: ");
        let go = match what {
            "unclosed group" => "missing closing )",
            "unopened group" => "unexpected )",
            "unclosed character class" => "missing closing ]",
            "repetition operator missing expression" => "missing argument to repetition operator",
            "unrecognized escape sequence" | "incomplete escape sequence, reached end of pattern prematurely" => {
                "invalid escape sequence"
            }
            _ if what.contains("look-around") => "invalid or unsupported Perl syntax",
            other => other,
        };

        // For a misplaced repetition operator, Go shows only the operator.
        let operator = if go.ends_with("repetition operator") { text.find(['*', '+', '?']) } else { None };
        let shown = operator.map_or(text, |at| &text[at..=at]);
        RegexpError { reason: go.to_owned(), excerpt: shown.to_owned() }
    })
}

/// Whether [`compile`] certainly succeeds. That is much cheaper to tell: the class `\w` alone takes a millisecond to compile.
pub(crate) fn is_small(text: &str) -> bool {
    regex_syntax::parse(text).is_ok_and(|hir| size_bound(&hir) < SIZE_MAX)
}

/// An upper bound of the bytes of the automaton.
fn size_bound(hir: &Hir) -> usize {
    const STATE: usize = 64;
    let states = match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => 0,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Bytes(class)) => class.ranges().len(),
        HirKind::Class(Class::Unicode(class)) => 32 + 4 * class.ranges().len(),
        HirKind::Repetition(repeated) => {
            let times = repeated.max.unwrap_or(repeated.min).max(1) as usize;
            return size_bound(&repeated.sub).saturating_add(2 * STATE).saturating_mul(times);
        }
        HirKind::Capture(group) => return size_bound(&group.sub).saturating_add(2 * STATE),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            return parts.iter().map(size_bound).fold(2 * STATE, usize::saturating_add);
        }
    };
    (states + 2) * STATE
}

/// An invalid regular expression, described as Go's `regexp` package does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}: `{excerpt}`")]
pub struct RegexpError {
    pub reason: String,
    pub excerpt: String,
}

crate::into_message!(RegexpError);

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::{compile, is_small};

    #[test]
    fn the_largest_expressions_that_count_as_small_compile() {
        for part in [r"\w", ".", "[a-z]", r"\pL", "(ab|c)+", r"(?i:k)\b", r"[^\d]?", r"\S"] {
            let repeated = |times: usize| format!("(?:{part}){{{times}}}");
            let most = Vec::from_iter(1..20_000).partition_point(|times| is_small(&repeated(*times)));
            assert!(most > 0 && compile(&repeated(most)).is_ok(), "{}", repeated(most));
        }
    }

    #[test]
    fn errors_have_gos_texts() {
        let refused = |text: &str| compile(text).unwrap_err().to_string();
        assert_eq!(refused("(("), "error parsing regexp: missing closing ): `((`");
        assert_eq!(refused("a)"), "error parsing regexp: unexpected ): `a)`");
        assert_eq!(refused("[a"), "error parsing regexp: missing closing ]: `[a`");
        assert_eq!(refused("*a"), "error parsing regexp: missing argument to repetition operator: `*`");
        assert_eq!(refused("(?=a)"), "error parsing regexp: invalid or unsupported Perl syntax: `(?=a)`");
        assert!(refused("(a{1000}){1000}").contains("size limit"));
        assert!(compile("^a.*$").unwrap().is_match("ab"));
    }
}
