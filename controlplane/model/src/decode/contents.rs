//! Lets serde read the items of lists and the fields of objects in a decoded document.

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, MapAccess, SeqAccess};
use serde_json::{Map, Value};

use super::lenient::Lenient;
use super::place::Place;
use super::{DecodeError, Flavor, fold, spelling_hint};

/// The items of a list in a document, as serde reads them.
pub(super) struct Items<'a> {
    items: std::iter::Enumerate<std::vec::IntoIter<Value>>,
    place: Place<'a>,
}

impl<'a> Items<'a> {
    pub(super) fn new(items: Vec<Value>, place: Place<'a>) -> Self {
        Self { items: items.into_iter().enumerate(), place }
    }

    fn next_item(&mut self) -> Option<Lenient<'_>> {
        let (position, value) = self.items.next()?;
        Some(Lenient { value, place: self.place.item(position) })
    }
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, DecodeError> {
        let Some(item) = self.next_item() else { return Ok(None) };
        seed.deserialize(item).map(Some)
    }
}

/// The fields of an object in a document, as serde reads them.
pub(super) struct Fields<'a> {
    fields: std::vec::IntoIter<Field>,
    /// The field whose key serde read last.
    current: Option<Field>,
    place: Place<'a>,
}

struct Field {
    /// The field name that the Rust type expects.
    name: String,
    /// The key as written in the document.
    written: String,
    value: Value,
}

impl<'a> Fields<'a> {
    /// The entries of a map, whose keys serde gets unchanged.
    pub(super) fn opaque(fields: Map<String, Value>, place: Place<'a>) -> Self {
        let fields = fields.into_iter().map(|(key, value)| Field { name: key.clone(), written: key, value });
        Self { fields: fields.collect::<Vec<_>>().into_iter(), current: None, place }
    }

    /// The fields of an object that is decoded into a struct. Keys are matched with `known`, and unknown ones are
    /// reported. Fields with `null` are skipped. If a field occurs in two spellings, the last one wins, as in Go.
    pub(super) fn of_struct(fields: Map<String, Value>, known: &'static [&'static str], place: Place<'a>) -> Self {
        let mut matched: Vec<Field> = Vec::with_capacity(fields.len());
        for (written, value) in fields {
            let folded = fold(&written);
            let is_same = |name: &&&str| {
                name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase()).eq(folded.bytes())
            };
            let Some(name) = known.iter().find(is_same) else {
                if place.has_most_faults() {
                    continue;
                }
                let hint = similar(&folded, known);
                if place.flavor == Flavor::File || !is_ignored(&folded, &value, hint.is_some()) {
                    place.note_unknown(&written, hint);
                }
                continue;
            };
            if let Some(earlier) = matched.iter().position(|earlier| earlier.name == *name) {
                matched.remove(earlier);
                if !value.is_null() {
                    place.note_twice(&written);
                }
            }
            if !value.is_null() {
                matched.push(Field { name: (*name).to_owned(), written, value });
            }
        }
        Self { fields: matched.into_iter(), current: None, place }
    }

    fn next_name(&mut self) -> Option<&str> {
        self.current = self.fields.next();
        self.current.as_ref().map(|field| field.name.as_str())
    }

    fn current_value(&mut self) -> Result<Lenient<'_>, DecodeError> {
        let field = self.current.as_mut().ok_or_else(|| DecodeError::new("a map value was read before its key"))?;
        Ok(Lenient { value: field.value.take(), place: self.place.field(&field.written) })
    }
}

/// Whether an unknown key asks for nothing. Go's clients send the zero values of fields that only later versions of Consul
/// know. With a misspelt key, `0`, `false` and an empty block can have a meaning.
fn is_ignored(folded: &str, value: &Value, is_misspelt: bool) -> bool {
    let is_default_tenant = matches!(folded, "namespace" | "partition") && (value == "default" || value == "");
    // In the wrong block, such a 0 would silently become the default: all requests, or no limit.
    let is_quantity =
        value.is_number() && ["percent", "weight", "max", "enforcing"].iter().any(|word| folded.contains(word));
    value.is_null() || is_default_tenant || (is_zero(value) && !is_misspelt && !is_quantity)
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

/// The known field name that is most similar to an unknown key.
fn similar(folded: &str, known: &'static [&'static str]) -> Option<&'static str> {
    /// The fields that only stored data has. Spelling hints never suggest them.
    const INTERNAL: [&str; 2] = ["Legacy", "Untyped"];
    let names: Vec<_> = known.iter().filter(|name| !INTERNAL.contains(*name)).map(|name| (fold(name), *name)).collect();
    let found = spelling_hint(folded, names.iter().map(|(folded, _)| folded.as_str()))?;
    names.iter().find(|(folded, _)| folded == found).map(|(_, name)| *name)
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, DecodeError> {
        let Some(name) = self.next_name() else { return Ok(None) };
        seed.deserialize(StrDeserializer::<DecodeError>::new(name)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, DecodeError> {
        seed.deserialize(self.current_value()?)
    }
}
