//! The shape of a document's type, found by watching what the type asks a deserializer for. Lists of fields that are
//! derived from it contain each new field.

use std::cell::RefCell;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

/// What a type expects at a path.
pub enum Asked {
    /// A value without parts, with its schema in OpenAPI's form.
    Plain(Value),
    /// A block with these fields, and their aliases.
    Fields(&'static [&'static str]),
    List,
    Map,
}

/// The function [`asked`] of one type.
pub type Tracer = fn(&[&'static str]) -> Option<Asked>;

/// What `T` expects at a path; `None`: it has no such path. A step is a field, or anything for an item of a list or a map.
#[must_use]
pub fn asked<T: DeserializeOwned>(path: &[&'static str]) -> Option<Asked> {
    let asked = RefCell::new(None);
    T::deserialize(Probe { path, asked: &asked }).err()?;
    asked.into_inner()
}

/// A deserializer that leads a type along a path, notes what it asks for at the end, and fails.
#[derive(Clone, Copy)]
struct Probe<'a> {
    path: &'a [&'static str],
    asked: &'a RefCell<Option<Asked>>,
}

impl Probe<'_> {
    fn note<T>(self, asked: Asked) -> Result<T, Error> {
        self.asked.replace(Some(asked));
        Err(Error::custom("noted"))
    }

    fn next(self) -> Self {
        Self { path: &self.path[1..], ..self }
    }
}

macro_rules! plain {
    ($schema:tt: $($method:ident)+) => {
        $(fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            self.note(Asked::Plain(json!($schema)))
        })+
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    plain!({"x-kubernetes-preserve-unknown-fields": true}: deserialize_any deserialize_ignored_any deserialize_unit);
    plain!({"type": "boolean"}: deserialize_bool);
    plain!({"type": "integer"}: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    plain!({"type": "integer", "minimum": 0}: deserialize_u8 deserialize_u32 deserialize_u64);
    plain!({"type": "integer", "minimum": 0, "maximum": 65535}: deserialize_u16);
    plain!({"type": "number"}: deserialize_f32 deserialize_f64);
    plain!({"type": "string"}: deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf deserialize_identifier);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.note(Asked::List) } else { visitor.visit_seq(self) }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.note(Asked::Map) } else { visitor.visit_map(self) }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.path.is_empty() { self.note(Asked::Fields(fields)) } else { visitor.visit_map(self) }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.note(Asked::Plain(json!({"type": "string", "enum": variants})))
    }

    serde::forward_to_deserialize_any! { unit_struct tuple tuple_struct }
}

impl<'de> SeqAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        seed.deserialize(self.next()).map(Some)
    }
}

impl<'de> MapAccess<'de> for Probe<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        seed.deserialize(StrDeserializer::new(self.path[0])).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        seed.deserialize(self.next())
    }
}
