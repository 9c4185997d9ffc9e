//! The lexer of the HCL parser, which splits text into tokens.

use std::iter::Peekable;
use std::str::Chars;

use serde_json::{Number, Value};

use super::{HclError, Place};

/// A token of HCL text. White space and comments have no tokens.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// An unquoted word: a name, `true`, `false` or `null`.
    Word(String),
    /// A quoted string or a heredoc.
    Text(String),
    Number(Number),
    /// One of `{}[]=,:`, or `-` for the separator `---`.
    Mark(char),
    End,
}

impl Token {
    /// Describes the HCL token in error messages.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Word(word) => format!("{word:?}"),
            Self::Text(text) => format!("the string {text:?}"),
            Self::Number(number) => format!("the number {number}"),
            Self::Mark(mark) => format!("\"{mark}\""),
            Self::End => "the end of the file".to_owned(),
        }
    }
}

/// An HCL token with the line and column of its first character.
#[derive(Clone, Debug)]
pub(super) struct Spot {
    pub(super) token: Token,
    pub(super) place: Place,
}

/// The result of the lexer.
pub(super) struct Tokens {
    /// The last token is [`Token::End`].
    pub(super) all: Vec<Spot>,
    /// The numbers with a leading 0, as they are written.
    pub(super) leading_zeros: Vec<(Place, String)>,
}

/// All HCL tokens of `text`.
pub(super) fn tokens(text: &str) -> Result<Tokens, HclError> {
    let chars = text.chars().peekable();
    let place = Place { line: 1, column: 1 };
    let mut lexer = Lexer { chars, place, is_json: false, leading_zeros: Vec::new() };
    lexer.skip_space()?;
    lexer.is_json = matches!(lexer.chars.peek(), Some('{' | '['));
    let mut found = Vec::new();
    loop {
        lexer.skip_space()?;
        let place = lexer.place;
        let token = lexer.token()?;
        let last = token == Token::End;
        found.push(Spot { token, place });
        if last {
            return Ok(Tokens { all: found, leading_zeros: lexer.leading_zeros });
        }
    }
}

struct Lexer<'a> {
    chars: Peekable<Chars<'a>>,
    place: Place,
    /// Whether the text is JSON, in which `${` has no special meaning.
    is_json: bool,
    leading_zeros: Vec<(Place, String)>,
}

impl Lexer<'_> {
    fn next(&mut self) -> Option<char> {
        let next = self.chars.next()?;
        if next == '\n' {
            self.place = Place { line: self.place.line + 1, column: 1 };
        } else {
            self.place.column += 1;
        }
        Some(next)
    }

    fn next_if(&mut self, wanted: char) -> bool {
        let found = self.chars.peek() == Some(&wanted);
        if found {
            self.next();
        }
        found
    }

    fn take_while(&mut self, keep: impl Fn(char) -> bool) -> String {
        let mut taken = String::new();
        while let Some(&next) = self.chars.peek().filter(|next| keep(**next)) {
            taken.push(next);
            self.next();
        }
        taken
    }

    fn fault<T>(place: Place, message: impl Into<String>) -> Result<T, HclError> {
        Err(HclError { place, message: message.into() })
    }

    fn skip_space(&mut self) -> Result<(), HclError> {
        loop {
            // Skip byte order marks like white space, because concatenated files have some in the middle.
            self.take_while(|next| next.is_whitespace() || next == '\u{feff}');
            let place = self.place;
            match self.chars.peek() {
                Some('#') => self.skip_line(),
                Some('/') => {
                    self.next();
                    match self.next() {
                        Some('/') => self.skip_line(),
                        Some('*') => self.skip_block(place)?,
                        _ => return Self::fault(place, "a comment starts with //, # or /*"),
                    }
                }
                _ => return Ok(()),
            }
        }
    }

    fn skip_line(&mut self) {
        // A comment can end with `\r`, because some programs end lines with only a carriage return.
        self.take_while(|next| next != '\n' && next != '\r');
    }

    fn skip_block(&mut self, start: Place) -> Result<(), HclError> {
        while let Some(next) = self.next() {
            if next == '*' && self.next_if('/') {
                return Ok(());
            }
        }
        Self::fault(start, "this comment has no closing */")
    }

    fn token(&mut self) -> Result<Token, HclError> {
        let place = self.place;
        match self.chars.peek().copied() {
            None => Ok(Token::End),
            Some(mark @ ('{' | '}' | '[' | ']' | '=' | ',' | ':')) => {
                self.next();
                Ok(Token::Mark(mark))
            }
            Some('"') => self.quoted().map(Token::Text),
            Some('<') => self.heredoc().map(Token::Text),
            Some(first) if first.is_ascii_digit() || first == '-' || first == '.' => self.number(),
            Some(first) if first.is_alphabetic() || first == '_' => {
                Ok(Token::Word(self.take_while(|c| c.is_alphanumeric() || "_-.".contains(c))))
            }
            Some('`') => Self::fault(place, "unexpected `: remove the Markdown code fence (```) around the text"),
            Some(quote @ ('“' | '”' | '„' | '‘' | '’' | '\'')) => {
                Self::fault(place, format!("unexpected {quote}: put strings in straight double quotes (\")"))
            }
            Some(other) => Self::fault(place, format!("unexpected character {other:?}")),
        }
    }

    fn number(&mut self) -> Result<Token, HclError> {
        let place = self.place;
        let written = self.take_while(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        if written == "---" {
            return Ok(Token::Mark('-'));
        }

        let digits = written.trim_start_matches('-');
        if digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|digit| digit.is_ascii_digit()) {
            self.leading_zeros.push((place, written.clone()));
        }

        if let Some(digits) = written.strip_prefix("0x")
            && let Ok(hexadecimal) = u64::from_str_radix(digits, 16)
        {
            return Ok(Token::Number(Number::from(hexadecimal)));
        }
        if let Ok(signed) = written.parse::<i64>() {
            return Ok(Token::Number(Number::from(signed)));
        }
        if let Ok(unsigned) = written.parse::<u64>() {
            return Ok(Token::Number(Number::from(unsigned)));
        }
        match written.parse().ok().and_then(Number::from_f64) {
            Some(float) => Ok(Token::Number(float)),
            None => Self::fault(place, format!("{written:?} is not a number (strings need quotes)")),
        }
    }

    /// Reads a quoted string, starting at its opening quote.
    fn quoted(&mut self) -> Result<String, HclError> {
        let start = self.place;
        self.next();

        let mut text = String::new();
        // Quotes inside `${…}` do not end the string.
        let mut brace_depth = 0_u32;
        loop {
            let place = self.place;
            match self.next() {
                None => return Self::fault(start, "this string has no closing quote"),
                Some('\n') if brace_depth == 0 => {
                    return Self::fault(start, "this string has no closing quote on its line");
                }
                Some('"') if brace_depth == 0 => return Ok(text),
                Some('\\') if brace_depth == 0 => text.push(self.escape(place)?),
                Some(next) => {
                    let opens_brace = (next == '{' && brace_depth > 0)
                        || (next == '$' && self.chars.peek() == Some(&'{') && brace_depth == 0);
                    let opens_brace = opens_brace && !self.is_json;
                    if next == '$' && opens_brace {
                        text.push('$');
                        self.next();
                        text.push('{');
                    } else {
                        text.push(next);
                    }

                    brace_depth += u32::from(opens_brace);
                    brace_depth -= u32::from(next == '}' && brace_depth > 0);
                }
            }
        }
    }

    /// Reads the escape sequence that follows the backslash at `place`.
    fn escape(&mut self, place: Place) -> Result<char, HclError> {
        let escaped = self.next();
        let digits = match escaped {
            Some('n') => return Ok('\n'),
            Some('t') => return Ok('\t'),
            Some('r') => return Ok('\r'),
            Some('b') => return Ok('\u{8}'),
            Some('f') => return Ok('\u{c}'),
            Some(same @ ('"' | '\\' | '/')) => return Ok(same),
            Some('u') => 4,
            Some('U') => 8,
            _ => {
                return Self::fault(
                    place,
                    "unknown escape sequence: use \\n, \\t, \\r, \\\", \\\\, or \\u with 4 or \\U with 8 hexadecimal digits",
                );
            }
        };

        // JSON encodes characters above U+FFFF as a surrogate pair.
        let character = match self.code(digits) {
            Some(high @ 0xd800..0xdc00) if self.next_if('\\') && self.next_if('u') => {
                let low = self.code(4).filter(|low| (0xdc00..0xe000).contains(low));
                low.and_then(|low| char::from_u32(0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00)))
            }
            code => code.and_then(char::from_u32),
        };
        character.map_or_else(|| Self::fault(place, "this escape sequence is not a valid character code"), Ok)
    }

    fn code(&mut self, digits: usize) -> Option<u32> {
        let code: String = (0..digits).filter_map(|_| self.next()).collect();
        u32::from_str_radix(&code, 16).ok()
    }

    /// A heredoc: `<<END`, followed by lines up to one that contains only `END`. `<<-END` also removes the common
    /// indentation.
    fn heredoc(&mut self) -> Result<String, HclError> {
        let start = self.place;
        self.next();
        if !self.next_if('<') {
            return Self::fault(start, "unexpected \"<\"; a heredoc starts with <<");
        }
        let indented = self.next_if('-');
        let label = self.take_while(|c| c.is_alphanumeric() || c == '_' || c == '-');
        self.next_if('\r');
        if label.is_empty() || self.next() != Some('\n') {
            return Self::fault(start, "expected a word and the end of the line after <<");
        }
        let mut lines = Vec::new();
        while self.chars.peek().is_some() {
            let line = self.take_while(|c| c != '\n');
            if line.trim() == label {
                return Ok(joined(&lines, indented));
            }
            self.next();
            lines.push(line.trim_end_matches('\r').to_owned());
        }
        Self::fault(start, format!("this heredoc has no closing line with only {label:?}"))
    }
}

fn joined(lines: &[String], indented: bool) -> String {
    let indent = |line: &String| line.len() - line.trim_start().len();
    let full = lines.iter().filter(|line| !line.trim().is_empty());
    let cut = if indented { full.map(indent).min().unwrap_or(0) } else { 0 };
    lines.iter().map(|line| format!("{}\n", line.get(cut..).unwrap_or(""))).collect()
}

/// The value of `true`, `false` or `null`, without regard to case, because some template engines write `True`.
pub(super) fn constant(word: &str) -> Option<Value> {
    match word.to_ascii_lowercase().as_str() {
        "true" => Some(Value::Bool(true)),
        "false" => Some(Value::Bool(false)),
        "null" => Some(Value::Null),
        _ => None,
    }
}
