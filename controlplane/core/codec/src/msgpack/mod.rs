//! MessagePack with the names of fields and variants, so that later versions can add some.

mod reader;
mod writer;

use std::io;

use serde::de::DeserializeOwned;

use crate::encoder::Encoder;
use crate::{Encode, Error, decode};
pub use reader::Reader;
use writer::Writer;

/// Encodes `value` after the bytes of `prefix`.
///
/// # Errors
/// The value's `Serialize` fails.
pub fn append(prefix: Vec<u8>, value: &dyn Encode) -> Result<Vec<u8>, Error> {
    let mut writer = Writer::new(prefix, None);
    value.encode_into(Encoder(&mut writer))?;
    Ok(writer.into_bytes())
}

/// # Errors
/// The value's `Serialize` fails.
pub fn to_vec(value: &dyn Encode) -> Result<Vec<u8>, Error> {
    append(Vec::with_capacity(128), value)
}

/// Encodes a large value, and writes it in pieces of about 64 KiB.
///
/// # Errors
/// The value's `Serialize` fails, or `out` does.
pub fn write(out: &mut dyn io::Write, value: &dyn Encode) -> io::Result<()> {
    let mut writer = Writer::new(Vec::new(), Some(out));
    value.encode_into(Encoder(&mut writer))?;
    writer.finish()
}

/// Decodes the value at the beginning of `bytes`.
///
/// # Errors
/// The bytes are not MessagePack, or not a `T`.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    decode(&mut Reader::new(bytes))
}
