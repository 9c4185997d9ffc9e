//! The state of one stream of an HTTP/2 connection.

use std::task::Waker;

use tokio::time::Instant;

use super::input::Input;
use super::receive::Fault;
use super::{Code, HEAD_MAX, WINDOW_MAX};
use crate::buffer;
use crate::http2::ParseError;

/// Why an HTTP/2 stream was reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http2) enum ResetCause {
    /// The peer has not processed the request, which can be sent again.
    NotProcessed,
    /// The peer has reset the stream, or the connection has ended.
    ByPeer,
    /// This side has reset the stream, because the peer has sent something invalid on it.
    Invalid,
    /// This side has reset the stream for another reason.
    Locally,
}

/// An HTTP/2 stream, from its head until this side has released it.
pub(crate) struct Stream {
    pub(in crate::http2) input: Input,
    pub(in crate::http2) trailers: Option<Vec<u8>>,
    /// The number of bytes of the body that have not arrived yet, by its content length; `None`: the length is not
    /// known.
    pub(in crate::http2) left: Option<u64>,
    pub(in crate::http2) has_head: bool,
    pub(super) has_sent_head: bool,
    /// The stream is a tunnel: its reader gets only the tunnelled bytes, and not the head of the response.
    pub(super) is_tunnel: bool,
    /// The request asks for a WebSocket.
    pub(super) upgrades: bool,
    /// The peer has ended its message, and this side has.
    pub(in crate::http2) has_ended: bool,
    pub(in crate::http2) is_finished: bool,
    pub(in crate::http2) reset_cause: Option<ResetCause>,
    /// The part of the body that waits for its turns, how much of it was sent, and whether the message ends with it.
    pub(super) unsent: Option<(Vec<u8>, usize, bool)>,
    /// The stream is in the queue for a turn.
    pub(super) has_turn: bool,
    /// The flow control window for sending.
    pub(super) sends: i64,
    reader: Option<Waker>,
    writer: Option<Waker>,
    pub(super) opened_at: Instant,
}

impl Stream {
    pub(super) fn new(window: u32, now: Instant) -> Self {
        Self {
            input: Input::new(),
            trailers: None,
            left: None,
            has_head: false,
            has_sent_head: false,
            is_tunnel: false,
            upgrades: false,
            has_ended: false,
            is_finished: false,
            reset_cause: None,
            unsent: None,
            has_turn: false,
            sends: window.into(),
            reader: None,
            writer: None,
            opened_at: now,
        }
    }

    /// Whether the stream counts for the limit of concurrent streams (RFC 9113, 5.1.2).
    pub(in crate::http2) const fn is_open(&self) -> bool {
        self.reset_cause.is_none() && !(self.has_ended && self.is_finished)
    }

    /// The memory of the buffers.
    pub(in crate::http2) fn memory(&self) -> usize {
        let others = self.unsent.iter().map(|(part, ..)| part).chain(&self.trailers);
        self.input.capacity() + others.map(Vec::capacity).sum::<usize>()
    }

    pub(super) const fn may_send(&self) -> bool {
        self.reset_cause.is_none() && !self.is_finished && self.unsent.is_none()
    }

    /// Whether a part of the body waits to be sent.
    pub(in crate::http2) const fn is_sending(&self) -> bool {
        self.unsent.is_some()
    }

    /// Appends the head of a request or response, whose text `write` writes, to the input of the stream.
    pub(super) fn add_head<T>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        // Flow control does not limit interim responses.
        if self.input.heads > HEAD_MAX {
            return Err("there are too many interim responses");
        }
        let text = &mut self.input.last;
        buffer::prepare(text);
        let before = text.len();
        let written = write(text)?;
        self.input.heads += text.len() - before;
        Ok(written)
    }

    pub(super) fn end(&mut self, id: u32) -> Result<(), Fault> {
        if self.left.is_some_and(|left| left > 0) {
            return Err(Fault::Stream(id, Code::Protocol));
        }
        self.has_ended = true;
        Ok(())
    }

    /// Enlarges the flow control window for sending on this stream by `more` bytes, and returns whether the new size is
    /// valid.
    pub(super) const fn widen(&mut self, more: i64) -> bool {
        self.sends += more;
        self.sends <= WINDOW_MAX
    }

    pub(in crate::http2) fn wait_to_read(&mut self, waker: &Waker) {
        register(&mut self.reader, waker);
    }

    pub(in crate::http2) fn wait_to_write(&mut self, waker: &Waker) {
        register(&mut self.writer, waker);
    }

    pub(super) fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    pub(super) fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}

fn register(known: &mut Option<Waker>, waker: &Waker) {
    if !known.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *known = Some(waker.clone());
    }
}
