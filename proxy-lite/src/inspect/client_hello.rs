//! Reads the server name (SNI) and the ALPN protocols in the first message of a TLS client (RFC 8446, 4.1.2; RFC 6066, 3).
//! Versions and ciphers are not checked, because the server behind a gateway may accept some that this proxy does not.

use super::Unparsed::{self, Incomplete, Invalid};

/// The maximum length of the message, as in Envoy.
const MESSAGE_MAX: usize = 16 << 10;
const NAME_MAX: usize = 255;
/// The first byte of a TLS connection.
pub(crate) const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const RECORD_HEADER: usize = 5;
/// The types of extensions.
pub(crate) const SERVER_NAME: [u8; 2] = [0, 0];
const ALPN: [u8; 2] = [0, 16];
const ENCRYPTED_CLIENT_HELLO: [u8; 2] = [0xfe, 0x0d];

/// The server name in lower case; `None`: the client names no server.
pub(crate) fn server_name(input: &[u8]) -> Result<Option<String>, Unparsed> {
    let message = message(input)?;
    let name = extension(&message, SERVER_NAME).ok_or(Invalid)?;
    name.map(|(_, content)| only_name(content).ok_or(Invalid)).transpose()
}

/// Whether the client may have encrypted the real server name (ECH). Browsers also send the extension as a decoy.
pub(crate) fn may_hide_name(input: &[u8]) -> bool {
    place_in_records(input, ENCRYPTED_CLIENT_HELLO).is_some()
}

/// The ALPN protocols that the client offers.
pub(crate) fn protocols(input: &[u8]) -> Vec<Vec<u8>> {
    let message = message(input).unwrap_or_default();
    let list = extension(&message, ALPN).flatten().and_then(|(_, mut content)| vector(&mut content, 2));
    let mut list = list.unwrap_or_default();
    std::iter::from_fn(|| vector(&mut list, 1).map(<[u8]>::to_vec)).collect()
}

/// Where an extension begins in handshake messages of which the first is a ClientHello.
pub(crate) fn place(messages: &[u8], kind: [u8; 2]) -> Option<usize> {
    extension(messages, kind)?.map(|(at, _)| at)
}

/// Where an extension begins in the records of a ClientHello.
pub(crate) fn place_in_records(input: &[u8], kind: [u8; 2]) -> Option<usize> {
    let mut at = place(&message(input).ok()?, kind)? + RECORD_HEADER;
    let mut record = 0;
    loop {
        record += RECORD_HEADER + number(input.get(record + 3..record + RECORD_HEADER)?);
        if at < record {
            return Some(at);
        }
        at += RECORD_HEADER;
    }
}

fn message(mut input: &[u8]) -> Result<Vec<u8>, Unparsed> {
    // The message may be spread over several records.
    let mut message = Vec::new();
    loop {
        if !matches!(input, [] | [HANDSHAKE] | [HANDSHAKE, 3, ..]) {
            return Err(Invalid);
        }
        input = input.get(3..).ok_or(Incomplete)?;
        message.extend_from_slice(vector(&mut input, 2).ok_or(Incomplete)?);
        let [CLIENT_HELLO, rest @ ..] = message.as_slice() else { return Err(Invalid) };
        if rest.get(..3).is_some_and(|length| number(length) > MESSAGE_MAX) {
            return Err(Invalid);
        }
        if vector(&mut &*rest, 3).is_some() {
            return Ok(message);
        }
    }
}

/// The place and the content of an extension, if the message has it; `None`: the message is invalid.
fn extension(message: &[u8], wanted: [u8; 2]) -> Option<Option<(usize, &[u8])>> {
    let body = vector(&mut message.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    // The version and the random number are followed by the session, the cipher suites and the compression methods.
    let mut rest = body.get(2 + 32..)?;
    for width in [1, 2, 1] {
        vector(&mut rest, width)?;
    }
    let mut extensions = if rest.is_empty() { rest } else { vector(&mut rest, 2)? };
    let mut found = None;
    let end = 4 + body.len() - rest.len();
    while !extensions.is_empty() {
        let at = end - extensions.len();
        let kind = extensions.split_off(..2)?;
        let content = vector(&mut extensions, 2)?;
        // Of several names, the server behind a gateway could take another one than the gateway.
        if kind == wanted && found.replace((at, content)).is_some() {
            return None;
        }
    }
    Some(found)
}

fn only_name(mut extension: &[u8]) -> Option<String> {
    let mut list = vector(&mut extension, 2)?.strip_prefix(&[0])?;
    let name = vector(&mut list, 2).filter(|name| (1..=NAME_MAX).contains(&name.len()) && !name.contains(&0))?;
    (list.is_empty() && extension.is_empty()).then_some(str::from_utf8(name).ok()?.to_ascii_lowercase())
}

/// Takes the bytes whose number is in the first `width` bytes.
fn vector<'a>(input: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = number(input.split_off(..width)?);
    input.split_off(..length)
}

fn number(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}
