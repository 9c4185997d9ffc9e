//! JSON, as `serde_json` writes and reads it, except that a struct cannot be a list.
//!
//! Code that handles only a `serde_json::Value` needs nothing of this module.

mod indent;
mod reader;
mod tree;
mod writer;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::encoder::Encoder;
use crate::{Encode, Error, decode};
pub use indent::indented;
use reader::Reader;

/// # Errors
/// The value's `Serialize` fails, or a key of a map has parts.
pub fn to_vec(value: &dyn Encode) -> Result<Vec<u8>, Error> {
    let mut writer = writer::Writer::new();
    value.encode_into(Encoder(&mut writer))?;
    writer.finish()
}

/// # Errors
/// As [`to_vec`].
pub fn to_string(value: &dyn Encode) -> Result<String, Error> {
    String::from_utf8(to_vec(value)?).map_err(|error| Error::new(&error))
}

/// # Errors
/// As [`to_vec`].
pub fn to_value(value: &dyn Encode) -> Result<Value, Error> {
    let mut builder = tree::Builder::default();
    value.encode_into(Encoder(&mut builder))?;
    builder.finish()
}

/// What `serde_json::json!(value)` gives, without a second encoder for the type.
///
/// # Panics
/// Where [`to_value`] fails, as the macro does.
#[must_use]
pub fn value(value: &dyn Encode) -> Value {
    to_value(value).expect("a value has a form in JSON")
}

/// # Errors
/// The text is not JSON, or not a `T`. The error has the line and the column.
pub fn from_slice<T: DeserializeOwned>(text: &[u8]) -> Result<T, Error> {
    let mut reader = Reader::new(text);
    match decode(&mut reader) {
        Ok(value) => reader.finish().map(|()| value),
        Err(error) => Err(reader.locate(error)),
    }
}

/// # Errors
/// As [`from_slice`].
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_slice(text.as_bytes())
}

/// # Errors
/// The value is not a `T`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    decode(&mut Reader::new(&to_vec(value)?))
}

/// The error for a key that JSON cannot hold.
fn key_with_parts() -> Error {
    Error::new(&"key must be a string")
}
