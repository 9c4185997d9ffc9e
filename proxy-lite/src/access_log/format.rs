//! Access log formats: text, or a JSON object whose values hold operators. Both end with a line feed.

use std::collections::BTreeSet;
use std::io::Write as _;

use serde_json::{Map, Value as Json};

use super::Entry;
use super::operator::{Message, Operator, Value};

/// Envoy's default format.
const DEFAULT: &str = "[%START_TIME%] \"%REQ(:METHOD)% %REQ(X-ENVOY-ORIGINAL-PATH?:PATH)% %PROTOCOL%\" \
                       %RESPONSE_CODE% %RESPONSE_FLAGS% %BYTES_RECEIVED% %BYTES_SENT% %DURATION% \
                       %RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)% \"%REQ(X-FORWARDED-FOR)%\" \"%REQ(USER-AGENT)%\" \
                       \"%REQ(X-REQUEST-ID)%\" \"%REQ(:AUTHORITY)%\" \"%UPSTREAM_HOST%\"\n";

/// How access logs write a missing value.
const MISSING: &str = "-";

/// The format of an access log.
#[derive(Clone, Debug)]
pub(crate) struct Format {
    shape: Shape,
    /// The unknown and malformed operators of the format, which a warning names.
    unknown: BTreeSet<String>,
}

#[derive(Clone, Debug)]
enum Shape {
    Text(Vec<Piece>),
    Json(Template),
}

#[derive(Clone, Debug)]
pub(super) enum Piece {
    Plain(String),
    Value {
        operator: Operator,
        /// The maximum length of the access log operator's value in bytes. Longer values are truncated.
        max: Option<usize>,
    },
}

/// A JSON value of an access log format, with operators in its strings.
#[derive(Clone, Debug)]
enum Template {
    Text(Vec<Piece>),
    Fixed(Json),
    List(Vec<Template>),
    /// The members of a JSON object, sorted by name, as in Envoy.
    Object(Vec<(String, Template)>),
}

impl Format {
    pub(crate) fn text(format: &str) -> Self {
        let mut unknown = BTreeSet::new();
        let shape = Shape::Text(parse(format, &mut unknown));
        Self { shape, unknown }
    }

    pub(crate) fn json(fields: &Map<String, Json>) -> Self {
        let mut unknown = BTreeSet::new();
        let shape = Shape::Json(Template::object(fields, &mut unknown));
        Self { shape, unknown }
    }

    /// The unknown and malformed operators of the access log format.
    pub(crate) fn unknown(&self) -> impl Iterator<Item = &str> {
        self.unknown.iter().map(String::as_str)
    }

    /// The names of the request headers, response headers or trailers (`of`) that the access log format refers to.
    pub(super) fn headers(&self, of: Message) -> BTreeSet<String> {
        self.operators().flat_map(|operator| operator.headers(of)).map(str::to_owned).collect()
    }

    /// Whether the access log format writes this proxy's address on the connection to the endpoint.
    pub(super) fn has_upstream_local(&self) -> bool {
        self.operators().any(Operator::is_upstream_local)
    }

    fn operators(&self) -> impl Iterator<Item = &Operator> {
        let mut pieces = Vec::new();
        match &self.shape {
            Shape::Text(text) => pieces.extend(text),
            Shape::Json(template) => template.pieces(&mut pieces),
        }
        pieces.into_iter().filter_map(|piece| match piece {
            Piece::Value { operator, .. } => Some(operator),
            Piece::Plain(_) => None,
        })
    }

    /// Appends the access log line for `entry` to `line`.
    pub(super) fn write(&self, entry: &Entry<'_>, line: &mut Vec<u8>) {
        match &self.shape {
            Shape::Text(pieces) => fill(pieces, entry, MISSING, line),
            Shape::Json(template) => {
                template.write(entry, line);
                line.push(b'\n');
            }
        }
    }
}

impl Default for Format {
    fn default() -> Self {
        Self::text(DEFAULT)
    }
}

/// Splits an access log format into text and operators. Malformed operators stay in the text.
/// Unknown and malformed operators are also added to `unknown`.
pub(super) fn parse(format: &str, unknown: &mut BTreeSet<String>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut rest = format;

    while let Some(index) = rest.find('%') {
        plain.push_str(&rest[..index]);
        rest = &rest[index..];

        if let Some(after) = rest.strip_prefix("%%") {
            plain.push('%');
            rest = after;
        } else if let Some((piece, length)) = operator(rest) {
            if matches!(piece, Piece::Value { operator: Operator::Unknown, .. }) {
                unknown.insert(rest[..length].to_owned());
            }
            if !plain.is_empty() {
                pieces.push(Piece::Plain(std::mem::take(&mut plain)));
            }
            pieces.push(piece);
            rest = &rest[length..];
        } else {
            // A malformed operator has no known end, so report the 40 characters from its `%`.
            unknown.insert(rest.chars().take(40).collect());
            plain.push('%');
            rest = &rest[1..];
        }
    }

    plain.push_str(rest);
    if !plain.is_empty() {
        pieces.push(Piece::Plain(plain));
    }
    pieces
}

/// Parses the access log operator `%NAME(ARGUMENT):LENGTH%` at the beginning of a text. Returns it with the number of
/// bytes that it takes in the text; `None`: the operator is malformed.
fn operator(text: &str) -> Option<(Piece, usize)> {
    let rest = text.strip_prefix('%')?;
    let is_name = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    let (name, mut rest) = rest.split_at(rest.find(|c: char| !is_name(c))?);

    let mut argument = None;
    if let Some(inside) = rest.strip_prefix('(') {
        let (inside, after) = inside.split_once(')')?;
        argument = Some(inside);
        rest = after;
    }

    let mut max = None;
    if let Some(after) = rest.strip_prefix(':') {
        let (length, _) = after.split_once('%')?;
        max = Some(length.parse().ok()?);
        rest = &after[length.len()..];
    }

    if name.is_empty() {
        return None;
    }
    let rest = rest.strip_prefix('%')?;
    Some((Piece::Value { operator: Operator::parse(name, argument), max }, text.len() - rest.len()))
}

/// Appends the text and the operators' values of a format to `line`, with the text `missing` for a missing value.
pub(super) fn fill(pieces: &[Piece], entry: &Entry<'_>, missing: &str, line: &mut Vec<u8>) {
    for piece in pieces {
        match piece {
            Piece::Plain(text) => line.extend_from_slice(text.as_bytes()),
            Piece::Value { operator, max } => match operator.value(entry) {
                Value::Missing => line.extend_from_slice(missing.as_bytes()),
                // Writing to a vector cannot fail.
                Value::Number(number) => drop(write!(line, "{number}")),
                Value::Text(text) => line.extend_from_slice(cut(&text, *max).as_bytes()),
            },
        }
    }
}

/// Truncates a text to at most `max` bytes, at the boundary of a character.
fn cut(text: &str, max: Option<usize>) -> &str {
    max.map_or(text, |max| &text[..text.floor_char_boundary(max)])
}

impl Template {
    fn read(value: &Json, unknown: &mut BTreeSet<String>) -> Self {
        match value {
            Json::String(text) => Self::Text(parse(text, unknown)),
            Json::Object(fields) => Self::object(fields, unknown),
            Json::Array(items) => Self::List(items.iter().map(|item| Self::read(item, unknown)).collect()),
            Json::Null | Json::Bool(_) | Json::Number(_) => Self::Fixed(value.clone()),
        }
    }

    fn object(fields: &Map<String, Json>, unknown: &mut BTreeSet<String>) -> Self {
        let fields = fields.iter().map(|(name, value)| (name.clone(), Self::read(value, unknown)));
        let mut fields: Vec<_> = fields.collect();
        fields.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self::Object(fields)
    }

    fn pieces<'a>(&'a self, pieces: &mut Vec<&'a Piece>) {
        match self {
            Self::Text(text) => pieces.extend(text),
            Self::Fixed(_) => {}
            Self::List(items) => items.iter().for_each(|item| item.pieces(pieces)),
            Self::Object(fields) => fields.iter().for_each(|(_, field)| field.pieces(pieces)),
        }
    }

    /// Appends this part of a JSON format to `line`, with its operators replaced by the entry's values.
    fn write(&self, entry: &Entry<'_>, line: &mut Vec<u8>) {
        match self {
            // If a JSON string of the format consists of one operator, the operator's value keeps its type: a number is
            // written without quotes.
            Self::Text(pieces) => match pieces.as_slice() {
                [Piece::Value { operator, max }] => match operator.value(entry) {
                    Value::Missing => line.extend_from_slice(b"null"),
                    // Writing to a vector cannot fail.
                    Value::Number(number) => drop(write!(line, "{number}")),
                    Value::Text(text) => quote(cut(&text, *max), line),
                },
                pieces => {
                    let mut text = Vec::new();
                    fill(pieces, entry, MISSING, &mut text);
                    quote(&String::from_utf8_lossy(&text), line);
                }
            },
            Self::Fixed(value) => drop(write!(line, "{value}")),
            Self::List(items) => {
                line.push(b'[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        line.push(b',');
                    }
                    item.write(entry, line);
                }
                line.push(b']');
            }
            Self::Object(fields) => {
                line.push(b'{');
                for (index, (name, field)) in fields.iter().enumerate() {
                    if index > 0 {
                        line.push(b',');
                    }
                    quote(name, line);
                    line.push(b':');
                    field.write(entry, line);
                }
                line.push(b'}');
            }
        }
    }
}

/// Writes a text as a JSON string.
fn quote(text: &str, line: &mut Vec<u8>) {
    // Writing a string to a vector cannot fail.
    let _ = serde_json::to_writer(line, text);
}

#[cfg(test)]
mod tests;
