//! Reads the JSON of responses into the types with which the API has written it.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::ClientError;

/// A response as a type of the API, and as it was sent: with the fields that this version does not know.
#[derive(Debug, Default)]
pub struct Json<T> {
    pub typed: T,
    pub raw: Value,
}

/// Parses the body of a response. `null`, which is also Go's empty list, gives the default value.
pub fn parse<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ClientError> {
    weft_codec::json::from_slice(body)
        .map(Option::unwrap_or_default)
        .map_err(|error| ClientError::NotJson(error.to_string()))
}

/// Like [`parse`], for a response or a part of one that is JSON already.
pub fn parse_value<T: DeserializeOwned + Default>(value: &Value) -> Result<T, ClientError> {
    parse(value.to_string().as_bytes())
}

impl<T: DeserializeOwned + Default> Json<T> {
    pub fn of(raw: Value) -> Result<Self, ClientError> {
        Ok(Self { typed: parse_value(&raw)?, raw })
    }
}

impl<T: Serialize> Json<T> {
    /// Changes the typed value, and writes the fields that differ afterwards into the raw one.
    pub fn edit(&mut self, change: impl FnOnce(&mut T)) {
        let before = weft_codec::json::value(&self.typed);
        change(&mut self.typed);
        if let (Value::Object(after), Value::Object(raw)) = (weft_codec::json::value(&self.typed), &mut self.raw) {
            raw.extend(after.into_iter().filter(|(field, value)| before[field] != *value));
        }
    }
}

/// Keeps the same rows of a list in its typed and in its raw form.
pub fn retain_rows<T>(typed: &mut Vec<T>, raw: &mut Value, mut keeps: impl FnMut(&T) -> bool) {
    let kept: Vec<_> = typed.iter().map(&mut keeps).collect();
    let mut of_typed = kept.iter();
    let mut of_raw = kept.iter();
    typed.retain(|_| of_typed.next() == Some(&true));
    if let Some(rows) = raw.as_array_mut() {
        rows.retain(|_| of_raw.next() == Some(&true));
    }
}
