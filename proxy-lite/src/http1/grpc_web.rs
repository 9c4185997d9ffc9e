//! Translates between gRPC-Web and gRPC, like Envoy's filter. Browsers cannot read trailers, so gRPC-Web has them in a last
//! frame of the body. Its text form also encodes the bodies in base64. Without IO, and no message is held back.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::ParseError;
use super::head::{remove, set, value};
use crate::matcher::is_grpc;

/// The flag of the frame that has the trailers.
const TRAILERS: u8 = 0x80;
const INVALID: ParseError = "the body of the gRPC-Web request is not valid base64";

/// The form of a gRPC-Web body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Binary,
    Text,
}

/// The forms of a call's two bodies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) request: Encoding,
    pub(crate) response: Encoding,
}

/// The translation of one body.
pub(crate) enum Translation {
    /// A request in the text form, with the characters that do not fill a group of four yet.
    Request(Vec<u8>),
    Response(Encoding),
}

impl Encoding {
    fn of(media_type: &[u8]) -> Option<Self> {
        match media_type.strip_suffix(b"+proto").unwrap_or(media_type) {
            b"application/grpc-web" => Some(Self::Binary),
            b"application/grpc-web-text" => Some(Self::Text),
            _ => None,
        }
    }

    /// The protocol allows padding within a body, so each part is encoded alone.
    fn encode(self, bytes: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Binary => bytes.into(),
            Self::Text => STANDARD.encode(bytes).into_bytes().into(),
        }
    }
}

/// Turns the head of a gRPC-Web request into that of a gRPC call. Other requests stay unchanged.
pub(crate) fn translate_request(head: &mut Vec<u8>) -> Option<Call> {
    let request = Encoding::of(value(head, "content-type")?)?;
    let response = value(head, "accept").and_then(Encoding::of).unwrap_or(Encoding::Binary);

    remove(head, "content-length");
    set(head, "content-type", b"application/grpc");
    set(head, "te", b"trailers");
    set(head, "grpc-accept-encoding", b"identity");
    Some(Call { request, response })
}

/// Turns the head of a gRPC response into that of gRPC-Web. Other responses stay unchanged, and clients go by their status.
pub(crate) fn translate_response(head: &mut Vec<u8>, encoding: Encoding) -> Option<Translation> {
    if !value(head, "content-type").is_some_and(is_grpc) {
        return None;
    }
    let media_type = match encoding {
        Encoding::Binary => "application/grpc-web+proto",
        Encoding::Text => "application/grpc-web-text+proto",
    };
    set(head, "content-type", media_type.as_bytes());
    Some(Translation::Response(encoding))
}

impl Translation {
    /// Translates the next bytes of the body.
    pub(crate) fn part<'a>(&mut self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>, ParseError> {
        let pending = match self {
            Self::Request(pending) => pending,
            Self::Response(encoding) => return Ok(encoding.encode(bytes)),
        };
        pending.extend_from_slice(bytes);
        let (mut groups, rest) = pending.split_at(pending.len() / 4 * 4);

        let mut decoded = Vec::new();
        while !groups.is_empty() {
            // The decoder accepts padding only in its last group.
            let length = memchr::memchr(b'=', groups).map_or(groups.len(), |padding| padding / 4 * 4 + 4);
            STANDARD.decode_vec(&groups[..length], &mut decoded).map_err(|_| INVALID)?;
            groups = &groups[length..];
        }
        *pending = rest.to_vec();
        Ok(decoded.into())
    }

    /// The last bytes of the translated body. `trailers` are lines of text.
    pub(crate) fn end(&self, trailers: Option<&[u8]>) -> Result<Vec<u8>, ParseError> {
        match (self, trailers) {
            (Self::Request(pending), _) if !pending.is_empty() => Err(INVALID),
            (Self::Request(_), _) | (Self::Response(_), None) => Ok(Vec::new()),
            (Self::Response(encoding), Some(lines)) => {
                let length = u32::try_from(lines.len()).map_err(|_| "the trailers are too long")?;
                let frame = [&[TRAILERS][..], &length.to_be_bytes(), lines].concat();
                Ok(encoding.encode(&frame).into_owned())
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn decoded(text: &str, piece: usize) -> Result<Vec<u8>, ParseError> {
        let mut translation = Translation::Request(Vec::new());
        let mut all = Vec::new();
        for part in text.as_bytes().chunks(piece) {
            all.extend_from_slice(&translation.part(part)?);
        }
        translation.end(None).map(|_| all)
    }

    #[test]
    fn a_text_body_does_not_depend_on_its_pieces() {
        for piece in 1..20 {
            assert_eq!(decoded("YQ==YmM=ZGVmZw==", piece).unwrap(), b"abcdefg");
            for invalid in ["YQ", "YWJjZ", "====", "Y=Q=", "YW\nj"] {
                assert_eq!(decoded(invalid, piece), Err(INVALID), "{invalid:?}");
            }
        }
    }

    #[test]
    fn trailers_become_the_last_frame() {
        let last = |encoding| Translation::Response(encoding).end(Some(b"a: 0\r\n")).unwrap();
        assert_eq!(last(Encoding::Binary), b"\x80\0\0\0\x06a: 0\r\n");
        assert_eq!(STANDARD.decode(last(Encoding::Text)).unwrap(), last(Encoding::Binary));
    }
}
