//! Reads single fields of protobuf messages, without decoding or copying the rest.

use prost::encoding::{WireType, decode_key, decode_varint};

/// The contents of the length-delimited fields with this number.
pub(super) fn all(mut message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, kind) = decode_key(&mut message).ok()?;
            let length = match kind {
                WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
                WireType::ThirtyTwoBit => 4,
                WireType::SixtyFourBit => 8,
                WireType::LengthDelimited => decode_varint(&mut message).ok()?.try_into().ok()?,
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            let content = message.split_off(..length)?;
            if number == wanted {
                return Some(content);
            }
        }
        None
    })
}

/// The content of a nested field, by the field numbers on the way to it.
pub(super) fn at<'a>(message: &'a [u8], path: &[u32]) -> Option<&'a [u8]> {
    path.iter().try_fold(message, |message, &number| all(message, number).next())
}

/// The same for a string.
pub(super) fn text<'a>(message: &'a [u8], path: &[u32]) -> Option<&'a str> {
    str::from_utf8(at(message, path)?).ok()
}
