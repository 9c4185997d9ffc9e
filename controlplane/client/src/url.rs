//! Percent-encoding of URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH: &AsciiSet = &SEGMENT.remove(b'/');
const QUERY: &AsciiSet = &PATH.remove(b'*').remove(b':').remove(b',');

/// Percent-encodes a segment of a URL path: all characters except unreserved ones.
pub fn encode_segment(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

/// Percent-encodes a key of the key/value store for a URL path. The key's slashes stay, unless a server would normalize
/// the path (`a//b`, `a/../b`).
pub fn encode_key(text: &str) -> String {
    let names = text.strip_suffix('/').unwrap_or(text);
    let is_path = !names.split('/').any(|name| matches!(name, "" | "." | ".."));
    utf8_percent_encode(text, if is_path { PATH } else { SEGMENT }).to_string()
}

/// Percent-encodes the value of a URL's query parameter; `*` and `/` need no encoding.
pub(super) fn encode_query(text: &str) -> String {
    utf8_percent_encode(text, QUERY).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_foreign_characters_are_encoded() {
        assert_eq!(encode_segment("a b/ü?"), "a%20b%2F%C3%BC%3F");
        assert_eq!(encode_key("a b/c/"), "a%20b/c/");
        for (odd, expected) in [("a//b", "a%2F%2Fb"), ("a/../b", "a%2F..%2Fb"), ("/a", "%2Fa"), ("", "")] {
            assert_eq!(encode_key(odd), expected);
        }
        assert_eq!(encode_query("a=b & *"), "a%3Db%20%26%20*");
    }
}
