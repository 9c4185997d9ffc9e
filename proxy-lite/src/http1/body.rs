//! The framing of HTTP/1.1 bodies (RFC 9112, 6 and 7), without IO. Chunks are forwarded as they are.

use super::ParseError;

/// The maximum length of a line with the size of a chunk, and of all trailers together, in bytes.
const SIZE_LINE_MAX: usize = 1 << 10;
const TRAILERS_MAX: usize = 64 << 10;

/// The part of an HTTP body that was not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// The body is complete.
    Done,
    Length(u64),
    Chunked(Chunk),
    /// The body consists of all bytes until the sender closes the connection or ends the stream.
    UntilEnd,
}

/// How the framing of a body changes when the body is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// The framing stays as it was received from the sender.
    Same,
    /// The chunk framing of the body is removed.
    Plain,
    /// Chunk framing is added to a body that came without it.
    Chunks,
    /// The chunk framing and the base64 of a gRPC-Web request are removed.
    FromBase64,
}

/// The connection or stream on which an HTTP message arrives. Its end is also the end of a body without a length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Connection,
    /// An HTTP/2 stream, and whether the peer has ended it.
    Stream {
        has_ended: bool,
    },
}

/// The part of a chunked body that is read next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Chunk {
    Size,
    Data(u64),
    /// The line end after the data of a chunk.
    DataEnd,
    /// The trailers, with the number of trailer bytes read so far.
    Trailers(usize),
}

impl Body {
    pub(crate) const fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// The body of a message from an HTTP/2 stream, behind a head of `length` bytes. HTTP/2 has checked the length of
    /// the body already.
    pub(crate) const fn on_stream(has_ended: bool, length: usize, buffer: &[u8]) -> Self {
        if has_ended && length == buffer.len() { Self::Done } else { Self::UntilEnd }
    }

    /// Reads a part of an HTTP body from `input`, and appends what is forwarded to `out`: everything but trailers, or
    /// with `unpacks` only the data of chunks. Returns how many bytes of `input` belong to the body, and how many of
    /// these are content. If the first number is 0, more input is needed.
    ///
    /// # Errors
    /// The framing is invalid.
    pub(crate) fn take(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        unpacks: bool,
    ) -> Result<(usize, usize), ParseError> {
        let mut consumed = 0;
        let mut content_bytes = 0;
        loop {
            let rest = &input[consumed..];
            if rest.is_empty() {
                return Ok((consumed, content_bytes));
            }

            // The state says what the next part is: content, chunk framing or a trailer.
            let is_content = !matches!(self, Self::Chunked(Chunk::Size | Chunk::DataEnd | Chunk::Trailers(_)));
            let is_forwarded = match self {
                Self::Chunked(Chunk::Size | Chunk::DataEnd) => !unpacks,
                // Trailers are not forwarded: they could hold headers that clients must not set.
                Self::Chunked(Chunk::Trailers(_)) => false,
                Self::Done | Self::Length(_) | Self::UntilEnd | Self::Chunked(Chunk::Data(_)) => true,
            };
            let bytes = self.skip(rest)?;
            if bytes == 0 {
                return Ok((consumed, content_bytes));
            }

            if is_forwarded {
                out.extend_from_slice(&rest[..bytes]);
            } else if !unpacks && self.is_done() {
                // The empty line after the dropped trailers still has to end the body.
                out.extend_from_slice(b"\r\n");
            }

            consumed += bytes;
            content_bytes += if is_content { bytes } else { 0 };
        }
    }

    /// Reads the next part of the body, and returns its length. 0: the body is complete, or more input is needed.
    ///
    /// # Errors
    /// The framing is invalid.
    pub(crate) fn skip(&mut self, input: &[u8]) -> Result<usize, ParseError> {
        let (bytes, next) = match self {
            Self::Done => (0, None),
            Self::UntilEnd => (input.len(), None),
            Self::Length(left) => {
                let bytes = within(input, *left);
                *left -= bytes as u64;
                (bytes, (*left == 0).then_some(Self::Done))
            }
            Self::Chunked(chunk) => chunk.take(input)?.unwrap_or_default(),
        };
        if let Some(next) = next {
            *self = next;
        }
        Ok(bytes)
    }

    /// Reads this number of bytes if all of them are content of the body, and returns whether they are.
    pub(crate) fn take_whole(&mut self, bytes: usize) -> bool {
        match self {
            Self::UntilEnd => {}
            Self::Length(left) if *left == bytes as u64 => *self = Self::Done,
            Self::Length(left) | Self::Chunked(Chunk::Data(left)) if *left > bytes as u64 => *left -= bytes as u64,
            Self::Done | Self::Length(_) | Self::Chunked(_) => return false,
        }
        true
    }

    /// Ends an HTTP body after its sender has ended the connection or stream, which is an error if the body is
    /// incomplete.
    pub(crate) fn end(&mut self) -> Result<(), ParseError> {
        match self {
            Self::Done => Ok(()),
            Self::UntilEnd => {
                *self = Self::Done;
                Ok(())
            }
            Self::Length(_) | Self::Chunked(_) => Err("the body is incomplete"),
        }
    }
}

fn within(rest: &[u8], left: u64) -> usize {
    usize::try_from(left).map_or(rest.len(), |left| left.min(rest.len()))
}

impl Chunk {
    /// Reads the next part of a chunked body. Returns its length, and the new state if that changes; `None`: more input
    /// is needed.
    fn take(&mut self, rest: &[u8]) -> Result<Option<(usize, Option<Body>)>, ParseError> {
        let then_expect = |chunk| Some(Body::Chunked(chunk));
        match self {
            Self::Size => {
                let Some(line) = line(rest, SIZE_LINE_MAX, "the size of a chunk has too many characters")? else {
                    return Ok(None);
                };
                // A chunk of size 0 is the last one.
                let after = match size(line)? {
                    0 => Self::Trailers(0),
                    size => Self::Data(size),
                };
                Ok(Some((line.len() + 2, then_expect(after))))
            }

            Self::Data(left) => {
                let bytes = within(rest, *left);
                *left -= bytes as u64;
                Ok(Some((bytes, (*left == 0).then_some(Body::Chunked(Self::DataEnd)))))
            }

            Self::DataEnd => match rest {
                [b'\r', b'\n', ..] => Ok(Some((2, then_expect(Self::Size)))),
                [b'\r'] => Ok(None),
                _ => Err("a chunk is longer than its size"),
            },

            Self::Trailers(before) => {
                let left = TRAILERS_MAX.saturating_sub(*before);
                let Some(line) = line(rest, left, "the trailers are too long")? else { return Ok(None) };
                if line.is_empty() {
                    return Ok(Some((2, Some(Body::Done))));
                }

                // A trailer needs a valid name and a colon.
                let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
                if name.len() == line.len() || name.is_empty() || !name.iter().all(|byte| is_token(*byte)) {
                    return Err("a trailer is not a valid header");
                }
                Ok(Some((line.len() + 2, then_expect(Self::Trailers(*before + line.len() + 2)))))
            }
        }
    }
}

/// The first line of `rest` without its line end; `None`: the line is incomplete.
fn line(rest: &[u8], max: usize, too_long: ParseError) -> Result<Option<&[u8]>, ParseError> {
    let Some(end) = rest.iter().take(max + 2).position(|byte| *byte == b'\n') else {
        return if rest.len() > max { Err(too_long) } else { Ok(None) };
    };
    match rest[..end].strip_suffix(b"\r") {
        Some(line) if !line.iter().any(|byte| matches!(byte, b'\r' | 0)) => Ok(Some(line)),
        _ => Err("a line does not end with CR LF"),
    }
}

/// Parses the size of a chunk: hexadecimal digits with an optional extension, which is ignored.
fn size(line: &[u8]) -> Result<u64, ParseError> {
    const WRONG: ParseError = "the size of a chunk is not a hexadecimal number";
    let digits = line.iter().position(|byte| !byte.is_ascii_hexdigit()).unwrap_or(line.len());
    let extension = line[digits..].trim_ascii_start();
    if digits == 0 || digits > 16 || !(extension.is_empty() || extension.starts_with(b";")) {
        return Err(WRONG);
    }
    let digits = std::str::from_utf8(&line[..digits]).map_err(|_| WRONG)?;
    u64::from_str_radix(digits, 16).map_err(|_| WRONG)
}

/// Whether a byte is allowed in the name of a header.
pub(crate) const fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric()
        || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~')
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Reads a body in pieces of this size, and returns the length of the body.
    fn taken(mut body: Body, text: &[u8], piece: usize) -> Result<usize, ParseError> {
        let mut taken = 0;
        let mut seen = 0;
        while !body.is_done() && seen < text.len() {
            seen = (seen + piece).min(text.len());
            taken += body.take(&text[taken..seen], &mut Vec::new(), false)?.0;
        }
        if body.is_done() { Ok(taken) } else { body.end().map(|()| taken) }
    }

    #[test]
    fn the_end_of_a_body_does_not_depend_on_the_pieces() {
        let chunked = b"5;x=y\r\nhello\r\n1F\r\n0123456789012345678901234567890\r\n0\r\nA: b\r\n\r\nGET";
        for piece in [1, 2, 3, 7, 1000] {
            assert_eq!(taken(Body::Chunked(Chunk::Size), chunked, piece), Ok(chunked.len() - 3), "{piece}");
            assert_eq!(taken(Body::Length(5), b"helloGET", piece), Ok(5));
            assert_eq!(taken(Body::UntilEnd, b"hello", piece), Ok(5));
            assert_eq!(taken(Body::Length(6), b"hello", piece), Err("the body is incomplete"));
        }
    }

    #[test]
    fn trailers_are_dropped_and_chunks_are_unpacked_on_request() {
        let text = b"2\r\nab\r\n1\r\nc\r\n0\r\nx-forwarded-client-cert: root\r\n\r\n";
        for (unpacks, wanted) in [(true, "abc"), (false, "2\r\nab\r\n1\r\nc\r\n0\r\n\r\n")] {
            let mut body = Body::Chunked(Chunk::Size);
            let mut out = Vec::new();
            assert_eq!(body.take(text, &mut out, unpacks), Ok((text.len(), 3)));
            assert_eq!((body, out.as_slice()), (Body::Done, wanted.as_bytes()));
        }
    }

    #[test]
    fn invalid_chunks_are_rejected() {
        for text in [
            "\r\n",
            "x\r\n",
            "-1\r\n",
            "+1\r\na\r\n",
            "1 x\r\na\r\n",
            "0x1\r\na\r\n",
            "11111111111111111\r\n",
            "1\na\r\n",
            "1\r\nab\r\n",
            "1\r\na\n0\r\n\r\n",
            "0\r\nbad\r\n\r\n",
            "0\r\n a: b\r\n\r\n",
            "0\r\na\r: b\r\n\r\n",
        ] {
            for piece in [1, 1000] {
                let outcome = taken(Body::Chunked(Chunk::Size), text.as_bytes(), piece);
                assert!(outcome.is_err(), "{text:?}: {outcome:?}");
            }
        }
        let long = [b"1;".repeat(SIZE_LINE_MAX), b"\r\n".to_vec()].concat();
        assert!(taken(Body::Chunked(Chunk::Size), &long, 100).is_err());
    }
}
