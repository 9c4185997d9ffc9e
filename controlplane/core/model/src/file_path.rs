//! Tells URLs from the paths of files. The system would take `s3://bucket/weft` for a path below the folder `s3:`.

use std::fmt;

/// A URL was given instead of a path. Only its scheme is kept, because the rest may contain a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UrlForPath {
    scheme: String,
}

impl fmt::Display for UrlForPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected a local path, found a URL that begins with {}://", self.scheme)
    }
}

impl std::error::Error for UrlForPath {}

/// Checks a value that should name a file or a folder.
///
/// # Errors
/// The value begins with a scheme and `://`.
pub fn check(path: &str) -> Result<(), UrlForPath> {
    let Some((scheme, _)) = path.trim_start().split_once("://") else { return Ok(()) };

    // The colon is for nested schemes, such as restic's `s3:https://`.
    let is_scheme = scheme.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && scheme.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.:".contains(letter));
    if is_scheme {
        return Err(UrlForPath { scheme: scheme.to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scheme_at_the_beginning_makes_a_url() {
        for url in ["s3://bucket/weft", "file:///a", " GS://b", "git+ssh://a", "s3:https://a/b"] {
            assert!(check(url).is_err(), "{url}");
        }
        for path in ["", "-", "12:30.snap", "a:b", "./s3://bucket", "/srv/http://a"] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        let error = check("sftp://me:secret@host/a").unwrap_err();
        assert_eq!(error.to_string(), "expected a local path, found a URL that begins with sftp://");
    }
}
