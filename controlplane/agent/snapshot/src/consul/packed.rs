//! MessagePack values as Consul writes them: text and bytes share one type, and the keys of a map can be maps.

use serde_json::Number;
use weft_codec::msgpack::Reader;
use weft_codec::{Hint, Source as _, Token};

/// The largest record, in bytes. Consul's default limit for a write is 512 KiB.
const RECORD_MAX_BYTES: usize = 16 << 20;
const DEPTH_MAX: usize = 48;

/// A decoded value. It has no debug output, because it may contain secrets.
pub(super) enum Packed {
    Nil,
    Bool(bool),
    Number(Number),
    Bytes(Vec<u8>),
    List(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

impl Packed {
    /// Reads one value from the beginning of `input`, and advances `input`.
    pub(super) fn read(input: &mut &[u8]) -> Result<Self, String> {
        let limited = &input[..input.len().min(RECORD_MAX_BYTES)];
        let mut reader = Reader::new(limited);
        let packed = value(&mut reader, 0).map_err(|why| match reader.is_incomplete() {
            true if limited.len() < input.len() => format!("it is larger than {RECORD_MAX_BYTES} bytes"),
            true => "it is incomplete".to_owned(),
            false => why,
        })?;
        *input = &input[limited.len() - reader.rest().len()..];
        Ok(packed)
    }

    /// A field of a map; `Nil` if there is none.
    pub(super) fn get(&self, name: &str) -> &Self {
        let Self::Map(fields) = self else { return &Self::Nil };
        fields.iter().find(|(key, _)| key.bytes() == name.as_bytes()).map_or(&Self::Nil, |(_, value)| value)
    }

    /// The content of a string; empty for other values.
    pub(super) fn bytes(&self) -> &[u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    /// The text of a field, for comparisons and for the report.
    pub(super) fn text(&self, name: &str) -> String {
        String::from_utf8_lossy(self.get(name).bytes()).into_owned()
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        if let Self::Number(number) = self.get(name) { number.as_u64().unwrap_or(0) } else { 0 }
    }

    /// Whether this is the zero value of a Go type other than a struct or a map.
    pub(super) fn is_zero(&self) -> bool {
        match self {
            Self::Nil => true,
            Self::Bool(is_set) => !is_set,
            Self::Number(number) => number.as_f64() == Some(0.0),
            Self::Bytes(bytes) => bytes.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Map(_) => false,
        }
    }
}

/// Reads a value that is inside of `depth` lists and maps.
fn value(reader: &mut Reader<'_>, depth: usize) -> Result<Packed, String> {
    let malformed = |error: weft_codec::Error| format!("it is not Consul's MessagePack: {error}");
    let packed = match reader.read(Hint::Any(&"a value")).map_err(malformed)? {
        Token::Null | Token::Follows => return Ok(Packed::Nil),
        Token::Bool(value) => return Ok(Packed::Bool(value)),
        Token::Unsigned(number) => return Ok(Packed::Number(number.into())),
        Token::Signed(number) => return Ok(Packed::Number(number.into())),
        // The shortest text of the number is what the user has written: 33.33, not 33.33000183.
        Token::F32(number) => return float(number.to_string().parse().unwrap_or(f64::NAN)),
        Token::F64(number) => return float(number),
        Token::Str(text) => return Ok(Packed::Bytes(text.into())),
        Token::Bytes(bytes) => return Ok(Packed::Bytes(bytes.into())),
        Token::List(_) | Token::Map(_) if depth == DEPTH_MAX => {
            return Err(format!("it is nested deeper than {DEPTH_MAX} levels"));
        }
        Token::List(_) => {
            let mut items = Vec::new();
            while reader.advance().map_err(malformed)? {
                items.push(value(reader, depth + 1)?);
            }
            Packed::List(items)
        }
        Token::Map(_) => {
            let mut fields = Vec::new();
            while reader.advance().map_err(malformed)? {
                fields.push((value(reader, depth + 1)?, value(reader, depth + 1)?));
            }
            Packed::Map(fields)
        }
    };

    // Only lists and maps get here.
    reader.close().map_err(malformed)?;
    Ok(packed)
}

fn float(number: f64) -> Result<Packed, String> {
    // Go keeps the whole numbers of a `Config` map as floats, and prints them without a fraction.
    if number.fract() == 0.0 && number.abs() < 9e15 {
        return Ok(Packed::Number((number as i64).into()));
    }
    let finite = Number::from_f64(number).map(Packed::Number);
    finite.ok_or_else(|| "it is not Consul's MessagePack: a number is not finite".to_owned())
}
