//! The `Serializer` over a [`Sink`].

use std::fmt;

use serde::ser::{self, Serialize};

use crate::Error;

/// A value that can be encoded: any type with `Serialize`, as a trait object.
pub trait Encode {
    /// # Errors
    /// The type's `Serialize` fails.
    #[doc(hidden)]
    fn encode_into(&self, encoder: Encoder<'_>) -> Result<(), Error>;
}

impl<T: Serialize> Encode for T {
    #[inline(never)]
    fn encode_into(&self, encoder: Encoder<'_>) -> Result<(), Error> {
        self.serialize(encoder)
    }
}

/// What a format implements to be encoded. A sink keeps its first error until the end, which saves a branch in the
/// code of each field.
pub(crate) trait Sink {
    fn scalar(&mut self, value: Scalar<'_>);
    fn string(&mut self, text: &str);
    fn open(&mut self, container: Container, length: Option<usize>);
    /// An item of the innermost list follows.
    fn item(&mut self);
    /// A key of the innermost map follows, and then its value.
    fn key(&mut self);
    /// The value of this field or variant follows in the innermost map.
    fn field(&mut self, name: &'static str);
    fn close(&mut self, container: Container);
    fn is_human_readable(&self) -> bool;
}

/// A value without parts, other than a string.
#[derive(Clone, Copy)]
pub(crate) enum Scalar<'a> {
    Null,
    UnitStruct,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    F32(f32),
    F64(f64),
    Bytes(&'a [u8]),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Container {
    List,
    Map,
}

/// Writes a value, or the parts of one, to a sink.
pub struct Encoder<'a>(pub(crate) &'a mut dyn Sink);

impl Encoder<'_> {
    #[inline(never)]
    fn scalar(self, value: Scalar<'_>) -> Result<(), Error> {
        self.0.scalar(value);
        Ok(())
    }

    #[inline(never)]
    fn display(self, value: &dyn fmt::Display) -> Result<(), Error> {
        self.0.string(&value.to_string());
        Ok(())
    }

    fn opened(self, container: Container, length: Option<usize>) -> Result<Self, Error> {
        self.0.open(container, length);
        Ok(self)
    }

    /// Opens the map from the name of a variant to its content.
    fn variant(self, name: &'static str) -> Self {
        self.0.open(Container::Map, Some(1));
        self.0.field(name);
        self
    }

    fn closed(self, containers: &[Container]) -> Result<(), Error> {
        containers.iter().for_each(|container| self.0.close(*container));
        Ok(())
    }

    /// Not inlined, so that a crate uses the copy in one of its dependencies, at every level of optimization.
    #[inline(never)]
    fn write<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(Encoder(self.0))
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) as $variant:ident;)*) => {$(
        fn $method(self, value: $type) -> Result<(), Error> {
            self.scalar(Scalar::$variant(value.into()))
        }
    )*};
}

impl ser::Serializer for Encoder<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool(bool) as Bool;
        serialize_u8(u8) as Unsigned;
        serialize_u16(u16) as Unsigned;
        serialize_u32(u32) as Unsigned;
        serialize_u64(u64) as Unsigned;
        serialize_i8(i8) as Signed;
        serialize_i16(i16) as Signed;
        serialize_i32(i32) as Signed;
        serialize_i64(i64) as Signed;
        serialize_f32(f32) as F32;
        serialize_f64(f64) as F64;
        serialize_bytes(&[u8]) as Bytes;
    }

    /// The milliseconds of a `Duration` have this type. Numbers beyond 64 bits are refused.
    fn serialize_u128(self, value: u128) -> Result<(), Error> {
        self.serialize_u64(u64::try_from(value).map_err(|error| Error::new(&error))?)
    }

    fn serialize_char(self, value: char) -> Result<(), Error> {
        self.display(&value)
    }

    fn serialize_str(self, value: &str) -> Result<(), Error> {
        self.0.string(value);
        Ok(())
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, value: &T) -> Result<(), Error> {
        self.display(&value)
    }

    fn serialize_none(self) -> Result<(), Error> {
        self.scalar(Scalar::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Error> {
        self.write(value)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        self.scalar(Scalar::Null)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Error> {
        self.scalar(Scalar::UnitStruct)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(mut self, _: &'static str, value: &T) -> Result<(), Error> {
        self.write(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Error> {
        let mut content = self.variant(variant);
        content.write(value)?;
        content.closed(&[Container::Map])
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        self.opened(Container::List, length)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(mut self, items: I) -> Result<(), Error> {
        let items = items.into_iter();
        self.0.open(Container::List, exact(items.size_hint()));
        for item in items {
            self.0.item();
            self.write(&item)?;
        }
        self.closed(&[Container::List])
    }

    fn serialize_tuple(self, length: usize) -> Result<Self, Error> {
        self.opened(Container::List, Some(length))
    }

    fn serialize_tuple_struct(self, _: &'static str, length: usize) -> Result<Self, Error> {
        self.opened(Container::List, Some(length))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Self, Error> {
        self.variant(variant).opened(Container::List, Some(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        self.opened(Container::Map, length)
    }

    fn collect_map<K: Serialize, V: Serialize, I>(mut self, entries: I) -> Result<(), Error>
    where
        I: IntoIterator<Item = (K, V)>,
    {
        let entries = entries.into_iter();
        self.0.open(Container::Map, exact(entries.size_hint()));
        for (key, value) in entries {
            self.0.key();
            self.write(&key)?;
            self.write(&value)?;
        }
        self.closed(&[Container::Map])
    }

    fn serialize_struct(self, _: &'static str, length: usize) -> Result<Self, Error> {
        self.opened(Container::Map, Some(length))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Self, Error> {
        self.variant(variant).opened(Container::Map, Some(length))
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// The length of an iterator, if its size hint tells it.
fn exact((least, most): (usize, Option<usize>)) -> Option<usize> {
    most.filter(|most| *most == least)
}

macro_rules! lists {
    ($($name:ident::$method:ident closes $containers:expr;)*) => {$(
        impl ser::$name for Encoder<'_> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.0.item();
                self.write(value)
            }

            fn end(self) -> Result<(), Error> {
                self.closed(&$containers)
            }
        }
    )*};
}

lists! {
    SerializeSeq::serialize_element closes [Container::List];
    SerializeTuple::serialize_element closes [Container::List];
    SerializeTupleStruct::serialize_field closes [Container::List];
    SerializeTupleVariant::serialize_field closes [Container::List, Container::Map];
}

macro_rules! structs {
    ($($name:ident closes $containers:expr;)*) => {$(
        impl ser::$name for Encoder<'_> {
            type Ok = ();
            type Error = Error;

            #[inline(never)]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.0.field(name);
                self.write(value)
            }

            fn end(self) -> Result<(), Error> {
                self.closed(&$containers)
            }
        }
    )*};
}

structs! {
    SerializeStruct closes [Container::Map];
    SerializeStructVariant closes [Container::Map, Container::Map];
}

impl ser::SerializeMap for Encoder<'_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.0.key();
        self.write(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.write(value)
    }

    fn end(self) -> Result<(), Error> {
        self.closed(&[Container::Map])
    }
}
