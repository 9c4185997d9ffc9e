//! The schema of a resource's `spec`, found by watching what the type of its config entry asks a deserializer for. A new
//! field of an entry thereby becomes a field of the resource.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};
use weft_model::config_entry as entry;
use weft_model::config_entry::Kind;

/// The fields that only the servers set.
const LEFT_OUT: [&str; 2] = ["Legacy", "ParsedFromCheck"];

pub(super) fn of(kind: Kind) -> Value {
    let tracers: [(Kind, Tracer); 12] = [
        tracer::<entry::ServiceDefaults>(),
        tracer::<entry::ServiceIntentions>(),
        tracer::<entry::ServiceRouter>(),
        tracer::<entry::ServiceSplitter>(),
        tracer::<entry::ServiceResolver>(),
        tracer::<entry::ProxyDefaults>(),
        tracer::<entry::Mesh>(),
        tracer::<entry::IngressGateway>(),
        tracer::<entry::TerminatingGateway>(),
        tracer::<entry::ExportedServices>(),
        tracer::<entry::JwtProvider>(),
        tracer::<entry::Invariant>(),
    ];
    let mut schema = at(tracers.into_iter().find(|(known, _)| *known == kind).unwrap().1, &[]);
    if kind == Kind::ServiceIntentions {
        let fields = schema["properties"].as_object_mut().unwrap();
        let name = fields.shift_remove("name").unwrap();
        fields.shift_insert(0, "destination".to_owned(), json!({"type": "object", "properties": {"name": name}}));
    }
    schema
}

/// Finds what a type asks for at a path. A step of a path is a field, or anything for an item of a list or a map.
type Tracer = fn(&[&'static str]) -> Asked;

fn tracer<T: entry::Document + DeserializeOwned>() -> (Kind, Tracer) {
    (T::KIND, |path| {
        let asked = RefCell::new(None);
        assert!(T::deserialize(Probe { path, asked: &asked }).is_err());
        asked.into_inner().unwrap_or_else(|| panic!("{:?} asks for nothing at {path:?}", T::KIND))
    })
}

enum Asked {
    Plain(Value),
    Fields(&'static [&'static str]),
    List,
    Map,
}

fn at(tracer: Tracer, path: &[&'static str]) -> Value {
    let below = |step| at(tracer, &[path, &[step]].concat());
    match tracer(path) {
        Asked::Plain(schema) => schema,
        Asked::List => json!({"type": "array", "items": below("")}),
        Asked::Map => match below("") {
            any if any["type"].is_null() => json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true}),
            values => json!({"type": "object", "additionalProperties": values}),
        },
        Asked::Fields(names) => {
            // The aliases of a field differ in case and underscores only.
            let mut seen = BTreeSet::new();
            let names = names
                .iter()
                .filter(|name| !LEFT_OUT.contains(name) && seen.insert(name.to_lowercase().replace('_', "")));
            json!({"type": "object", "properties": names.map(|name| (camel_case(name), below(name))).collect::<Map<_, _>>()})
        }
    }
}

/// `TLSMinVersion` becomes `tlsMinVersion`, as in Consul's resources.
fn camel_case(name: &str) -> String {
    let capitals = name.bytes().take_while(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()).count();
    let length = if capitals == name.len() || capitals <= 1 { capitals } else { capitals - 1 };
    format!("{}{}", name[..length].to_lowercase(), &name[length..])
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
