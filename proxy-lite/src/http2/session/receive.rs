//! Handles received HTTP/2 frames, and the requests and responses that they carry.

use tokio::time::Instant;

use super::flood::Verdict;
use super::stream::{ResetCause, Stream};
use super::{CONNECTION_WINDOW, HEAD_MAX, OUTPUT_MAX, PREFACE, Role, STREAMS_MAX, Session};
use crate::http2::frame::{self, Code, Frame, Kind, flag};
use crate::http2::hpack::BLOCK_MAX;

/// An HTTP/2 header block whose last frame has not arrived yet.
pub(super) struct Block {
    stream: u32,
    has_ended: bool,
    pub(super) text: Vec<u8>,
}

/// An error of an HTTP/2 stream or of the whole connection (RFC 9113, 5.4).
pub(super) enum Fault {
    Stream(u32, Code),
    Connection(Code),
}

impl Session {
    /// Handles all complete frames in the input, and returns the number of bytes consumed. An invalid frame resets its
    /// stream or ends the connection.
    pub(crate) fn receive(&mut self, input: &[u8], now: Instant) -> usize {
        self.now = now;
        self.guard.refill(now);
        let output_before = self.output.len();

        // A server first expects the client's preface, which may arrive in pieces.
        let missing_preface = &PREFACE[PREFACE.len() - self.preface..];
        let mut taken = missing_preface.len().min(input.len());
        if input[..taken] != missing_preface[..taken] {
            self.end(Code::Protocol);
        }
        self.preface -= taken;

        while !self.is_over {
            let handled = match Frame::read(&input[taken..]) {
                Ok(Some(frame)) => {
                    taken += frame::HEAD + frame.payload.len();
                    self.silence.hear(now);
                    self.take(frame)
                }
                Ok(None) => break,
                Err(code) => Err(Fault::Connection(code)),
            };
            match handled {
                Ok(()) => {}
                Err(Fault::Stream(stream, code)) => {
                    self.reset(stream, code, ResetCause::Invalid);
                    self.guard.wasted_stream();
                }
                Err(Fault::Connection(code)) => self.end(code),
            }

            // The protection against floods escalates with the number of useless frames and streams.
            match self.guard.verdict() {
                Verdict::Fine => {}
                Verdict::Drain => self.drain(),
                Verdict::RefuseStreams => self.send_final_goaway(),
                Verdict::End => self.end(Code::EnhanceYourCalm),
            }
        }

        // A peer must not pile up replies that it does not read. A server stops reading then, but a client always
        // reads, so it has to end the connection.
        self.replies += self.output.len() - output_before;
        if self.replies > OUTPUT_MAX && self.role == Role::Client {
            self.end(Code::EnhanceYourCalm);
        }
        taken
    }

    /// Checks that a frame may come at this point, and passes it to the handler for its type.
    fn take(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        // The first frame must be SETTINGS, and nothing may interrupt a header block.
        let is_expected = match &self.block {
            Some(block) => frame.kind == Kind::Continuation && frame.stream == block.stream,
            None => frame.kind != Kind::Continuation && (self.has_settings || frame.kind == Kind::Settings),
        };
        if !is_expected {
            return Err(Fault::Connection(Code::Protocol));
        }

        match frame.kind {
            Kind::Data => self.data(frame),
            Kind::Headers => self.headers(frame),
            Kind::Continuation => self.continuation(frame),
            Kind::Priority => self.priority(frame),
            Kind::Reset => self.rst_stream(frame),
            Kind::Settings => self.settings(frame),
            Kind::PushPromise => Err(Fault::Connection(Code::Protocol)),
            Kind::Ping => self.ping(frame),
            Kind::GoAway => self.goaway(frame),
            Kind::WindowUpdate => self.window_update(frame),
            Kind::Unknown => {
                self.guard.useless(1);
                Ok(())
            }
        }
    }

    /// Handles a HEADERS frame, which has a whole header block or its beginning.
    #[inline]
    fn headers(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let mut fragment = frame.unpadded().ok_or(Fault::Connection(Code::Protocol))?;
        if frame.has(flag::PRIORITY) {
            let (priority, rest) = fragment.split_at_checked(5).ok_or(Fault::Connection(Code::FrameSize))?;
            // A stream that depends on itself is a connection error here: after a stream error, the header block
            // would still have to be decoded.
            depend(frame.stream, priority).map_err(|_| Fault::Connection(Code::Protocol))?;
            fragment = rest;
        }
        if frame.stream == 0 {
            return Err(Fault::Connection(Code::Protocol));
        }

        let has_ended = frame.has(flag::END_STREAM);
        if frame.has(flag::END_HEADERS) {
            return self.head(frame.stream, has_ended, fragment);
        }
        self.block = Some(Block { stream: frame.stream, has_ended, text: fragment.to_vec() });
        Ok(())
    }

    /// Handles a CONTINUATION frame, which has the next part of a header block.
    fn continuation(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let mut block = self.block.take().ok_or(Fault::Connection(Code::Protocol))?;
        block.text.extend_from_slice(frame.payload);

        let is_last = frame.has(flag::END_HEADERS);
        self.guard.useless(frame.payload.len() < 1024 && !is_last);
        if block.text.len() > BLOCK_MAX {
            return Err(Fault::Connection(Code::EnhanceYourCalm));
        }

        if is_last {
            return self.head(frame.stream, block.has_ended, &block.text);
        }
        self.block = Some(block);
        Ok(())
    }

    /// Validates a PRIORITY frame. Priorities have no effect.
    fn priority(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        self.guard.useless(1);
        if frame.stream == 0 {
            return Err(Fault::Connection(Code::Protocol));
        }
        if frame.payload.len() != 5 {
            return Err(Fault::Stream(frame.stream, Code::FrameSize));
        }
        depend(frame.stream, frame.payload)
    }

    /// Handles a RST_STREAM frame, with which the peer cancels or refuses a stream.
    fn rst_stream(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let id = frame.stream;
        if frame.payload.len() != 4 {
            return Err(Fault::Connection(Code::FrameSize));
        }
        if self.is_idle(id) {
            return Err(Fault::Connection(Code::Protocol));
        }

        // A request that is cancelled before its response has caused useless work (rapid reset).
        let stream = self.streams.get(&id);
        if stream.is_some_and(|stream| stream.is_open() && !stream.has_sent_head) {
            self.guard.wasted_stream();
        } else {
            self.guard.useless(1);
        }

        // A refused tunnel will be opened again, and this connection would refuse it again.
        let is_refused = frame::first(frame.payload) == Some(Code::Refused as u32);
        if is_refused && stream.is_some_and(|stream| stream.is_tunnel) {
            self.is_draining = true;
        }
        self.break_off(id, if is_refused { ResetCause::NotProcessed } else { ResetCause::ByPeer });
        Ok(())
    }

    /// Handles a GOAWAY frame. The requests after the last stream that it names can be sent again elsewhere.
    fn goaway(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let last_processed = match frame::first(frame.payload) {
            Some(id) if frame.payload.len() >= 8 => id & 0x7fff_ffff,
            _ => return Err(Fault::Connection(Code::FrameSize)),
        };
        if frame.stream != 0 {
            return Err(Fault::Connection(Code::Protocol));
        }

        self.is_draining = true;
        self.guard.useless(1);
        if self.role == Role::Client {
            let unprocessed: Vec<u32> = self.streams.keys().copied().filter(|id| *id > last_processed).collect();
            for id in unprocessed {
                self.break_off(id, ResetCause::NotProcessed);
            }
        }
        Ok(())
    }

    /// Whether the HTTP/2 stream was never opened.
    pub(super) const fn is_idle(&self, stream: u32) -> bool {
        let is_own = (stream % 2 == 1) == matches!(self.role, Role::Client);
        stream == 0 || if is_own { stream >= self.next } else { stream > self.last }
    }

    /// Handles a DATA frame: checks it against the stream's state, window and content length, and queues its content
    /// for the stream's reader.
    fn data(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let Frame { stream: id, payload, .. } = frame;
        let padded_length = payload.len() as u32;
        let content = frame.unpadded().ok_or(Fault::Connection(Code::Protocol))?;
        if self.is_idle(id) {
            return Err(Fault::Connection(Code::Protocol));
        }

        // The connection's window is reopened without waiting for a reader. Only stream windows stop the peer.
        self.taken += padded_length;
        if self.taken > CONNECTION_WINDOW / 4 {
            frame::number(&mut self.output, Kind::WindowUpdate, 0, &[std::mem::take(&mut self.taken)]);
        }
        let has_ended = frame.has(flag::END_STREAM);
        // An empty frame that does not end its stream counts against the flood limit.
        self.guard.useless(content.is_empty() && !has_ended);

        // Data that was sent before the peer knew of a reset is ignored.
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.reset_cause.is_none()) else {
            return if self.may_be_late(id) { Ok(()) } else { Err(Fault::Stream(id, Code::StreamClosed)) };
        };
        if stream.has_ended {
            return Err(Fault::Stream(id, Code::StreamClosed));
        }
        stream.input.left -= i64::from(padded_length);
        if stream.input.left < 0 {
            return Err(Fault::Stream(id, Code::FlowControl));
        }
        if !stream.has_head {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        // The body must not exceed its `content-length`.
        if let Some(left) = &mut stream.left {
            *left = left.checked_sub(content.len() as u64).ok_or(Fault::Stream(id, Code::Protocol))?;
        }

        // No reader will take the padding, so it counts as taken now.
        stream.input.push(content);
        stream.input.taken += padded_length - content.len() as u32;
        if !content.is_empty() {
            self.guard.progress();
            self.silence.pings = 0;
        }
        if has_ended {
            stream.end(id)?;
        }
        stream.wake_reader();
        Ok(())
    }

    /// Handles a complete HTTP/2 header block.
    fn head(&mut self, id: u32, has_ended: bool, block: &[u8]) -> Result<(), Fault> {
        let fields = &mut self.fields;
        fields.clear();
        let decoded = self.decoder.decode(block, |name, value| fields.add(name, value, HEAD_MAX));
        decoded.map_err(|_| Fault::Connection(Code::Compression))?;
        self.silence.pings = 0;

        // A response may have many interim heads, but a request only has its trailers.
        let late = self.role == Role::Server;
        match self.streams.get(&id) {
            Some(stream) if stream.reset_cause.is_some() && self.may_be_late(id) => self.guard.useless(late),
            Some(stream) if stream.reset_cause.is_some() => return Err(Fault::Stream(id, Code::StreamClosed)),
            Some(stream) if stream.has_ended => return Err(Fault::Stream(id, Code::StreamClosed)),
            Some(stream) if stream.has_head => self.trailers(id, has_ended)?,
            Some(_) => self.answer(id, has_ended)?,
            None if self.role == Role::Server && id % 2 == 1 && id > self.last => self.request(id, has_ended)?,
            None if !self.is_idle(id) && self.may_be_late(id) => self.guard.useless(late),
            None if self.closed.contains(&(id, false)) => return Err(Fault::Connection(Code::StreamClosed)),
            None => return Err(Fault::Connection(Code::Protocol)),
        }
        Ok(())
    }

    /// Opens a stream for the decoded head of a request, unless the connection is ending or full.
    fn request(&mut self, id: u32, has_ended: bool) -> Result<(), Fault> {
        self.last = id;
        if self.goaways > 1 {
            return Err(Fault::Stream(id, Code::Refused));
        }
        self.guard.progress();
        if self.is_full() {
            return Err(Fault::Stream(id, Code::Refused));
        }
        if self.fields.size > HEAD_MAX {
            return Err(Fault::Stream(id, Code::EnhanceYourCalm));
        }

        let mut stream = Stream::new(self.stream_window, self.now);
        stream.add_head(|text| self.fields.request(text)).map_err(|_| Fault::Stream(id, Code::Protocol))?;
        stream.has_head = true;
        stream.left = self.fields.length;
        if has_ended {
            stream.end(id)?;
        }
        self.streams.insert(id, stream);
        self.opened.push_back(id);
        Ok(())
    }

    /// Whether the peer has as many HTTP/2 streams open as it may. Streams that are closed but still being served
    /// have a limit of their own: together with the open ones, there may be four times as many.
    fn is_full(&self) -> bool {
        let most = STREAMS_MAX as usize;
        let open = || self.streams.values().filter(|stream| stream.is_open()).count();
        self.streams.len() >= most && (self.streams.len() >= most * 4 || open() >= most)
    }

    /// Passes the decoded head of an interim or final response to the reader of its stream.
    ///
    /// A tunnel is a stream that carries a TCP connection. A status of 300 or more resets it.
    fn answer(&mut self, id: u32, has_ended: bool) -> Result<(), Fault> {
        if self.fields.size > HEAD_MAX {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };

        // The reader of a tunnel only gets the tunnelled bytes, so the head is discarded.
        let upgrades = stream.upgrades;
        let status = if stream.is_tunnel {
            self.fields.response(false, &mut Vec::new())
        } else {
            stream.add_head(|text| self.fields.response(upgrades, text))
        };
        let status = status.map_err(|_| Fault::Stream(id, Code::Protocol))?;
        if stream.is_tunnel && status >= 300 {
            return Err(Fault::Stream(id, Code::Refused));
        }

        if status >= 200 {
            stream.has_head = true;
            // A response without a body may still have a content length, which must not be compared with the body.
            let is_tunnel = stream.is_tunnel || (upgrades && status < 300);
            let has_body = !has_ended && !is_tunnel && !matches!(status, 204 | 304);
            stream.left = if has_body { self.fields.length } else { None };
            self.guard.progress();
        }

        if has_ended {
            stream.end(id)?;
        }
        stream.wake_reader();
        Ok(())
    }

    fn trailers(&mut self, id: u32, has_ended: bool) -> Result<(), Fault> {
        let lines = self.fields.trailers().map_err(|_| Fault::Stream(id, Code::Protocol))?;
        if !has_ended || self.fields.size > HEAD_MAX {
            return Err(Fault::Stream(id, Code::Protocol));
        }

        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.trailers = Some(lines).filter(|lines| !lines.is_empty());
        stream.end(id)?;
        stream.wake_reader();
        Ok(())
    }

    /// Whether the peer may have sent a frame of this stream before it knew that this side has reset the stream.
    fn may_be_late(&self, id: u32) -> bool {
        match self.streams.get(&id) {
            Some(stream) => stream.reset_cause.is_some_and(|cause| cause != ResetCause::ByPeer),
            None => id <= self.forgotten || self.closed.contains(&(id, true)),
        }
    }
}

/// Checks the priority of an HTTP/2 stream: a stream cannot depend on itself.
fn depend(stream: u32, priority: &[u8]) -> Result<(), Fault> {
    let on = frame::first(priority).map(|on| on & 0x7fff_ffff);
    if on == Some(stream) { Err(Fault::Stream(stream, Code::Protocol)) } else { Ok(()) }
}
