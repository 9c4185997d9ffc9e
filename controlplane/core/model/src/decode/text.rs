//! Decodes the bytes of files, standard input and requests into text, whatever editor or system wrote them.
//!
//! [`text`] removes byte order marks, decodes UTF-16, and converts line ends to `\n`. Use it for all input that people
//! write, except for KV values, which are stored unchanged.

use std::borrow::Cow;
use std::fmt;

use crate::hcl::Place;

/// The byte order mark. Some editors write it at the start of a file, so concatenated files also have it in the middle.
const MARK: char = '\u{feff}';

/// Why bytes could not be decoded into text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextError {
    /// The input has no byte order mark of another encoding and is not valid UTF-8 at this place.
    NotUtf8(Place),
    /// The input begins as UTF-16 and is not valid UTF-16 at this place.
    NotUtf16(Place),
    /// The input begins with the byte order mark of UTF-32, which is not supported.
    Utf32,
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8(place) => write!(
                f,
                "{place}: the text is not valid UTF-8 (its encoding may be a Windows or ISO 8859 code page): save it as \
                 UTF-8"
            ),
            Self::NotUtf16(place) => {
                write!(f, "{place}: the text begins as UTF-16, but is not valid UTF-16 here: save it as UTF-8")
            }
            Self::Utf32 => f.write_str("line 1: the text is encoded in UTF-32: save it as UTF-8"),
        }
    }
}

impl std::error::Error for TextError {}

/// Decodes bytes into text.
///
/// # Errors
/// The encoding is not supported. The error contains the place of the first invalid character, but not the text, which
/// may be secret.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        // This is UTF-16 without a byte order mark: text contains no NUL characters, so the zero bytes are the high
        // bytes of ASCII characters.
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(str::from_utf8(bytes).map_err(|error| {
            // The part of the input before the invalid byte is valid UTF-8.
            let before = str::from_utf8(&bytes[..error.valid_up_to()]).unwrap_or_default();
            TextError::NotUtf8(end_of(before))
        })?),
    };
    Ok(without_marks(with_plain_lines(text)))
}

/// Like [`text`], for PEM files. If decoding fails, the bytes are returned unchanged, because comments between the PEM
/// blocks may have any encoding.
#[must_use]
pub fn pem(bytes: &[u8]) -> Cow<'_, [u8]> {
    match text(bytes) {
        Ok(Cow::Borrowed(text)) => Cow::Borrowed(text.as_bytes()),
        Ok(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        Err(_) => Cow::Borrowed(bytes),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let mut text = String::with_capacity(bytes.len() / 2);
    let (pairs, rest) = bytes.as_chunks::<2>();
    for letter in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(letter.map_err(|_| TextError::NotUtf16(end_of(&text)))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(TextError::NotUtf16(end_of(&text))) }
}

/// The line and column after the last character of a text.
fn end_of(text: &str) -> Place {
    let lines = with_plain_lines(Cow::Borrowed(text));
    let last = lines.rsplit('\n').next().unwrap_or_default();
    Place { line: lines.matches('\n').count() + 1, column: last.chars().count() + 1 }
}

/// Converts the line ends `\r\n` (Windows) and `\r` (some programs) to `\n`. Otherwise a comment that ends with `\r`
/// would extend to the end of the text.
fn with_plain_lines(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') { Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n")) } else { text }
}

/// Removes byte order marks at the start of all lines, because concatenated files have one where each file begins.
fn without_marks(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.contains(MARK) {
        return text;
    }
    let lines = text.split_inclusive('\n').map(|line| line.trim_start_matches(MARK));
    Cow::Owned(lines.collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const CLEAN: &str = "# für\nname = \"wéb\"\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_independent_of_encoding_marks_and_line_ends() {
        let marked = format!("\u{feff}{CLEAN}");
        let saved = [
            CLEAN.into(),
            marked.clone().into(),
            CLEAN.replace('\n', "\r\n").into(),
            marked.replace('\n', "\r").into(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked.replace('\n', "\r\n"), u16::to_be_bytes),
            utf16(CLEAN, u16::to_le_bytes),
            utf16(CLEAN, u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(text(&bytes).as_deref(), Ok(CLEAN), "{bytes:?}");
        }
        assert_eq!(text(&[marked.as_str(), &marked].concat().into_bytes()).unwrap(), [CLEAN, CLEAN].concat());
        for short in ["", "a", "ab"] {
            assert_eq!(text(short.as_bytes()).unwrap(), short);
        }
    }

    #[test]
    fn unsupported_encodings_are_reported_with_place_and_remedy() {
        let latin = b"a = 1\r\nname = \"w\xe9b\"\n";
        let refused = |bytes: &[u8]| text(bytes).unwrap_err().to_string();
        assert!(refused(latin).starts_with("line 2, column 10: the text is not valid UTF-8"), "{}", refused(latin));
        assert!(refused(latin).ends_with("save it as UTF-8"));
        assert!(refused(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
        assert!(refused(b"\xff\xfea\0\n\0b").starts_with("line 2, column 1: "));
        assert!(refused(b"\xff\xfea\0\0\xd8b\0").starts_with("line 1, column 2: "));
    }

    #[test]
    fn pem_files_may_have_comments_in_any_encoding() {
        let file = b"\xef\xbb\xbf-----BEGIN X-----\r\n";
        assert_eq!(*pem(file), *b"-----BEGIN X-----\n");
        assert_eq!(*pem(b"Z\xfcrich\n-----BEGIN X-----\n"), *b"Z\xfcrich\n-----BEGIN X-----\n");
    }
}
