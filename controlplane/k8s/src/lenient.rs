//! Decodes JSON into structs without failing.
//!
//! The controller reads objects that other people write, and one odd object must not break a watch or a list. So a null
//! field counts as missing, and a value of the wrong type counts as empty: `""`, `0`, `false`, or no items. The other
//! fields are not affected. An `Option` is `Some` for every value but null, so a setting cannot hide behind a wrong type.
//!
//! Every struct that is decoded here needs `#[serde(default)]`, and every enum is declared with [`string_enum!`].

use std::ops::Deref;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// Reads the fields of `T` from a JSON value, and ignores all others.
pub(crate) fn decode<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(Lenient(value)).unwrap_or_default()
}

/// Kubernetes takes a label or an annotation without a value, as charts render them, for an empty text.
pub(crate) fn fill_empty_values(metadata: &mut Value) {
    for field in ["labels", "annotations"] {
        let Some(Value::Object(pairs)) = metadata.get_mut(field) else { continue };
        for value in pairs.values_mut().filter(|value| value.is_null()) {
            *value = "".into();
        }
    }
}

/// A decoded value together with its JSON, so that it can be written back with the fields that weft does not know.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct WithJson<T> {
    fields: T,
    pub(crate) json: Value,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.fields
    }
}

impl<'de, T: DeserializeOwned + Default> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(Self { fields: decode(&json), json })
    }
}

/// Declares an enum for a string field. It gets a variant `Other`, which holds any unlisted value for error messages.
/// A missing field is `Other` with an empty string.
macro_rules! string_enum {
    ($(#[$doc:meta])* enum $name:ident { $($variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
        #[serde(from = "String")]
        pub(crate) enum $name {
            $($variant,)+
            Other(String),
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    $($text => Self::$variant,)+
                    _ => Self::Other(text),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                })
            }
        }
    };
}
pub(crate) use string_enum;

/// A deserializer that always supplies a value of the type that it is asked for.
struct Lenient<'a>(&'a Value);

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.0.as_bool().unwrap_or_default())
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.0.as_u64().and_then(|number| u16::try_from(number).ok());
        visitor.visit_u16(number.unwrap_or_default())
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(self.0.as_u64().unwrap_or_default())
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(self.0.as_i64().unwrap_or_default())
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_f64(self.0.as_f64().unwrap_or_default())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0.as_str().unwrap_or_default())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(self.elements()))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(self.entries()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    // These types are strict. Give a type its own method above before using it in a struct.
    forward_to_deserialize_any! {
        i8 i16 i32 u8 u32 f32 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct enum identifier
    }
}

// These iterators are built outside the generic methods, so that their code exists once and not for each visitor.
impl<'a> Lenient<'a> {
    fn elements(self) -> impl Iterator<Item = Self> {
        let elements = self.0.as_array().map(Vec::as_slice).unwrap_or_default();
        elements.iter().map(Lenient)
    }

    fn entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        self.0.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), Lenient(value)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::decode;
    use crate::kubernetes::api::{FilterType, PodSpec, RouteSpec};

    #[test]
    fn an_odd_field_does_not_affect_its_neighbours() {
        for odd in [json!(null), json!(-1), json!(70_000), json!(0.5), json!("x"), json!([[]]), json!({"a": 1})] {
            let ports = json!([{"containerPort": odd, "protocol": odd, "name": odd}, {"containerPort": 80}]);
            let container = json!({"ports": ports, "args": odd, "livenessProbe": {"grpc": {"port": odd}}});
            let spec: PodSpec = decode(&json!({"hostNetwork": odd, "containers": [odd, container], "nodeName": "n1"}));

            let numbers: Vec<_> = spec.containers[1].ports.iter().map(|port| port.container_port).collect();
            assert_eq!((spec.node_name.as_str(), spec.host_network, numbers), ("n1", false, vec![0, 80]), "{odd}");
        }
    }

    #[test]
    fn unknown_values_and_fields_are_kept() {
        let parent = json!({"name": "edge", "later": 1});
        let spec: RouteSpec = decode(&json!({"parentRefs": [parent], "rules": [{"filters": [{"type": "Auth"}]}]}));

        assert_eq!(spec.parent_refs[0].name, "edge");
        assert_eq!(spec.parent_refs[0].json, parent);
        assert_eq!(spec.rules[0].filters[0].kind, FilterType::Other("Auth".to_owned()));
    }
}
