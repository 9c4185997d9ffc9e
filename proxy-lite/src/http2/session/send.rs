//! Sends the heads and bodies of HTTP/2 streams. A head goes into the output at once. A body waits in its stream, and the
//! streams take turns with one frame each whenever the socket has accepted the former output.

use std::collections::VecDeque;

use super::{Code, ResetCause, Role, Session};
use crate::buffer;
use crate::http2::frame::{self, Kind, flag};
use crate::http2::head;

/// The size of the output from which on no further bodies are added. While the socket accepts everything at once, the
/// size grows, which saves system calls. On a full link it stays small, because new messages wait behind it.
const BATCHES: std::ops::RangeInclusive<usize> = 32 << 10..=256 << 10;

/// A part of a body up to this size does not wait for a turn of each large one.
const SMALL: usize = 4 << 10;

/// The largest head that is sent (RFC 9113, 6.5.2), and its largest header if the peer names no limit. Peers end the whole
/// connection for more: weft's proxy of version 0.1.0 for a larger head, and nghttp2 for a larger header.
const SENT_HEAD_MAX: usize = 128 << 10;
const SENT_HEADER_MAX: usize = 64 << 10;

/// The streams that have something to send, and a window for it.
#[derive(Default)]
pub(super) struct Turns {
    small: VecDeque<u32>,
    large: VecDeque<u32>,
    /// The number of bytes of small parts since the last turn of a large one.
    overtaken: usize,
    batch: usize,
    /// The socket has not accepted all former output yet.
    is_writing: bool,
}

impl Turns {
    fn push(&mut self, id: u32, length: usize) {
        let queue = if length <= SMALL { &mut self.small } else { &mut self.large };
        queue.push_back(id);
    }

    fn pop(&mut self) -> Option<u32> {
        if self.overtaken >= frame::SIZE_MAX || self.small.is_empty() {
            self.overtaken = 0;
            return self.large.pop_front().or_else(|| self.small.pop_front());
        }
        self.small.pop_front()
    }

    pub(super) fn remove(&mut self, id: u32) {
        self.small.retain(|queued| *queued != id);
        self.large.retain(|queued| *queued != id);
    }

    fn is_empty(&self) -> bool {
        self.small.is_empty() && self.large.is_empty()
    }
}

impl Session {
    /// Takes the next bytes for the socket, which has accepted all former ones. `has_waited`: it has not done so at once.
    pub(crate) fn take_output(&mut self, has_waited: bool) -> Vec<u8> {
        if has_waited {
            self.turns.batch = 0;
        }
        if !self.turns.is_empty() {
            self.give_turns();
        }
        if self.output.len() >= self.batch() {
            self.turns.batch = self.batch() * 2;
        }
        self.replies = 0;
        self.turns.is_writing = !self.output.is_empty();
        std::mem::take(&mut self.output)
    }

    fn batch(&self) -> usize {
        self.turns.batch.clamp(*BATCHES.start(), *BATCHES.end())
    }

    /// Whether the peer accepts a head or trailers of this size.
    pub(in crate::http2) fn accepts_head(&self, text: &[u8]) -> bool {
        let limit = self.head_max.map_or(SENT_HEAD_MAX, |of_peer| of_peer.min(SENT_HEAD_MAX));

        // HTTP/2 counts 32 extra bytes for each header, and the first line becomes up to four headers.
        let first_line_overhead = 4 * 32;
        // A line has at least four bytes, so it counts as at most nine times its length.
        if text.len() * 9 + first_line_overhead <= limit {
            return true;
        }

        let line_lengths = || text.split(|byte| *byte == b'\n').map(<[u8]>::len).filter(|length| *length > 1);
        let size = line_lengths().map(|length| length + 32).sum::<usize>() + first_line_overhead;
        if size > limit {
            return false;
        }
        self.head_max.is_some() || line_lengths().all(|length| length <= SENT_HEADER_MAX)
    }

    /// Writes the head of a request that asks for a WebSocket to an HTTP/2 stream.
    pub(in crate::http2) fn write_upgrade(&mut self, id: u32, text: &[u8]) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.upgrades = true;
        }
        self.write_block(id, text, false, |encoder, block| head::encode(text, true, encoder, block));
    }

    /// Writes the head of a request or response to an HTTP/2 stream. `is_whole`: it has no body.
    pub(in crate::http2) fn write_head(&mut self, id: u32, text: &[u8], is_whole: bool) {
        self.write_block(id, text, is_whole, |encoder, block| head::encode(text, false, encoder, block));
    }

    /// Ends a request or response on an HTTP/2 stream with its trailers, after all of its body was sent.
    pub(in crate::http2) fn write_trailers(&mut self, id: u32, lines: &[u8]) {
        self.write_block(id, lines, true, |encoder, block| head::encode_trailers(lines, encoder, block));
    }

    /// Sends a head or trailers on a stream. `encode` makes the header block from `text`, and `has_ended` ends the
    /// stream with it. If `text` is too large for the peer, the stream fails instead.
    fn write_block(
        &mut self,
        id: u32,
        text: &[u8],
        has_ended: bool,
        encode: impl FnOnce(&mut super::Encoder, &mut Vec<u8>),
    ) {
        // All checks come first: once a block is encoded it has to be sent, because encoding changes HPACK's table.
        let fits = self.accepts_head(text);
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.may_send()) else { return };
        if !fits {
            // RST_STREAM is only allowed for a stream that the peer knows.
            if self.role == Role::Server || stream.has_sent_head {
                self.reset(id, Code::Internal, ResetCause::Locally);
            } else {
                self.break_off(id, ResetCause::Locally);
            }
            return;
        }

        stream.has_sent_head = true;
        stream.is_finished = has_ended;
        encode(&mut self.encoder, &mut self.written);

        // The block goes into one HEADERS frame, and as many CONTINUATION frames as it needs.
        buffer::prepare(&mut self.output);
        let mut kind = Kind::Headers;
        let mut flags = if has_ended { flag::END_STREAM } else { 0 };
        let mut parts = self.written.chunks(frame::SIZE_MAX).peekable();
        while let Some(part) = parts.next() {
            if parts.peek().is_none() {
                flags |= flag::END_HEADERS;
            }
            frame::head(&mut self.output, part.len(), kind, flags, id);
            self.output.extend_from_slice(part);
            kind = Kind::Continuation;
            flags = 0;
        }

        buffer::clear(&mut self.written);
        self.count_sent(has_ended);
        self.wake();
    }

    /// Hands a part of a body to an HTTP/2 stream that has sent the former part. `is_last`: the message ends with it.
    pub(in crate::http2) fn send(&mut self, id: u32, part: Vec<u8>, is_last: bool) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.may_send()) else { return };
        if part.is_empty() && is_last {
            // The end alone needs no window.
            stream.is_finished = true;
            frame::head(&mut self.output, 0, Kind::Data, flag::END_STREAM, id);
            self.count_sent(true);
            return self.wake();
        }

        stream.unsent = Some((part, 0, is_last));
        // The stream that runs first must not fill the whole batch before the others have run.
        let is_free = self.streams.len() == 1 || self.output.len() < *BATCHES.start();
        let is_alone = is_free && self.turns.is_empty() && !self.turns.is_writing;
        self.offer_turn(id);
        if is_alone {
            self.give_turns();
        }
        self.wake();
    }

    /// Queues a stream for its turn, if it has something to send and a window for it.
    pub(super) fn offer_turn(&mut self, id: u32) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.has_turn) else { return };
        if stream.sends > 0
            && let Some((part, ..)) = &stream.unsent
        {
            stream.has_turn = true;
            self.turns.push(id, part.len());
        }
    }

    /// Lets the waiting streams take turns with one DATA frame each, until the output has the size of a batch or the
    /// connection's window is used up.
    fn give_turns(&mut self) {
        let batch = self.batch();
        while self.output.len() < batch && self.sends > 0 {
            let Some(id) = self.turns.pop() else { return };
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.has_turn = false;
            if stream.reset_cause.is_some() {
                continue;
            }
            let Some((part, offset, is_last)) = &mut stream.unsent else { continue };

            // The frame is limited by the windows of the stream and of the connection.
            let window = usize::try_from(stream.sends.min(self.sends)).unwrap_or(0);
            let rest = &part[*offset..];
            let data = &rest[..rest.len().min(window).min(frame::SIZE_MAX)];
            let length = data.len();
            let is_part_complete = data.len() == rest.len();
            let has_ended = is_part_complete && *is_last;
            if length > 0 {
                // For a large body, or many small ones, make room for the whole batch at once.
                let is_much = rest.len() > SMALL || self.output.len() >= buffer::MUCH;
                if is_much && self.output.capacity() - self.output.len() < frame::HEAD + length {
                    let free = batch + frame::HEAD + frame::SIZE_MAX - self.output.len();
                    buffer::reserve(&mut self.output, free);
                }
                buffer::prepare(&mut self.output);
                self.probe.count(length, &mut self.output);
                frame::head(&mut self.output, length, Kind::Data, if has_ended { flag::END_STREAM } else { 0 }, id);
                buffer::append(&mut self.output, data);
            }

            // Small parts go first, so they are counted to keep them from starving the large ones.
            if part.len() <= SMALL {
                self.turns.overtaken += frame::HEAD + length;
            }
            *offset += length;
            stream.sends -= length as i64;
            self.sends -= length as i64;

            // The stream's writer may hand over its next part, or the stream queues again for the rest of this one.
            if is_part_complete {
                stream.is_finished = has_ended;
                if let Some((part, ..)) = stream.unsent.take() {
                    buffer::put_back(part);
                }
                stream.wake_writer();
            } else {
                self.offer_turn(id);
            }

            // A peer that opens its window by single bytes earns no credit against the flood limits.
            if is_part_complete || length >= 16 {
                self.count_sent(has_ended);
            }
        }
    }

    fn count_sent(&mut self, has_ended: bool) {
        self.guard.progress();
        if has_ended {
            self.guard.served_stream();
        }
    }
}
