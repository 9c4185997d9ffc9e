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
    /// Handles the complete HTTP/2 frames of the input, and returns their total length.
    pub(crate) fn receive(&mut self, input: &[u8], now: Instant) -> usize {
        self.now = now;
        self.guard.refill(now);
        let before = self.output.len();
        let mut taken = self.preface.min(input.len());
        if input[..taken] != PREFACE[PREFACE.len() - self.preface..][..taken] {
            self.end(Code::Protocol);
        }
        self.preface -= taken;
        while !self.is_over {
            let outcome = match Frame::read(&input[taken..]) {
                Ok(Some(frame)) => {
                    taken += frame::HEAD + frame.payload.len();
                    self.silence.hear(now);
                    self.take(frame)
                }
                Ok(None) => break,
                Err(code) => Err(Fault::Connection(code)),
            };
            match outcome {
                Ok(()) => {}
                Err(Fault::Stream(stream, code)) => {
                    self.reset(stream, code, ResetCause::Invalid);
                    self.guard.wasted_stream();
                }
                Err(Fault::Connection(code)) => self.end(code),
            }
            match self.guard.verdict() {
                Verdict::Fine => {}
                Verdict::Drain => self.drain(),
                Verdict::RefuseStreams => self.send_final_goaway(),
                Verdict::End => self.end(Code::EnhanceYourCalm),
            }
        }
        self.replies += self.output.len() - before;
        // A server stops reading instead.
        if self.replies > OUTPUT_MAX && self.role == Role::Client {
            self.end(Code::EnhanceYourCalm);
        }
        taken
    }

    fn take(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let Frame { kind, stream, payload, .. } = frame;
        let protocol = Err(Fault::Connection(Code::Protocol));
        let is_expected = match &self.block {
            Some(block) => kind == Kind::Continuation && stream == block.stream,
            None => kind != Kind::Continuation && (self.has_settings || kind == Kind::Settings),
        };
        if !is_expected {
            return protocol;
        }
        match kind {
            Kind::Data => self.data(frame),
            Kind::Headers => {
                let mut text = frame.unpadded().ok_or(Fault::Connection(Code::Protocol))?;
                if frame.has(flag::PRIORITY) {
                    let (priority, rest) = text.split_at_checked(5).ok_or(Fault::Connection(Code::FrameSize))?;
                    // A stream that depends on itself is an error of the connection here: after an error of the stream,
                    // the header block would still have to be decoded.
                    depend(stream, priority).map_err(|_| Fault::Connection(Code::Protocol))?;
                    text = rest;
                }
                if stream == 0 {
                    return protocol;
                }
                let has_ended = frame.has(flag::END_STREAM);
                if frame.has(flag::END_HEADERS) {
                    return self.head(stream, has_ended, text);
                }
                self.block = Some(Block { stream, has_ended, text: text.to_vec() });
                Ok(())
            }
            Kind::Continuation => {
                let Some(mut block) = self.block.take() else { return protocol };
                block.text.extend_from_slice(payload);
                self.guard.useless(payload.len() < 1024 && !frame.has(flag::END_HEADERS));
                if block.text.len() > BLOCK_MAX {
                    return Err(Fault::Connection(Code::EnhanceYourCalm));
                }
                if frame.has(flag::END_HEADERS) {
                    return self.head(stream, block.has_ended, &block.text);
                }
                self.block = Some(block);
                Ok(())
            }
            Kind::Priority => {
                self.guard.useless(1);
                match (stream, payload.len()) {
                    (0, _) => protocol,
                    (_, 5) => depend(stream, payload),
                    _ => Err(Fault::Stream(stream, Code::FrameSize)),
                }
            }
            Kind::Reset => {
                if payload.len() != 4 {
                    return Err(Fault::Connection(Code::FrameSize));
                }
                if self.is_idle(stream) {
                    return protocol;
                }
                // A request that is cancelled before its response has caused useless work (rapid reset).
                let is_unanswered = |stream: &Stream| stream.is_open() && !stream.has_sent_head;
                if self.streams.get(&stream).is_some_and(is_unanswered) {
                    self.guard.wasted_stream()
                } else {
                    self.guard.useless(1)
                }
                let is_unseen = frame::first(payload) == Some(Code::Refused as u32);
                // The tunnel is opened again, and this connection would refuse it again.
                self.is_draining |= is_unseen && self.streams.get(&stream).is_some_and(|stream| stream.is_tunnel);
                self.break_off(stream, if is_unseen { ResetCause::NotProcessed } else { ResetCause::ByPeer });
                Ok(())
            }
            Kind::Settings => self.settings(frame),
            Kind::PushPromise => protocol,
            Kind::Ping => self.ping(frame),
            Kind::GoAway => {
                let last = frame::first(payload).filter(|_| payload.len() >= 8);
                let last = last.ok_or(Fault::Connection(Code::FrameSize))? & 0x7fff_ffff;
                if stream != 0 {
                    return protocol;
                }
                self.is_draining = true;
                self.guard.useless(1);
                if self.role == Role::Client {
                    let unseen: Vec<u32> = self.streams.keys().copied().filter(|stream| *stream > last).collect();
                    unseen.into_iter().for_each(|stream| self.break_off(stream, ResetCause::NotProcessed));
                }
                Ok(())
            }
            Kind::WindowUpdate => self.window_update(frame),
            Kind::Unknown => {
                self.guard.useless(1);
                Ok(())
            }
        }
    }

    /// Whether the HTTP/2 stream was never opened.
    pub(super) const fn is_idle(&self, stream: u32) -> bool {
        let is_own = (stream % 2 == 1) == matches!(self.role, Role::Client);
        stream == 0 || if is_own { stream >= self.next } else { stream > self.last }
    }

    fn data(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let Frame { stream: id, payload, .. } = frame;
        let length = payload.len() as u32;
        let text = frame.unpadded().ok_or(Fault::Connection(Code::Protocol))?;
        if self.is_idle(id) {
            return Err(Fault::Connection(Code::Protocol));
        }
        self.taken += length;
        if self.taken > CONNECTION_WINDOW / 4 {
            frame::number(&mut self.output, Kind::WindowUpdate, 0, &[std::mem::take(&mut self.taken)]);
        }
        let has_ended = frame.has(flag::END_STREAM);
        self.guard.useless(text.is_empty() && !has_ended);
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.reset_cause.is_none()) else {
            return if self.may_be_late(id) { Ok(()) } else { Err(Fault::Stream(id, Code::StreamClosed)) };
        };
        if stream.has_ended {
            return Err(Fault::Stream(id, Code::StreamClosed));
        }
        stream.input.left -= i64::from(length);
        if stream.input.left < 0 {
            return Err(Fault::Stream(id, Code::FlowControl));
        }
        if !stream.has_head {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        if let Some(left) = &mut stream.left {
            *left = left.checked_sub(text.len() as u64).ok_or(Fault::Stream(id, Code::Protocol))?;
        }
        stream.input.push(text);
        stream.input.taken += length - text.len() as u32;
        if !text.is_empty() {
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
        (stream.has_head, stream.left) = (true, self.fields.length);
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

    fn answer(&mut self, id: u32, has_ended: bool) -> Result<(), Fault> {
        if self.fields.size > HEAD_MAX {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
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
            stream.left = self.fields.length.filter(|_| !has_ended && !is_tunnel && !matches!(status, 204 | 304));
            self.guard.progress();
        }
        if has_ended {
            stream.end(id)?;
        }
        stream.wake_reader();
        Ok(())
    }

    fn trailers(&mut self, id: u32, has_ended: bool) -> Result<(), Fault> {
        let lines = self.fields.trailers().ok().filter(|_| has_ended && self.fields.size <= HEAD_MAX);
        let lines = lines.ok_or(Fault::Stream(id, Code::Protocol))?;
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
