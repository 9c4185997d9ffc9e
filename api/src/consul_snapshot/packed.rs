//! MessagePack values as Consul writes them: text and bytes share one type, and the keys of a map can be maps.

use std::fmt;
use std::io::Read as _;

use rmp_serde::decode::Error;
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

/// The largest record, in bytes. Consul's default limit for a write is 512 KiB.
const RECORD_MAX_BYTES: u64 = 16 << 20;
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
        let mut limited = input.take(RECORD_MAX_BYTES);
        let mut decoder = rmp_serde::Deserializer::new(&mut limited);
        decoder.set_max_depth(DEPTH_MAX + 1);
        Self::deserialize(&mut decoder).map_err(|error| {
            if matches!(error, Error::DepthLimitExceeded) {
                format!("it is nested deeper than {DEPTH_MAX} levels")
            } else if limited.limit() == 0 {
                format!("it is larger than {RECORD_MAX_BYTES} bytes")
            } else if matches!(error, Error::InvalidMarkerRead(_) | Error::InvalidDataRead(_)) {
                "it is incomplete".to_owned()
            } else {
                format!("it is not Consul's MessagePack: {error}")
            }
        })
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

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Packed;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value without an extension type")
    }

    fn visit_unit<E>(self) -> Result<Packed, E> {
        Ok(Packed::Nil)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Packed, E> {
        Ok(Packed::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Packed, E> {
        Ok(Packed::Number(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Packed, E> {
        Ok(Packed::Number(value.into()))
    }

    fn visit_f32<E: de::Error>(self, value: f32) -> Result<Packed, E> {
        // The shortest text of the number is what the user has written: 33.33, not 33.33000183.
        self.visit_f64(value.to_string().parse().map_err(E::custom)?)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Packed, E> {
        // Go keeps the whole numbers of a `Config` map as floats, and prints them without a fraction.
        if value.fract() == 0.0 && value.abs() < 9e15 {
            return self.visit_i64(value as i64);
        }
        Number::from_f64(value).map(Packed::Number).ok_or_else(|| E::custom("a number is not finite"))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Packed, E> {
        self.visit_bytes(text.as_bytes())
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Packed, E> {
        Ok(Packed::Bytes(bytes.to_vec()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Packed, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Packed::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Packed, A::Error> {
        std::iter::from_fn(|| fields.next_entry().transpose()).collect::<Result<_, _>>().map(Packed::Map)
    }
}
