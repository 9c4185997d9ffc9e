//! The records that are protobuf messages, read without their schemas.

/// The strings and messages in a message, each with the number of its field. `None` if the bytes are no message.
pub(super) fn fields(mut message: &[u8]) -> Option<Vec<(u64, &[u8])>> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let value = varint(&mut message)?;
        match tag & 7 {
            0 => {}
            2 => found.push((tag >> 3, message.split_off(..usize::try_from(value).ok()?)?)),
            _ => return None,
        }
    }
    Some(found)
}

/// The string in a field of a message.
pub(super) fn text(message: &[u8], number: u64) -> Option<&str> {
    str::from_utf8(fields(message)?.into_iter().find(|(field, _)| *field == number)?.1).ok()
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    Some(bytes.split_off(..=last)?.iter().rev().fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f)))
}
