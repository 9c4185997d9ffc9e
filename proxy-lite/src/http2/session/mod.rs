//! The state of an HTTP/2 connection without IO: its streams from their beginning to their end, and its own end.

mod bandwidth_probe;
mod control;
mod flood;
mod input;
mod liveness;
mod receive;
mod send;
mod stream;

use std::collections::VecDeque;
use std::task::Waker;

use tokio::time::Instant;

use bandwidth_probe::BandwidthProbe;
#[cfg(test)]
pub(super) use bandwidth_probe::PROBING_PING;
use flood::FloodGuard;
use input::Growth;
#[cfg(test)]
pub(super) use input::{GROWTH_MAX, STREAM_WINDOW_FREE};
use liveness::Silence;
pub(crate) use liveness::{Keepalive, Liveness};
use receive::Block;
use send::Turns;
pub(super) use stream::{ResetCause, Stream};

use super::frame::{self, Code, Kind, setting};
use super::head::Fields;
use super::hpack::{Decoder, Encoder};
use crate::ids::IdMap;

/// The first bytes that an HTTP/2 client sends, before any frame.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The maximum number of streams that the peer may have open on an HTTP/2 connection.
const STREAMS_MAX: u32 = 250;
/// The number of HTTP/2 streams that this side may open until the peer has sent its limit.
const STREAMS_FIRST: usize = 100;

/// Servers take many cancelled streams for an attack (rapid reset), and end the connection with all its other streams.
/// Envoy does so if 250 streams and half of all were cancelled, and nghttp2 after 1,000. A client stays below both
/// limits, even if all its open streams are cancelled, and then continues on a new connection.
const OPEN_MAX: usize = 240;
const CANCELLED_MAX: usize = 700;

/// The flow control window of the connection. The windows of the streams limit the memory, so this one never has to
/// stop the peer, and a stream that is not read does not block the others.
const CONNECTION_WINDOW: u32 = 1 << 30;
/// The initial size of HTTP/2 flow control windows (RFC 9113, 6.9.2).
const WINDOW_FIRST: u32 = 65_535;
const WINDOW_MAX: i64 = (1 << 31) - 1;

/// The maximum size of the decoded headers of an HTTP/2 message. More headers are accepted here than by any listener, so
/// that the listeners reject large heads themselves.
const HEAD_MAX: usize = 256 << 10;

/// While more bytes than this wait to be written, a server reads nothing, and a client opens no stream. A client always
/// reads, so the two sides never wait for each other. Bodies do not reach this limit: they wait in their streams.
const OUTPUT_MAX: usize = 1 << 20;

/// The number of closed HTTP/2 streams that a connection remembers, to tell late frames from invalid ones.
const CLOSED_MAX: usize = 128;

/// The payload of the PING that follows the first GOAWAY. Its acknowledgement shows that the peer has read both.
const DRAIN_PING: [u8; 8] = *b"goodbye!";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Server,
}

pub(crate) struct Session {
    role: Role,
    /// The time of the last call that has passed one.
    now: Instant,
    /// The frames that wait to be written to the socket.
    pub(super) output: Vec<u8>,
    /// The length of the frames in the output that answer received ones.
    replies: usize,
    turns: Turns,
    pub(crate) streams: IdMap<u32, Stream>,
    /// Streams that the peer has opened, and that are not served yet.
    pub(crate) opened: VecDeque<u32>,
    /// The streams that were closed last; `true`: this side has reset the stream, and the peer may not know it yet.
    closed: VecDeque<(u32, bool)>,
    /// The highest id that has left `closed`.
    forgotten: u32,
    /// The numbers of streams that a client has cancelled, and that have ended in both directions.
    cancelled: usize,
    completed: usize,
    decoder: Decoder,
    encoder: Encoder,
    fields: Fields,
    /// The buffer for header blocks to send.
    written: Vec<u8>,
    block: Option<Block>,
    /// The number of bytes of the HTTP/2 preface that have not arrived yet.
    preface: usize,
    pub(crate) has_settings: bool,
    /// When the last stream was closed, or the session has begun.
    pub(super) last_closed: Instant,
    next: u32,
    /// The highest id of a stream that the peer has opened.
    last: u32,
    /// The settings of the peer. Only the built-in proxy names its number of worker threads.
    streams_max: usize,
    stream_window: u32,
    head_max: Option<usize>,
    pub(crate) peer_threads: Option<usize>,
    /// The flow control window for sending on the connection.
    sends: i64,
    /// The number of bytes received since the last WINDOW_UPDATE for the connection.
    taken: u32,
    growth: Growth,
    probe: BandwidthProbe,
    guard: FloodGuard,
    silence: Silence,
    /// No new streams are opened on the connection.
    pub(crate) is_draining: bool,
    /// The number of GOAWAY frames sent: the first announces the end, and the second names the last stream.
    goaways: u8,
    /// The lowest stream id that a GOAWAY has named.
    last_served: u32,
    /// The connection has ended, and reads nothing any more.
    pub(crate) is_over: bool,
    /// Wakes the task that writes the output of the connection to the socket.
    pub(crate) writer: Option<Waker>,
}

impl Session {
    /// `keepalive` is `None` if the peer gets no pings when it is silent.
    pub(crate) fn client(keepalive: Option<Keepalive>, now: Instant) -> Self {
        let mut session = Self::new(Role::Client, keepalive, now);
        session.output.extend_from_slice(PREFACE);
        session.send_settings(&[(setting::ENABLE_PUSH, 0)]);
        session
    }

    /// The number of this proxy's worker `threads` lets the client choose how many connections it opens.
    pub(crate) fn server(threads: Option<usize>, now: Instant) -> Self {
        let mut session = Self::new(Role::Server, None, now);
        let mut settings = vec![(setting::MAX_CONCURRENT_STREAMS, STREAMS_MAX), (setting::ENABLE_CONNECT_PROTOCOL, 1)];
        settings.extend(threads.map(|threads| (setting::WORKER_THREADS, threads as u32)));
        session.send_settings(&settings);
        session
    }

    /// A session before its first frame. The peer's settings have their defaults until they arrive.
    fn new(role: Role, keepalive: Option<Keepalive>, now: Instant) -> Self {
        Self {
            role,
            now,
            output: Vec::new(),
            replies: 0,
            turns: Turns::default(),

            streams: IdMap::default(),
            opened: VecDeque::new(),
            closed: VecDeque::new(),
            forgotten: 0,
            cancelled: 0,
            completed: 0,

            decoder: Decoder::new(),
            encoder: Encoder::new(),
            fields: Fields::default(),
            written: Vec::new(),
            block: None,

            preface: if role == Role::Server { PREFACE.len() } else { 0 },
            has_settings: false,
            last_closed: now,
            next: 1,
            last: 0,

            streams_max: STREAMS_FIRST,
            stream_window: WINDOW_FIRST,
            head_max: None,
            peer_threads: None,

            sends: WINDOW_FIRST.into(),
            taken: 0,
            growth: Growth::new(now),
            probe: BandwidthProbe::default(),
            guard: FloodGuard::new(now),
            silence: Silence::new(keepalive, now),

            is_draining: false,
            goaways: 0,
            last_served: u32::MAX,
            is_over: false,
            writer: None,
        }
    }

    /// Whether the socket should be read.
    pub(crate) fn wants_input(&self) -> bool {
        !self.is_over && (self.role == Role::Client || self.output.len() <= OUTPUT_MAX)
    }

    /// The memory of the buffers, with those of all streams.
    pub(crate) fn memory(&self) -> usize {
        let of_heads = self.fields.memory() + self.block.as_ref().map_or(0, |block| block.text.capacity());
        self.output.capacity() + of_heads + self.streams.values().map(Stream::memory).sum::<usize>()
    }

    /// Whether the peer has begun a head or a control frame, and not ended it. `rest` is the input after the last frame.
    pub(crate) fn is_incomplete(&self, rest: &[u8]) -> bool {
        self.block.is_some() || !self.has_settings || (!rest.is_empty() && rest.get(3) != Some(&(Kind::Data as u8)))
    }

    fn break_off(&mut self, id: u32, reset_cause: ResetCause) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.reset_cause.get_or_insert(reset_cause);
            stream.wake_reader();
            stream.wake_writer();
        }
    }

    /// Since when the session has had no stream; `None`: a stream is open.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        self.streams.is_empty().then_some(self.last_closed)
    }

    /// Whether [`Self::open`] would succeed.
    pub(crate) fn has_room(&self) -> bool {
        !self.is_draining && self.streams.len() < self.streams_max.min(OPEN_MAX) && self.output.len() <= OUTPUT_MAX
    }

    /// Opens an HTTP/2 stream, whose head has to be written before the next one is opened; `None`: the peer accepts no
    /// more streams now.
    pub(crate) fn open(&mut self, now: Instant) -> Option<u32> {
        if !self.has_room() {
            return None;
        }

        let id = self.next;
        self.next += 2;
        self.now = now;
        self.streams.insert(id, Stream::new(self.stream_window, now));
        self.silence.expect_answer(now);

        let is_suspect = self.cancelled > 0 && self.cancelled + self.streams.len() >= OPEN_MAX.max(self.completed);
        self.is_draining |= is_suspect || self.cancelled >= CANCELLED_MAX || self.next > i32::MAX as u32;
        Some(id)
    }

    /// Makes a new HTTP/2 stream a tunnel for a TCP connection. The listener has one destination, so the authority
    /// names none.
    pub(crate) fn tunnel(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_tunnel = true;
        }
        self.write_head(id, b"CONNECT tunnel HTTP/1.1\r\n\r\n", false);
    }

    /// Releases an HTTP/2 stream, and resets it if it has not ended.
    pub(super) fn close(&mut self, id: u32) {
        let Some(stream) = self.streams.get(&id) else { return };
        match (stream.reset_cause, stream.is_finished, stream.has_ended) {
            (Some(cause), _, _) => self.forget(id, matches!(cause, ResetCause::Locally | ResetCause::Invalid)),
            (None, true, true) => {
                self.completed += 1;
                self.forget(id, false);
            }
            // A client that has the whole response need not send the rest of its request.
            (None, true, false) if self.role == Role::Server => self.abort(id, Code::NoError),
            (None, _, _) => self.abort(id, Code::Cancel),
        }
        if self.is_draining {
            self.wake();
        }
    }

    /// Resets and releases an HTTP/2 stream.
    pub(super) fn abort(&mut self, id: u32, code: Code) {
        // The peer does not know a stream whose head was not sent.
        if self.role == Role::Server || self.streams.get(&id).is_some_and(|stream| stream.has_sent_head) {
            frame::number(&mut self.output, Kind::Reset, id, &[code as u32]);
            self.cancelled += 1;
        }
        self.forget(id, true);
        self.wake();
    }

    /// Resets an HTTP/2 stream whose owner sees the reset, and then closes the stream.
    fn reset(&mut self, id: u32, code: Code, cause: ResetCause) {
        frame::number(&mut self.output, Kind::Reset, id, &[code as u32]);
        if self.streams.contains_key(&id) {
            self.break_off(id, cause)
        } else {
            self.remember(id, true)
        }
        self.wake();
    }

    fn forget(&mut self, id: u32, by_us: bool) {
        if let Some(stream) = self.streams.remove(&id) {
            self.growth.release(&stream.input);
            if stream.is_sending() {
                self.turns.remove(id);
            }
        }
        self.remember(id, by_us);
    }

    fn remember(&mut self, id: u32, by_us: bool) {
        if self.closed.len() == CLOSED_MAX {
            self.forgotten = self.closed.pop_front().map_or(0, |(oldest, _)| oldest).max(self.forgotten);
        }
        self.closed.push_back((id, by_us));
    }

    /// Drains the HTTP/2 connection: its streams go on, and no new ones are opened. The first GOAWAY announces that.
    /// Once the peer has acknowledged it, the second one names the last stream.
    pub(crate) fn drain(&mut self) {
        self.is_draining = true;
        if self.goaways == 0 && self.role == Role::Server {
            self.send_goaway(i32::MAX as u32, Code::NoError);
            self.send_ping(DRAIN_PING);
        }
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
        self.last_served = self.last_served.min(last);
        frame::number(&mut self.output, Kind::GoAway, 0, &[self.last_served, code as u32]);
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
        let ids: Vec<u32> = self.streams.keys().copied().collect();
        for id in ids {
            self.break_off(id, ResetCause::ByPeer);
        }
    }

    fn wake(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}
