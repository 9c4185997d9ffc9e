//! The `Deserializer` over a [`Source`].
//!
//! Its generic methods are compiled for each decoded type. So each calls only the one method of the visitor that fits the
//! hint, and leaves the rest to plain functions. `#[inline(never)]` lets a crate use the copy in one of its
//! dependencies, at every level of optimization.

use serde::de::{self, Deserialize, DeserializeOwned, DeserializeSeed, Error as _, Expected, Unexpected, Visitor};

use crate::{Error, Hint, Integer, Source, Token};

/// Decodes the next value of `source`.
///
/// # Errors
/// The source fails, or the value is not a `T`.
pub fn decode<T: DeserializeOwned>(source: &mut dyn Source) -> Result<T, Error> {
    T::deserialize(Decoder(source))
}

struct Decoder<'a>(&'a mut dyn Source);

/// The items of a list, or the entries of a map.
struct Items<'a> {
    source: &'a mut dyn Source,
    length: Option<usize>,
}

/// A variant of an enum.
struct Variant<'a> {
    source: &'a mut dyn Source,
    has_content: bool,
}

fn string<'a>(source: &'a mut dyn Source, expected: &dyn Expected) -> Result<&'a str, Error> {
    let token = source.read(Hint::String)?;
    if let Token::Str(text) = token { Ok(text) } else { Err(Error::invalid_type(token.unexpected(), expected)) }
}

fn is_null(source: &mut dyn Source) -> Result<bool, Error> {
    Ok(matches!(source.read(Hint::Option)?, Token::Null))
}

/// Opens a list or a map, and returns its length.
fn open(source: &mut dyn Source, hint: Hint<'_>, expected: &dyn Expected) -> Result<Option<usize>, Error> {
    match (source.read(hint)?, hint) {
        (Token::List(length), Hint::List | Hint::Tuple) | (Token::Map(length), Hint::Map | Hint::Struct(..)) => {
            Ok(length)
        }
        (token, _) => Err(Error::invalid_type(token.unexpected(), expected)),
    }
}

fn open_struct(
    source: &mut dyn Source,
    name: &'static str,
    fields: &'static [&'static str],
    expected: &dyn Expected,
) -> Result<(), Error> {
    open(source, Hint::Struct(name, fields), expected).map(drop)
}

/// Moves to the name of a variant, and returns whether the variant has content.
fn open_variant(source: &mut dyn Source, variants: &'static [&'static str]) -> Result<bool, Error> {
    let has_content = matches!(source.read(Hint::Enum(variants))?, Token::Map(_));
    if has_content && !source.advance()? {
        return Err(Error::invalid_length(0, &"a map with one variant"));
    }
    Ok(has_content)
}

impl Decoder<'_> {
    /// Calls the method of the visitor that fits the value. `None` is the hint for any value.
    #[inline(never)]
    fn visit<'de, V: Visitor<'de>>(self, hint: Option<Hint<'_>>, visitor: V) -> Result<V::Value, Error> {
        let value = match self.0.read(hint.unwrap_or(Hint::Any(&visitor)))? {
            Token::Null | Token::Follows => return visitor.visit_unit(),
            Token::Bool(value) => return visitor.visit_bool(value),
            Token::Unsigned(number) => return visitor.visit_u64(number),
            Token::Signed(number) => return visitor.visit_i64(number),
            Token::F32(number) => return visitor.visit_f32(number),
            Token::F64(number) => return visitor.visit_f64(number),
            Token::Str(text) => return visitor.visit_str(text),
            Token::Bytes(bytes) => return visitor.visit_bytes(bytes),
            Token::List(length) => visitor.visit_seq(Items { source: self.0, length })?,
            Token::Map(length) => visitor.visit_map(Items { source: self.0, length })?,
        };
        self.0.close()?;
        Ok(value)
    }

    #[inline(never)]
    fn visit_list<'de, V: Visitor<'de>>(self, hint: Hint<'_>, visitor: V) -> Result<V::Value, Error> {
        let length = open(self.0, hint, &visitor)?;
        let value = visitor.visit_seq(Items { source: self.0, length })?;
        self.0.close()?;
        Ok(value)
    }
}

macro_rules! hinted {
    ($($method:ident: $hint:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.visit($hint, visitor)
        }
    )*};
}

const fn integer(is_signed: bool, bits: u8) -> Option<Hint<'static>> {
    Some(Hint::Integer(Integer { is_signed, bits }))
}

impl<'de> de::Deserializer<'de> for Decoder<'_> {
    type Error = Error;

    hinted! {
        deserialize_any: None;
        deserialize_unit: None;
        deserialize_bool: Some(Hint::Bool);
        deserialize_u8: integer(false, 8);
        deserialize_u16: integer(false, 16);
        deserialize_u32: integer(false, 32);
        deserialize_u64: integer(false, 64);
        deserialize_u128: integer(false, 64);
        deserialize_i8: integer(true, 8);
        deserialize_i16: integer(true, 16);
        deserialize_i32: integer(true, 32);
        deserialize_i64: integer(true, 64);
        deserialize_f32: Some(Hint::Float);
        deserialize_f64: Some(Hint::Float);
        deserialize_char: Some(Hint::String);
        deserialize_bytes: Some(Hint::Bytes);
        deserialize_byte_buf: Some(Hint::Bytes);
    }

    #[inline(never)]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let text = string(self.0, &visitor)?;
        visitor.visit_str(text)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(string(self.0, &"the name of a field or variant")?)
    }

    #[inline(never)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if is_null(self.0)? { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        // MessagePack has an empty list for a struct without fields.
        if !is_null(self.0)? {
            open(self.0, Hint::Tuple, &name)?;
            self.0.close()?;
        }
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.visit_list(Hint::List, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.visit_list(Hint::Tuple, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_list(Hint::Tuple, visitor)
    }

    #[inline(never)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = open(self.0, Hint::Map, &visitor)?;
        let value = visitor.visit_map(Items { source: self.0, length })?;
        self.0.close()?;
        Ok(value)
    }

    #[inline(never)]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        open_struct(self.0, name, fields, &visitor)?;
        let value = visitor.visit_map(Items { source: self.0, length: None })?;
        self.0.close()?;
        Ok(value)
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let has_content = open_variant(self.0, variants)?;
        let value = visitor.visit_enum(Variant { source: self.0, has_content })?;
        if has_content {
            self.0.close()?;
        }
        Ok(value)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.skip()?;
        visitor.visit_unit()
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        if self.source.advance()? { Ok(Some(seed.deserialize(Decoder(self.source))?)) } else { Ok(None) }
    }

    fn next_element<T: Deserialize<'de>>(&mut self) -> Result<Option<T>, Error> {
        if self.source.advance()? { Ok(Some(T::deserialize(Decoder(self.source))?)) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_key<K: Deserialize<'de>>(&mut self) -> Result<Option<K>, Error> {
        de::SeqAccess::next_element(self)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(Decoder(self.source))
    }

    fn next_value<V: Deserialize<'de>>(&mut self) -> Result<V, Error> {
        V::deserialize(Decoder(self.source))
    }

    fn size_hint(&self) -> Option<usize> {
        self.length
    }
}

impl<'a> Variant<'a> {
    fn content(self) -> Result<Decoder<'a>, Error> {
        if self.has_content {
            Ok(Decoder(self.source))
        } else {
            Err(Error::invalid_type(Unexpected::UnitVariant, &"a variant with content"))
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(Decoder(self.source))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        if self.has_content { decode(self.source) } else { Ok(()) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.content()?.visit_list(Hint::Tuple, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        de::Deserializer::deserialize_struct(self.content()?, "variant", fields, visitor)
    }
}
