//! The state of one stream of an HTTP/2 connection.

use std::task::Waker;

use super::receive::Fault;
use super::{Code, STREAM_WINDOW, WINDOW_MAX};
use crate::buffer;
use crate::http2::ParseError;

/// Why an HTTP/2 stream was reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http2) enum ResetCause {
    /// The peer has not processed the request, which can be sent again.
    NotProcessed,
    /// The peer has reset the stream, or the connection has ended.
    ByPeer,
    /// This side has reset the stream.
    Locally,
}

/// An HTTP/2 stream, from its head until this side has released it.
pub(crate) struct Stream {
    /// The received input that the reader of the stream has not taken yet: the head as text, then the body.
    pub(in crate::http2) input: Vec<u8>,
    /// The length of the heads in the input, which do not count for flow control.
    pub(super) heads: usize,
    pub(in crate::http2) trailers: Option<Vec<u8>>,
    /// The number of bytes of the body that have not arrived yet, by its content length; `None`: the length is not
    /// known.
    pub(super) left: Option<u64>,
    pub(super) has_head: bool,
    /// The stream is a tunnel: its reader gets only the tunnelled bytes, and not the head of the response.
    pub(super) is_tunnel: bool,
    /// The request asks for a WebSocket.
    pub(super) upgrades: bool,
    pub(in crate::http2) has_ended: bool,
    pub(in crate::http2) is_finished: bool,
    pub(in crate::http2) reset_cause: Option<ResetCause>,
    /// The number of bytes that the reader has taken since the last WINDOW_UPDATE for the stream.
    pub(super) taken: u32,
    pub(super) window: u32,
    pub(super) receives: i64,
    pub(super) sends: i64,
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
    /// The value of `Session::received` when this side opened the stream. While `received` still has this value, the
    /// connection has received nothing since.
    pub(in crate::http2) opened_at: u64,
}

impl Stream {
    pub(super) fn new(window: u32) -> Self {
        Self {
            input: Vec::new(),
            heads: 0,
            trailers: None,
            left: None,
            has_head: false,
            is_tunnel: false,
            upgrades: false,
            has_ended: false,
            is_finished: false,
            reset_cause: None,
            taken: 0,
            window: STREAM_WINDOW,
            receives: STREAM_WINDOW.into(),
            sends: window.into(),
            reader: None,
            writer: None,
            opened_at: 0,
        }
    }

    /// Appends the head of a request or response, whose text `write` writes, to the input of the stream.
    pub(super) fn add_head<T>(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        buffer::prepare(&mut self.input);
        let before = self.input.len();
        let written = write(&mut self.input)?;
        self.heads += self.input.len() - before;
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
    pub(super) fn widen(&mut self, more: i64) -> bool {
        self.sends += more;
        if self.sends > 0 {
            self.writer.take().into_iter().for_each(Waker::wake);
        }
        self.sends <= WINDOW_MAX
    }

    pub(in crate::http2) fn wait(&mut self, waker: &Waker) {
        if !self.reader.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.reader = Some(waker.clone());
        }
    }

    pub(super) fn wake_reader(&mut self) {
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}
