//! The state of an HTTP/2 connection without IO: received frames, frames to send, and the streams.

mod control;
mod receive;
mod stream;

use std::collections::VecDeque;
use std::task::Waker;

use receive::Block;
pub(super) use stream::{ResetCause, Stream};

use super::frame::{self, Code, Kind, flag, setting};
use super::head::{self, Fields};
use super::hpack::{Decoder, Encoder};
use crate::buffer;
use crate::ids::IdMap;

/// The first bytes that an HTTP/2 client sends, before any frame.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The maximum number of streams that the peer may have open on an HTTP/2 connection.
const STREAMS_MAX: u32 = 250;
/// The number of HTTP/2 streams that this side may open until the peer has sent its limit.
const STREAMS_FIRST: usize = 100;

/// The flow control windows of an HTTP/2 stream, at first and at most, and of the connection. The window of a stream
/// grows while its reader keeps up. A stream that is not read does not block the others.
const STREAM_WINDOW: u32 = 256 << 10;
const STREAM_WINDOW_MAX: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// The initial size of HTTP/2 flow control windows (RFC 9113, 6.9.2).
const WINDOW_FIRST: u32 = 65_535;
const WINDOW_MAX: i64 = (1 << 31) - 1;

/// The maximum size of the decoded headers of an HTTP/2 message, and of an encoded header block. More headers are
/// accepted here than by any listener, so that the listeners reject large heads themselves.
const HEAD_MAX: usize = 256 << 10;
const BLOCK_MAX: usize = 128 << 10;

/// While more bytes than this wait to be written to the socket, the streams of an HTTP/2 connection add no more.
const OUTPUT_MAX: usize = 128 << 10;

/// The number of HTTP/2 frames without content that the peer may send in a second before the connection is ended.
const IDLE_FRAMES_MAX: u32 = 2_000;

/// The number of closed HTTP/2 streams that a connection remembers, to recognize frames that arrive late.
const CLOSED_MAX: usize = 128;

/// The payload of the PING that follows the first GOAWAY. Its acknowledgement shows that the peer has read both.
const DRAIN_PING: [u8; 8] = *b"goodbye!";
const KEEPALIVE_PING: [u8; 8] = [0; 8];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Server,
}

pub(crate) struct Session {
    role: Role,
    pub(crate) output: Vec<u8>,
    pub(crate) streams: IdMap<u32, Stream>,
    /// Streams that the peer has opened, and that are not served yet.
    pub(crate) opened: VecDeque<u32>,
    /// The streams that were closed last; `true`: this side has reset the stream, and the peer may not know it yet.
    closed: VecDeque<(u32, bool)>,
    decoder: Decoder,
    encoder: Encoder,
    fields: Fields,
    /// The buffer for header blocks to send.
    written: Vec<u8>,
    block: Option<Block>,
    /// The number of bytes of the HTTP/2 preface that have not arrived yet.
    preface: usize,
    has_settings: bool,
    next: u32,
    /// The highest id of a stream that the peer has opened.
    last: u32,
    streams_max: usize,
    stream_window: u32,
    sends: i64,
    receives: i64,
    /// The number of bytes received since the last WINDOW_UPDATE for the connection.
    taken: u32,
    /// Some streams wait for the flow control window of the connection, or for room in its output buffer.
    is_congested: bool,
    idle_frames: u32,
    /// No new streams are opened on the connection.
    pub(crate) is_draining: bool,
    /// The number of GOAWAY frames sent: the first announces the end, and the second names the last stream.
    goaways: u8,
    /// The connection has ended, and reads nothing any more.
    pub(crate) is_over: bool,
    /// Grows with each received frame, which shows that the peer is alive.
    pub(crate) received: u64,
    /// Wakes the task that writes the output of the connection to the socket.
    pub(crate) writer: Option<Waker>,
}

impl Session {
    pub(crate) fn new(role: Role) -> Self {
        let mut session = Self {
            role,
            output: Vec::new(),
            streams: IdMap::default(),
            opened: VecDeque::new(),
            closed: VecDeque::new(),
            decoder: Decoder::new(),
            encoder: Encoder::new(),
            fields: Fields::default(),
            written: Vec::new(),
            block: None,
            preface: if role == Role::Server { PREFACE.len() } else { 0 },
            has_settings: false,
            next: 1,
            last: 0,
            streams_max: STREAMS_FIRST,
            stream_window: WINDOW_FIRST,
            sends: WINDOW_FIRST.into(),
            receives: CONNECTION_WINDOW.into(),
            taken: 0,
            is_congested: false,
            idle_frames: 0,
            is_draining: false,
            goaways: 0,
            is_over: false,
            received: 0,
            writer: None,
        };
        if role == Role::Client {
            session.output.extend_from_slice(PREFACE);
        }
        let own: &[_] = match role {
            Role::Client => &[(setting::ENABLE_PUSH, 0)],
            Role::Server => &[(setting::MAX_CONCURRENT_STREAMS, STREAMS_MAX), (setting::ENABLE_CONNECT_PROTOCOL, 1)],
        };
        let of_both = [(setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW), (setting::MAX_HEADER_LIST_SIZE, HEAD_MAX as u32)];
        let settings = [own, &of_both].concat();
        frame::head(&mut session.output, settings.len() * 6, Kind::Settings, 0, 0);
        for (name, value) in settings {
            session.output.extend_from_slice(&name.to_be_bytes());
            session.output.extend_from_slice(&value.to_be_bytes());
        }
        frame::number(&mut session.output, Kind::WindowUpdate, 0, &[CONNECTION_WINDOW - WINDOW_FIRST]);
        session
    }

    /// Resets the count of frames without content, once in a second.
    pub(crate) const fn reset_idle_frames(&mut self) {
        self.idle_frames = 0;
    }

    pub(crate) const fn has_idle_frames(&self) -> bool {
        self.idle_frames > 0
    }

    fn break_off(&mut self, id: u32, reset_cause: ResetCause) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.reset_cause.get_or_insert(reset_cause);
            stream.wake_reader();
            stream.writer.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Opens an HTTP/2 stream; `None`: the peer accepts no more streams now.
    pub(crate) fn open(&mut self) -> Option<u32> {
        // Once all stream ids are used up, the connection is drained.
        self.is_draining |= self.next > i32::MAX as u32;
        if self.is_draining || self.is_over || self.streams.len() >= self.streams_max {
            return None;
        }
        let id = self.next;
        self.next += 2;
        let opened_at = self.received;
        self.streams.insert(id, Stream { opened_at, ..Stream::new(self.stream_window) });
        Some(id)
    }

    /// Makes a new HTTP/2 stream a tunnel for a TCP connection to the cluster `name`.
    pub(crate) fn tunnel(&mut self, id: u32, name: &str) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_tunnel = true;
        }
        self.write_head(id, format!("CONNECT {name} HTTP/1.1\r\n\r\n").as_bytes(), false);
    }

    /// Writes the head of a request that asks for a WebSocket to an HTTP/2 stream.
    pub(super) fn write_upgrade(&mut self, id: u32, text: &[u8]) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.upgrades = true;
        }
        self.write_text(id, text, true, false);
    }

    /// Writes the head of a request or response to an HTTP/2 stream. `is_whole`: it has no body.
    pub(super) fn write_head(&mut self, id: u32, text: &[u8], is_whole: bool) {
        self.write_text(id, text, false, is_whole);
    }

    fn write_text(&mut self, id: u32, text: &[u8], upgrades: bool, is_whole: bool) {
        let mut block = std::mem::take(&mut self.written);
        head::encode(text, upgrades, &mut self.encoder, &mut block);
        self.write_block(id, &block, is_whole);
        buffer::clear(&mut block);
        self.written = block;
    }

    /// Ends a request or response on an HTTP/2 stream with its trailers.
    pub(super) fn write_trailers(&mut self, id: u32, lines: &[u8]) {
        let mut block = Vec::new();
        head::encode_trailers(lines, &mut self.encoder, &mut block);
        self.write_block(id, &block, true);
    }

    fn write_block(&mut self, id: u32, block: &[u8], has_ended: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.is_finished |= has_ended;
        let (mut kind, mut flags) = (Kind::Headers, if has_ended { flag::END_STREAM } else { 0 });
        let mut parts = block.chunks(frame::SIZE_MAX).peekable();
        while let Some(part) = parts.next() {
            flags |= if parts.peek().is_none() { flag::END_HEADERS } else { 0 };
            frame::head(&mut self.output, part.len(), kind, flags, id);
            self.output.extend_from_slice(part);
            (kind, flags) = (Kind::Continuation, 0);
        }
        self.wake();
    }

    /// Writes as much of a body to an HTTP/2 stream as flow control allows, and returns the number of bytes. `None`:
    /// nothing can be written, and the stream is woken when it can try again. `has_ended`: the message ends once all of
    /// `bytes` are written.
    pub(super) fn write_data(&mut self, id: u32, bytes: &[u8], has_ended: bool, waker: &Waker) -> Option<usize> {
        let Some(stream) = self.streams.get_mut(&id) else { return Some(bytes.len()) };
        let window = usize::try_from(stream.sends.min(self.sends)).unwrap_or(0);
        let length = bytes.len().min(window);
        if (length == 0 && !bytes.is_empty()) || self.output.len() > OUTPUT_MAX {
            stream.writer = Some(waker.clone());
            self.is_congested |= stream.sends > 0;
            return None;
        }
        stream.sends -= length as i64;
        self.sends -= length as i64;
        let has_ended = has_ended && length == bytes.len();
        stream.is_finished |= has_ended;
        let mut rest = &bytes[..length];
        self.output.reserve(length + (length / frame::SIZE_MAX + 1) * frame::HEAD);
        loop {
            let (part, after) = rest.split_at(rest.len().min(frame::SIZE_MAX));
            let flags = if has_ended && after.is_empty() { flag::END_STREAM } else { 0 };
            frame::head(&mut self.output, part.len(), Kind::Data, flags, id);
            self.output.extend_from_slice(part);
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        self.wake();
        Some(length)
    }

    /// Enlarges the flow control window of a stream after its reader has taken this much input.
    pub(super) fn credit(&mut self, id: u32, bytes: usize) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let body = bytes.saturating_sub(std::mem::take(&mut stream.heads));
        stream.taken += body as u32;
        if stream.taken > stream.window / 4 && !stream.has_ended {
            let wider = (stream.window * 2).min(STREAM_WINDOW_MAX);
            let more = std::mem::take(&mut stream.taken) + wider - stream.window;
            stream.window = wider;
            frame::number(&mut self.output, Kind::WindowUpdate, id, &[more]);
            stream.receives += i64::from(more);
            self.wake();
        }
    }

    /// Releases an HTTP/2 stream, and resets it if it has not ended.
    pub(super) fn close(&mut self, id: u32) {
        let Some(stream) = self.streams.get(&id) else { return };
        let code = match (stream.reset_cause, stream.is_finished, stream.has_ended) {
            (Some(_), _, _) | (None, true, true) => None,
            // A client that has the whole response need not send the rest of its request.
            (None, true, false) if self.role == Role::Server => Some(Code::NoError),
            (None, _, _) => Some(Code::Cancel),
        };
        match code {
            Some(code) => self.reset(id, code),
            None => self.forget(id, stream.reset_cause == Some(ResetCause::Locally)),
        }
        self.wake();
    }

    pub(super) fn reset(&mut self, id: u32, code: Code) {
        frame::number(&mut self.output, Kind::Reset, id, &[code as u32]);
        // The owner of the stream sees the reset, and then closes the stream.
        match self.streams.get(&id) {
            Some(_) if matches!(code, Code::NoError | Code::Cancel | Code::Internal) => self.forget(id, true),
            Some(_) => self.break_off(id, ResetCause::Locally),
            None => self.remember(id, true),
        }
        self.wake();
    }

    fn forget(&mut self, id: u32, by_us: bool) {
        self.streams.remove(&id);
        self.remember(id, by_us);
    }

    fn remember(&mut self, id: u32, by_us: bool) {
        if self.closed.len() == CLOSED_MAX {
            self.closed.pop_front();
        }
        self.closed.push_back((id, by_us));
    }

    /// Drains the HTTP/2 connection: its streams go on, and no new ones are opened. The first GOAWAY announces that.
    /// Once the peer has acknowledged it, the second one names the last stream.
    pub(crate) fn drain(&mut self) {
        self.is_draining = true;
        if self.goaways == 0 && self.role == Role::Server {
            self.send_goaway(i32::MAX as u32, Code::NoError);
            frame::head(&mut self.output, DRAIN_PING.len(), Kind::Ping, 0, 0);
            self.output.extend_from_slice(&DRAIN_PING);
        }
        self.wake();
    }

    /// Sends a PING, which the peer has to acknowledge.
    pub(crate) fn send_keepalive(&mut self) {
        frame::head(&mut self.output, KEEPALIVE_PING.len(), Kind::Ping, 0, 0);
        self.output.extend_from_slice(&KEEPALIVE_PING);
        self.wake();
    }

    /// Sends the second GOAWAY without waiting until the peer has acknowledged the first one.
    pub(crate) fn send_final_goaway(&mut self) {
        if self.goaways == 1 {
            self.send_goaway(self.last, Code::NoError);
            self.wake();
        }
    }

    /// Whether the HTTP/2 connection has ended, or is drained completely.
    pub(crate) fn is_done(&self) -> bool {
        let has_sent_last = self.role == Role::Client || self.goaways > 1;
        self.is_over || (self.is_draining && has_sent_last && self.streams.is_empty())
    }

    fn send_goaway(&mut self, last: u32, code: Code) {
        self.goaways += 1;
        frame::number(&mut self.output, Kind::GoAway, 0, &[last, code as u32]);
    }

    /// Ends the HTTP/2 connection because of an error of the peer.
    fn end(&mut self, code: Code) {
        if !self.is_over {
            tracing::debug!(?code, "an HTTP/2 connection is ended because of invalid or excessive frames");
            self.send_goaway(self.last, code);
        }
        self.break_all();
    }

    /// Ends the HTTP/2 connection and its streams.
    pub(crate) fn break_all(&mut self) {
        self.is_over = true;
        self.is_draining = true;
        let all: Vec<u32> = self.streams.keys().copied().collect();
        all.into_iter().for_each(|id| self.break_off(id, ResetCause::ByPeer));
    }

    /// Wakes the streams that wait for the flow control window of the connection, or for room in its output buffer.
    pub(crate) fn wake_writers(&mut self) {
        if !std::mem::take(&mut self.is_congested) {
            return;
        }
        for stream in self.streams.values_mut() {
            stream.writer.take().into_iter().for_each(Waker::wake);
        }
    }

    fn wake(&mut self) {
        self.writer.take().into_iter().for_each(Waker::wake);
    }
}
