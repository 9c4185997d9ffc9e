//! Builds a `serde_json::Value`.

use serde_json::{Map, Value};

use super::key_with_parts;
use crate::Error;
use crate::encoder::{Container, Scalar, Sink};

#[derive(Default)]
pub(super) struct Builder {
    open: Vec<Open>,
    root: Value,
    has_invalid_key: bool,
}

enum Open {
    List(Vec<Value>),
    /// A map, with the key whose value follows.
    Map(Map<String, Value>, Option<String>),
}

impl Builder {
    pub(super) fn finish(self) -> Result<Value, Error> {
        if self.has_invalid_key { Err(key_with_parts()) } else { Ok(self.root) }
    }

    fn add(&mut self, value: Value) {
        match self.open.last_mut() {
            None => self.root = value,
            Some(Open::List(items)) => items.push(value),
            Some(Open::Map(entries, key)) => match (key.take(), value) {
                (Some(key), value) => drop(entries.insert(key, value)),
                (None, Value::String(text)) => *key = Some(text),
                (None, other) => {
                    self.has_invalid_key |= !other.is_boolean() && !other.is_number();
                    *key = Some(other.to_string());
                }
            },
        }
    }
}

impl Sink for Builder {
    fn scalar(&mut self, value: Scalar<'_>) {
        self.add(match value {
            Scalar::Null | Scalar::UnitStruct => Value::Null,
            Scalar::Bool(value) => value.into(),
            Scalar::Unsigned(number) => number.into(),
            Scalar::Signed(number) => number.into(),
            Scalar::F32(number) => number.into(),
            Scalar::F64(number) => number.into(),
            Scalar::Bytes(bytes) => bytes.into(),
        });
    }

    fn string(&mut self, text: &str) {
        self.add(text.into());
    }

    fn open(&mut self, container: Container, length: Option<usize>) {
        let length = length.unwrap_or(0);
        self.open.push(match container {
            Container::List => Open::List(Vec::with_capacity(length)),
            Container::Map => Open::Map(Map::with_capacity(length), None),
        });
    }

    fn item(&mut self) {}

    fn key(&mut self) {}

    fn field(&mut self, name: &'static str) {
        self.string(name);
    }

    fn close(&mut self, _: Container) {
        match self.open.pop() {
            Some(Open::List(items)) => self.add(Value::Array(items)),
            Some(Open::Map(entries, _)) => self.add(Value::Object(entries)),
            None => {}
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
