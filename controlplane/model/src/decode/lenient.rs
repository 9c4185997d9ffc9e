//! The deserializer for JSON and HCL documents, which decides for each requested type which JSON values it accepts.

// The wildcard arms match `serde_json::Value`, which will not get new variants.
#![allow(clippy::wildcard_enum_match_arm)]

use serde::de::value::StringDeserializer;
use serde::de::{self, Visitor};
use serde_json::Value;

use super::contents::{Fields, Items};
use super::mismatch::{Found, What};
use super::place::Place;
use super::{DecodeError, Flavor, weak};

/// A bare number below this many nanoseconds is refused as a duration, because its author probably meant another unit.
const DURATION_MIN: f64 = 1e6;

/// A value of a document that is being decoded, with its path.
pub(super) struct Lenient<'a> {
    pub(super) value: Value,
    pub(super) place: Place<'a>,
}

impl<'a> Lenient<'a> {
    /// Converts a value of a wrong type with the function `wanted`, if the value has only one meaning. Applies only to
    /// config entries and files, because people write them.
    fn converted(mut self, wanted: fn(&Value) -> Option<Value>) -> Self {
        if self.place.flavor != Flavor::Body
            && let Some(meant) = wanted(&self.value)
        {
            self.place.note_meant(&meant);
            self.value = meant;
        }
        self
    }

    /// The error for a value of a wrong type. `wanted` is the name of the expected type in Go.
    fn mismatch(&self, wanted: &'static str) -> DecodeError {
        let kind = match &self.value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        DecodeError::about(&self.place, What::Type { wanted, found: Found::new(kind, &self.value, wanted) })
    }

    /// Whether the value is a duration without a unit. Go reads `interval = 10` as 10 ns, which nobody means.
    fn is_duration_without_unit(&self, wanted: &dyn de::Expected) -> bool {
        let number = self.value.as_f64().filter(|number| (1.0..DURATION_MIN).contains(number));
        self.place.flavor != Flavor::Body && number.is_some() && wanted.to_string().starts_with("a duration")
    }

    /// The items of a list. For a single value that is converted to a list, also the error to report if its item does
    /// not decode.
    fn into_items(self) -> Result<(Items<'a>, Option<DecodeError>), DecodeError> {
        match self.value {
            Value::Array(items) => Ok((Items::new(items, self.place), None)),
            // In HCL, a list with a single block is decoded as the block itself.
            block @ Value::Object(_) => Ok((Items::new(vec![block], self.place), None)),
            _ => {
                let mismatch = self.mismatch("[]");
                match self.converted(weak::list) {
                    Self { value: Value::Array(items), place } => Ok((Items::new(items, place), Some(mismatch))),
                    Self { .. } => Err(mismatch),
                }
            }
        }
    }

    /// The fields of an object that is decoded into the struct `name`.
    fn into_fields(self, name: &'static str, known: &'static [&'static str]) -> Result<Fields<'a>, DecodeError> {
        match self.value {
            Value::Object(fields) => Ok(Fields::of_struct(fields, known, self.place)),
            // HCL parsers also represent a block as a list with one object.
            Value::Array(mut items) if items.len() == 1 && items[0].is_object() => {
                Lenient { value: items.remove(0), ..self }.into_fields(name, known)
            }
            _ => Err(self.mismatch(name)),
        }
    }
}

macro_rules! integers {
    ($($method:ident => $type:ident, $visit:ident, $as:ident, $name:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            let this = self.converted(weak::whole_number);
            // Accept floats without a fraction, such as `3.0`.
            let whole = this.value.as_f64().filter(|n| n.fract() == 0.0 && (0.0..9e15).contains(n));
            let outcome = match (this.value.$as(), whole) {
                (Some(number), _) => visitor.$visit(number),
                (None, Some(number)) => visitor.visit_u64(number as u64),
                (None, None) => return Err(this.mismatch($name)),
            };
            outcome.map_err(|error: DecodeError| match this.place.flavor {
                Flavor::Body => error.at(&this.place),
                // A whole number can only be refused because it is out of range.
                Flavor::ConfigEntry | Flavor::File => {
                    let (min, max) = (<$type>::MIN, <$type>::MAX);
                    let fault = format!("expected a number from {min} to {max}, found {}", this.value);
                    DecodeError::about(&this.place, What::Refused(fault))
                }
            })
        }
    )*};
}

// These methods are compiled once for each decoded type, so work that does not depend on the type belongs above.
impl<'de> de::Deserializer<'de> for Lenient<'_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.is_duration_without_unit(&visitor) {
            let fault = format!("time: missing unit in duration {}", self.value);
            return Err(DecodeError::about(&self.place, What::Refused(fault)));
        }
        let outcome = match self.value {
            Value::Array(items) => visitor.visit_seq(Items::new(items, self.place)),
            Value::Object(fields) => visitor.visit_map(Fields::opaque(fields, self.place)),
            scalar => scalar.deserialize_any(visitor).map_err(<DecodeError as de::Error>::custom),
        };
        outcome.map_err(|error| error.at(&self.place))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let this = self.converted(weak::boolean);
        match this.value {
            Value::Bool(value) => visitor.visit_bool(value),
            _ => Err(this.mismatch("bool")),
        }
    }

    integers! {
        deserialize_u8 => u8, visit_u64, as_u64, "uint8";
        deserialize_u16 => u16, visit_u64, as_u64, "int";
        deserialize_u32 => u32, visit_u64, as_u64, "uint32";
        deserialize_u64 => u64, visit_u64, as_u64, "uint64";
        deserialize_i8 => i8, visit_i64, as_i64, "int8";
        deserialize_i16 => i16, visit_i64, as_i64, "int16";
        deserialize_i32 => i32, visit_i64, as_i64, "int32";
        deserialize_i64 => i64, visit_i64, as_i64, "int";
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let this = self.converted(weak::number);
        match this.value.as_f64() {
            Some(number) => visitor.visit_f64(number),
            None => Err(this.mismatch("float64")),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_f64(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let named =
            if self.place.flavor != Flavor::Body && self.place.is_name() { self.converted(weak::name) } else { self };
        let this = named.converted(weak::text);
        match this.value {
            Value::String(text) => visitor.visit_string(text).map_err(|error: DecodeError| error.at(&this.place)),
            _ => Err(this.mismatch("string")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let (items, mismatch) = self.into_items()?;
        visitor.visit_seq(items).map_err(|error| mismatch.unwrap_or(error))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.value {
            Value::Object(fields) => visitor.visit_map(Fields::opaque(fields, self.place)),
            _ => Err(self.mismatch("map")),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        known: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_map(self.into_fields(name, known)?)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let Value::String(text) = &self.value else { return Err(self.mismatch("string")) };
        let variant = variants.iter().find(|variant| variant.eq_ignore_ascii_case(text)).copied().unwrap_or(text);
        visitor.visit_enum(StringDeserializer::<DecodeError>::new(variant.to_owned())).map_err(|_| {
            let known: Vec<_> = variants.iter().filter(|v| !v.is_empty()).map(|v| format!("{v:?}")).collect();
            DecodeError::about(&self.place, What::Refused(format!("{text:?} is not one of {}", known.join(", "))))
        })
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}
