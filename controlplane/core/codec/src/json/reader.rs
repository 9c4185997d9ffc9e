//! Follows the brackets, commas and colons of JSON. `serde_json` parses numbers and escapes, and describes syntax errors.

use serde::de::IgnoredAny;
use serde_json::{Number, Value};

use crate::{Error, Hint, Source, Token};

/// The most lists and maps that can be open, as in `serde_json`.
const DEPTH_MAX: usize = 127;

pub(super) struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    /// The closing bracket of each open list and map.
    open: Vec<u8>,
    /// Whether the innermost list or map has had no item yet.
    is_empty: bool,
    /// Whether the next value is a key.
    at_key: bool,
    /// The last string that had escapes.
    unescaped: String,
    /// Whether the error of this reader has a position already.
    is_located: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a [u8]) -> Self {
        let open = Vec::new();
        let unescaped = String::new();
        Self { text, at: 0, open, is_empty: false, at_key: false, unescaped, is_located: false }
    }

    /// Checks that only white space is left.
    pub(super) fn finish(mut self) -> Result<(), Error> {
        if self.peek().is_some() { Err(self.syntax_error()) } else { Ok(()) }
    }

    /// Adds the reader's position to an error.
    pub(super) fn locate(self, error: Error) -> Error {
        if self.is_located {
            return error;
        }
        let lines = self.text[..self.at].split(|byte| *byte == b'\n');
        let (line, column) = lines.fold((0, 0), |(count, _), line| (count + 1, line.len()));
        Error::new(&format_args!("{error} at line {line} column {column}"))
    }

    #[cold]
    fn syntax_error(&mut self) -> Error {
        let Err(error) = serde_json::from_slice::<IgnoredAny>(self.text) else {
            return Error::new(&"invalid string or number");
        };
        self.is_located = true;
        Error::new(&error)
    }

    /// The next byte that is not white space.
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\n' | b'\t' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn expect(&mut self, word: &[u8]) -> Result<(), Error> {
        self.peek();
        if !self.text[self.at..].starts_with(word) {
            return Err(self.syntax_error());
        }
        self.at += word.len();
        Ok(())
    }

    fn enter(&mut self, closing: u8) -> Result<(), Error> {
        if self.open.len() == DEPTH_MAX {
            return Err(Error::new(&"recursion limit exceeded"));
        }
        self.open.push(closing);
        self.at += 1;
        self.is_empty = true;
        Ok(())
    }

    /// Reads a string, and the colon after it if it is a key.
    fn string(&mut self) -> Result<&str, Error> {
        let text = self.text;
        let start = self.at;
        let mut end = start + 1;
        let mut is_plain = true;
        loop {
            match text.get(end) {
                Some(b'"') => break,
                Some(b'\\') => (end, is_plain) = (end + 2, false),
                Some(b' '..) => end += 1,
                Some(_) | None => return Err(self.syntax_error()),
            }
        }
        self.at = end + 1;
        if std::mem::take(&mut self.at_key) {
            self.expect(b":")?;
        }
        if is_plain {
            return str::from_utf8(&text[start + 1..end]).map_err(|_| self.syntax_error());
        }
        self.unescaped = serde_json::from_slice(&text[start..=end]).map_err(|_| self.syntax_error())?;
        Ok(&self.unescaped)
    }

    fn number(&mut self) -> Result<Token<'static>, Error> {
        let rest = &self.text[self.at..];
        let length =
            rest.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')).count();
        self.at += length;
        let number: Number = serde_json::from_slice(&rest[..length]).map_err(|_| self.syntax_error())?;
        Ok(Token::number(&number))
    }

    /// Reads a key, which is a string also if the type of the map's keys is a number or a boolean.
    fn key(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error> {
        let text = self.string()?;
        if !matches!(hint, Hint::Bool | Hint::Integer(_) | Hint::Float) || text.trim() != text {
            return Ok(Token::Str(text));
        }
        Ok(match serde_json::from_str(text) {
            Ok(Value::Bool(value)) => Token::Bool(value),
            Ok(Value::Number(number)) => Token::number(&number),
            Ok(_) | Err(_) => Token::Str(text),
        })
    }
}

impl Source for Reader<'_> {
    fn read(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error> {
        let Some(first) = self.peek() else { return Err(self.syntax_error()) };
        if self.at_key && first != b'"' {
            return Err(self.syntax_error());
        }
        if matches!(hint, Hint::Option if first != b'n') || matches!(hint, Hint::Enum(_) if first != b'{') {
            return Ok(Token::Follows);
        }
        match first {
            b'"' if self.at_key => self.key(hint),
            b'"' => self.string().map(Token::Str),
            b'[' => self.enter(b']').map(|()| Token::List(None)),
            b'{' => self.enter(b'}').map(|()| Token::Map(None)),
            b'n' => self.expect(b"null").map(|()| Token::Null),
            b't' => self.expect(b"true").map(|()| Token::Bool(true)),
            b'f' => self.expect(b"false").map(|()| Token::Bool(false)),
            _ => self.number(),
        }
    }

    fn advance(&mut self) -> Result<bool, Error> {
        let closing = self.open.last().copied();
        if self.peek() == closing {
            return Ok(false);
        }
        if !std::mem::take(&mut self.is_empty) {
            self.expect(b",")?;
        }
        self.at_key = closing == Some(b'}');
        Ok(true)
    }

    /// Only the syntax of a skipped value matters, not the encoding of its strings or the range of its numbers.
    fn skip(&mut self) -> Result<(), Error> {
        if self.at_key {
            return self.read(Hint::String).map(drop);
        }
        let mut values = serde_json::Deserializer::from_slice(&self.text[self.at..]).into_iter::<IgnoredAny>();
        let Some(Ok(IgnoredAny)) = values.next() else { return Err(self.syntax_error()) };
        self.at += values.byte_offset();
        Ok(())
    }

    fn close(&mut self) -> Result<(), Error> {
        if self.advance()? {
            return Err(Error::new(&"more items than the type has"));
        }
        self.open.pop();
        self.at += 1;
        self.is_empty = false;
        Ok(())
    }
}
