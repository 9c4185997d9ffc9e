//! What an HTTP/2 stream has received, and its flow control window. The window grows while it limits a reader that keeps
//! up, so that it follows the bandwidth-delay product of the link.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use crate::buffer::{self, MUCH, READ_MAX};
use crate::http2::frame::{self, Kind};
use crate::receive_budget::Claim;

/// The window of a stream: at first, the size that each busy stream can reach, and at most.
pub(super) const STREAM_WINDOW: u32 = 256 << 10;
pub(in crate::http2) const STREAM_WINDOW_FREE: u32 = 1 << 20;
const STREAM_WINDOW_MAX: u32 = 32 << 20;
/// By how much all windows of a connection together can exceed [`STREAM_WINDOW_FREE`].
pub(in crate::http2) const GROWTH_MAX: u32 = 64 << 20;

/// A stream is busy if it reads a whole window within this time, or within this number of round trips.
const BUSY: Duration = Duration::from_millis(100);
const ROUND_TRIPS: u32 = 3;

/// The payload of the PING that measures the round trip time, and how long the result is used.
pub(super) const MEASURING_PING: [u8; 8] = *b"distance";
const MEASURE_EVERY: Duration = Duration::from_secs(1);

pub(in crate::http2) struct Input {
    /// What the reader has not taken yet, the head as text and then the body: whole pieces, and the one that is filled.
    pieces: VecDeque<Vec<u8>>,
    pub(super) last: Vec<u8>,
    /// The length of the heads in the input, which do not count for flow control.
    pub(super) heads: usize,
    window: u32,
    claim: Claim,
    /// The number of bytes that the peer may still send.
    pub(in crate::http2) left: i64,
    /// The number of bytes that the reader has taken since the last WINDOW_UPDATE for the stream.
    pub(super) taken: u32,
    round: Option<Round>,
    /// The rate in bytes per second that has made the window grow last.
    rate: f64,
}

/// The time in which the reader of a stream takes one window of bytes.
struct Round {
    begun: Instant,
    bytes: u32,
    /// The reader has emptied the input at least once, so it is not the bottleneck.
    keeps_up: bool,
}

impl Round {
    const fn begin(now: Instant) -> Self {
        Self { begun: now, bytes: 0, keeps_up: false }
    }
}

/// What the windows of a connection's streams have in common.
pub(super) struct Growth {
    round_trip: Duration,
    /// When the last measurement has begun, and whether its answer is missing. The first one is that of the SETTINGS.
    asked: Instant,
    is_measuring: bool,
    /// The part of [`GROWTH_MAX`] that no stream has.
    left: u32,
}

impl Input {
    pub(super) const fn new() -> Self {
        let window = STREAM_WINDOW;
        let left = STREAM_WINDOW as i64;
        Self {
            pieces: VecDeque::new(),
            last: Vec::new(),
            heads: 0,
            window,
            claim: Claim::new(),
            left,
            taken: 0,
            round: None,
            rate: 0.0,
        }
    }

    pub(in crate::http2) fn is_empty(&self) -> bool {
        self.last.is_empty() && self.pieces.is_empty()
    }

    /// The memory that the input occupies.
    pub(in crate::http2) fn capacity(&self) -> usize {
        self.pieces.iter().chain([&self.last]).map(Vec::capacity).sum()
    }

    pub(super) fn push(&mut self, mut data: &[u8]) {
        let size = (self.window as usize / 4).min(READ_MAX);
        while !data.is_empty() {
            if self.last.len() >= size {
                self.pieces.push_back(std::mem::take(&mut self.last));
            }
            let (part, rest) = data.split_at(data.len().min(size - self.last.len()));
            if self.last.len() + data.len() >= MUCH {
                let free = size - self.last.len();
                buffer::reserve(&mut self.last, free);
            }
            buffer::prepare(&mut self.last);
            buffer::append(&mut self.last, part);
            data = rest;
        }
    }

    /// Notes that the reader has taken `body` bytes. Each time it has taken a whole window, the window grows up to
    /// twice its size if it limits the throughput. Returns the increase, or `None` in the middle of a round.
    fn grow(&mut self, body: u32, growth: &mut Growth, now: Instant) -> Option<u32> {
        let is_empty = self.is_empty();
        let round = self.round.get_or_insert(Round::begin(now));
        round.bytes += body;
        round.keeps_up |= is_empty;
        if round.bytes < self.window {
            return None;
        }

        let Round { begun, bytes, keeps_up } = std::mem::replace(round, Round::begin(now));
        let took = now.saturating_duration_since(begun);
        let rate = f64::from(bytes) / took.as_secs_f64();
        let is_limiting = took < growth.round_trip * ROUND_TRIPS;
        let doubled = self.claim.bytes() + self.window as usize;
        let has_room = self.claim.allowance().is_none_or(|allowance| doubled <= allowance);

        let increase = match self.window {
            _ if !has_room => 0,
            // The reader never emptied the input in this round, so a larger window would not help.
            _ if !keeps_up => 0,
            ..STREAM_WINDOW_FREE if is_limiting || took < BUSY => self.window,
            // Large windows draw on the connection's budget, and only while the rate still rises: a window that only
            // fills a queue makes the round trips longer, but not the rate higher.
            STREAM_WINDOW_FREE.. if is_limiting && rate > self.rate * 1.25 => {
                let increase = self.window.min(STREAM_WINDOW_MAX - self.window).min(growth.left / 2);
                growth.left -= increase;
                self.rate = if took.is_zero() { self.rate } else { rate };
                increase
            }
            _ => 0,
        };
        self.window += increase;
        self.claim.resize((self.window - STREAM_WINDOW) as usize);
        Some(increase)
    }
}

impl Growth {
    pub(super) const fn new(now: Instant) -> Self {
        Self { round_trip: Duration::ZERO, asked: now, is_measuring: true, left: GROWTH_MAX }
    }

    /// Ends the measurement of the round trip time.
    pub(super) fn answered(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_measuring) {
            self.round_trip = now.saturating_duration_since(self.asked);
        }
    }

    /// Takes back what the window of a closed stream has grown by.
    pub(super) const fn release(&mut self, input: &Input) {
        self.left += input.window.saturating_sub(STREAM_WINDOW_FREE);
    }
}

impl Session {
    /// The round trip time that was measured last.
    pub(crate) const fn round_trip(&self) -> Duration {
        self.growth.round_trip
    }

    /// Takes the next piece of a stream's input, which is empty if there is none, and reopens the stream's window.
    pub(in crate::http2) fn read(&mut self, id: u32, now: Instant) -> Vec<u8> {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.input.is_empty()) else {
            return Vec::new();
        };
        let input = &mut stream.input;
        let piece = input.pieces.pop_front().unwrap_or_else(|| std::mem::take(&mut input.last));

        // Heads do not count for flow control, and a stream that has ended needs no window.
        let heads = input.heads.min(piece.len());
        input.heads -= heads;
        if stream.has_ended || stream.reset_cause.is_some() || heads == piece.len() {
            return piece;
        }

        // To save frames, a WINDOW_UPDATE is only sent for more than a quarter of the window.
        let body = (piece.len() - heads) as u32;
        let grown = input.grow(body, &mut self.growth, now);
        input.taken += body + grown.unwrap_or(0);
        if input.taken > input.window / 4 {
            let more = std::mem::take(&mut input.taken);
            input.left += i64::from(more);
            frame::number(&mut self.output, Kind::WindowUpdate, id, &[more]);
            self.wake();
        }
        // A whole window has been read. `after_round` may measure the round trip time again, and drains the connection
        // if its budget for larger windows is nearly spent.
        if grown.is_some() {
            self.after_round(now);
        }
        piece
    }

    /// Checks the connection's budget for windows and its round trip time, after a stream has read a whole window.
    #[inline]
    fn after_round(&mut self, now: Instant) {
        // Idle streams keep their windows. Once the budget is nearly spent, new streams need a new connection.
        if self.growth.left < GROWTH_MAX / 16 {
            self.drain();
        }

        // A gRPC server only allows the PING if it has sent data since the last one.
        let is_measurement_due = !self.growth.is_measuring && now >= self.growth.asked + MEASURE_EVERY;
        if is_measurement_due && self.silence.pings == 0 {
            self.growth.asked = now;
            self.growth.is_measuring = true;
            self.silence.pings = 1;
            self.send_ping(MEASURING_PING);
        }
    }
}
