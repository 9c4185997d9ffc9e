//! Writes compact JSON. `serde_json` formats the strings and numbers.

use serde::Serialize;

use super::key_with_parts;
use crate::Error;
use crate::encoder::{Container, Scalar, Sink};

pub(super) struct Writer {
    text: Vec<u8>,
    /// Whether the next value is a key.
    at_key: bool,
    has_invalid_key: bool,
}

impl Writer {
    pub(super) fn new() -> Self {
        Self { text: Vec::with_capacity(512), at_key: false, has_invalid_key: false }
    }

    pub(super) fn finish(self) -> Result<Vec<u8>, Error> {
        if self.has_invalid_key { Err(key_with_parts()) } else { Ok(self.text) }
    }

    fn push(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.text, value).expect("a scalar can be written into memory");
    }

    fn push_plain(&mut self, text: &str) {
        self.text.reserve(text.len() + 3);
        self.text.push(b'"');
        self.text.extend_from_slice(text.as_bytes());
        self.text.push(b'"');
    }

    fn push_scalar(&mut self, value: Scalar<'_>) {
        match value {
            Scalar::Null | Scalar::UnitStruct => self.text.extend_from_slice(b"null"),
            Scalar::Bool(value) => self.push(&value),
            Scalar::Unsigned(number) => self.push(&number),
            Scalar::Signed(number) => self.push(&number),
            Scalar::F32(number) => self.push(&number),
            Scalar::F64(number) => self.push(&number),
            Scalar::Bytes(bytes) => self.push(bytes),
        }
    }
}

/// Whether a string needs no escapes. Without an early exit, the compiler checks many bytes at once.
fn is_plain(text: &str) -> bool {
    !text.bytes().fold(false, |found, byte| found | (byte < b' ') | (byte == b'"') | (byte == b'\\'))
}

impl Sink for Writer {
    fn scalar(&mut self, value: Scalar<'_>) {
        if !std::mem::take(&mut self.at_key) {
            return self.push_scalar(value);
        }
        self.has_invalid_key |= matches!(value, Scalar::Null | Scalar::UnitStruct | Scalar::Bytes(_));
        self.text.push(b'"');
        self.push_scalar(value);
        self.text.extend_from_slice(b"\":");
    }

    fn string(&mut self, text: &str) {
        if is_plain(text) {
            self.push_plain(text);
        } else {
            self.push(text);
        }
        if std::mem::take(&mut self.at_key) {
            self.text.push(b':');
        }
    }

    fn open(&mut self, container: Container, _: Option<usize>) {
        self.has_invalid_key |= self.at_key;
        self.text.push(if container == Container::List { b'[' } else { b'{' });
    }

    fn item(&mut self) {
        if !matches!(self.text.last(), Some(b'[' | b'{')) {
            self.text.push(b',');
        }
    }

    fn key(&mut self) {
        self.item();
        self.at_key = true;
    }

    fn field(&mut self, name: &'static str) {
        // Only development builds unwind.
        assert!(cfg!(panic = "abort") || is_plain(name), "{name} needs escapes");
        self.item();
        self.push_plain(name);
        self.text.push(b':');
    }

    fn close(&mut self, container: Container) {
        self.text.push(if container == Container::List { b']' } else { b'}' });
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}
