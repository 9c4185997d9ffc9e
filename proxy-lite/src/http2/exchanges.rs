//! Follows the requests and responses of an HTTP/2 connection that the proxy only forwards. It decodes the headers of the
//! server, and skips all other payloads, so a client cannot make it buffer anything.

use std::collections::BTreeMap;

use super::PREFACE;
use super::frame::{Frame, HEAD, Kind, flag};
use super::hpack::Decoder;

/// Further concurrent requests are not counted.
const STREAMS_MAX: usize = 1024;
/// A longer header block of the server ends the observation.
const BLOCK_BYTES_MAX: usize = 64 << 10;
const PRIORITY_BYTES: usize = 5;

/// The bytes cannot be followed any further.
#[derive(Debug)]
pub(crate) struct Unreadable;

/// How a request has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Response {
    /// `None` if the server has reset the stream before it responded.
    pub(crate) status: Option<u16>,
    pub(crate) is_grpc_failure: bool,
}

/// The open requests of a connection, each with a `T` from its beginning.
pub(crate) struct Exchanges<T> {
    client: Frames,
    server: Frames,
    open: BTreeMap<u32, (T, Response)>,
    last_stream: u32,
    decoder: Decoder,
    /// The server's incomplete header block, and whether it ends its stream.
    block: Vec<u8>,
    block_ends_stream: bool,
}

/// Splits one direction into frames.
#[derive(Default)]
struct Frames {
    keeps_headers: bool,
    /// The number of bytes before the next frame.
    skipped: usize,
    buffer: Vec<u8>,
    is_returned: bool,
}

impl Frames {
    /// Takes the next frame from `bytes`. Its payload is empty unless it has headers that are kept.
    fn next(&mut self, bytes: &mut &[u8]) -> Result<Option<Frame<'_>>, Unreadable> {
        if std::mem::take(&mut self.is_returned) {
            self.buffer.clear();
        }
        self.skipped -= take(bytes, self.skipped).len();

        self.fill(bytes, HEAD);
        let Some(head) = self.buffer.first_chunk::<HEAD>().copied() else { return Ok(None) };
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let kind = Kind::of(head[3]);
        let stream = u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]);

        if self.keeps_headers && matches!(kind, Kind::Headers | Kind::Continuation) {
            if length > BLOCK_BYTES_MAX {
                return Err(Unreadable);
            }
            self.fill(bytes, HEAD + length);
            if self.buffer.len() < HEAD + length {
                return Ok(None);
            }
        } else {
            self.skipped = length;
        }
        self.is_returned = true;
        Ok(Some(Frame { kind, flags: head[4], stream, payload: &self.buffer[HEAD..] }))
    }

    fn fill(&mut self, bytes: &mut &[u8], length: usize) {
        let missing = length.saturating_sub(self.buffer.len());
        self.buffer.extend_from_slice(take(bytes, missing));
    }
}

fn take<'a>(bytes: &mut &'a [u8], most: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(most.min(bytes.len()));
    *bytes = rest;
    taken
}

impl<T> Exchanges<T> {
    pub(crate) fn new() -> Self {
        Self {
            client: Frames { skipped: PREFACE.len(), ..Frames::default() },
            server: Frames { keeps_headers: true, ..Frames::default() },
            open: BTreeMap::new(),
            last_stream: 0,
            decoder: Decoder::new(),
            block: Vec::new(),
            block_ends_stream: false,
        }
    }

    /// Reads bytes of the client. A request that it cancels counts only if its response has begun.
    pub(crate) fn of_client(
        &mut self,
        mut bytes: &[u8],
        mut begin: impl FnMut() -> T,
        mut end: impl FnMut(T, Response),
    ) -> Result<(), Unreadable> {
        while let Some(frame) = self.client.next(&mut bytes)? {
            if frame.kind == Kind::Headers && frame.stream > self.last_stream {
                self.last_stream = frame.stream;
                if self.open.len() < STREAMS_MAX {
                    self.open.insert(frame.stream, (begin(), Response::default()));
                }
            } else if frame.kind == Kind::Reset
                && let Some((request, response)) = self.open.remove(&frame.stream)
                && response.status.is_some()
            {
                end(request, response);
            }
        }
        Ok(())
    }

    /// Reads bytes of the server, and calls `end` for each request that they complete.
    pub(crate) fn of_server(&mut self, mut bytes: &[u8], mut end: impl FnMut(T, Response)) -> Result<(), Unreadable> {
        while let Some(frame) = self.server.next(&mut bytes)? {
            let ends_stream = match frame.kind {
                Kind::Data => frame.has(flag::END_STREAM),
                Kind::Reset => true,
                Kind::Headers | Kind::Continuation => {
                    if frame.kind == Kind::Headers {
                        self.block_ends_stream = frame.has(flag::END_STREAM);
                    }
                    self.block.extend_from_slice(fragment(&frame).ok_or(Unreadable)?);
                    if self.block.len() > BLOCK_BYTES_MAX {
                        return Err(Unreadable);
                    }
                    if !frame.has(flag::END_HEADERS) {
                        continue;
                    }

                    // Every block changes the decoder's table, even that of a stream which is not counted.
                    let mut uncounted = Response::default();
                    let response = self.open.get_mut(&frame.stream).map_or(&mut uncounted, |(_, response)| response);
                    self.decoder
                        .decode(&self.block, |name, value| response.read(name, value))
                        .map_err(|_| Unreadable)?;
                    self.block.clear();
                    self.block_ends_stream
                }
                Kind::PushPromise => return Err(Unreadable),
                Kind::Priority | Kind::Settings | Kind::Ping | Kind::GoAway | Kind::WindowUpdate | Kind::Unknown => {
                    false
                }
            };
            if ends_stream && let Some((request, response)) = self.open.remove(&frame.stream) {
                end(request, response);
            }
        }
        Ok(())
    }

    /// The requests that the end of the connection has interrupted.
    pub(crate) fn end(self) -> impl Iterator<Item = (T, Response)> {
        self.open.into_values()
    }
}

/// The part of a header block in a frame.
fn fragment<'a>(frame: &Frame<'a>) -> Option<&'a [u8]> {
    if frame.kind == Kind::Continuation {
        return Some(frame.payload);
    }
    let start = if frame.has(flag::PRIORITY) { PRIORITY_BYTES } else { 0 };
    frame.unpadded()?.get(start..)
}

impl Response {
    fn read(&mut self, name: &[u8], value: &[u8]) {
        match name {
            b":status" => self.status = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()),
            b"grpc-status" => self.is_grpc_failure = value != b"0",
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame::head;
    use super::*;

    #[test]
    fn responses_are_found_however_the_bytes_are_divided() {
        const LAST: u8 = flag::END_HEADERS | flag::END_STREAM;
        let mut client = PREFACE.to_vec();
        for stream in [1, 3, 3, 5, 7, 9] {
            client.extend(frame(Kind::Headers, LAST, stream, b"unread"));
        }
        client.extend(frame(Kind::Reset, 0, 7, &[0; 4]));
        let server = [
            frame(Kind::Settings, 0, 0, &[0; 6]),
            // The cancelled stream adds the header to which the trailers of stream 1 refer.
            frame(Kind::Headers, LAST, 7, b"\x88\x40\x0bgrpc-status\x0214"),
            frame(Kind::Headers, flag::END_HEADERS | flag::PADDED, 1, b"\x01\x88\x00"),
            frame(Kind::Headers, flag::END_HEADERS, 3, b"\x8e"),
            frame(Kind::Data, flag::END_STREAM, 3, &[1; 40]),
            frame(Kind::Headers, flag::END_STREAM, 1, b""),
            frame(Kind::Continuation, flag::END_HEADERS, 1, b"\xbe"),
            frame(Kind::Reset, 0, 5, &[0; 4]),
        ]
        .concat();

        for size in 1..=server.len() {
            let mut exchanges = Exchanges::new();
            let mut ended = Vec::new();
            let mut end = |(), response: Response| ended.push((response.status, response.is_grpc_failure));
            for bytes in client.chunks(size) {
                exchanges.of_client(bytes, || (), &mut end).unwrap();
            }
            for bytes in server.chunks(size) {
                exchanges.of_server(bytes, &mut end).unwrap();
            }
            assert_eq!(ended, [(Some(500), false), (Some(200), true), (None, false)], "{size}");
            assert_eq!(exchanges.end().count(), 1);
        }
    }

    fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        head(&mut bytes, payload.len(), kind, flags, stream);
        bytes.extend_from_slice(payload);
        bytes
    }
}
