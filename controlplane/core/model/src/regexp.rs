//! Regular expressions from users. Errors have the texts of Go's `regexp` package, as in Consul.

use regex::{Regex, RegexBuilder};

/// The largest size of a compiled regular expression, in bytes. It stops expressions that would use much memory.
const SIZE_MAX: usize = 1 << 20;

/// Compiles a regular expression.
///
/// # Errors
/// The text that Go's `regexp` package gives.
pub fn compile(text: &str) -> Result<Regex, String> {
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
        let operator = text.find(['*', '+', '?']).filter(|_| go.ends_with("repetition operator"));
        let shown = operator.map_or(text, |at| &text[at..=at]);
        format!("error parsing regexp: {go}: `{shown}`")
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::compile;

    #[test]
    fn errors_have_gos_texts() {
        let refused = |text: &str| compile(text).unwrap_err();
        assert_eq!(refused("(("), "error parsing regexp: missing closing ): `((`");
        assert_eq!(refused("a)"), "error parsing regexp: unexpected ): `a)`");
        assert_eq!(refused("[a"), "error parsing regexp: missing closing ]: `[a`");
        assert_eq!(refused("*a"), "error parsing regexp: missing argument to repetition operator: `*`");
        assert_eq!(refused("(?=a)"), "error parsing regexp: invalid or unsupported Perl syntax: `(?=a)`");
        assert!(refused("(a{1000}){1000}").contains("size limit"));
        assert!(compile("^a.*$").unwrap().is_match("ab"));
    }
}
