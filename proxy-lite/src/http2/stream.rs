//! An HTTP/2 stream for its reader and writer: bytes in both directions, as on a connection of its own.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::frame::Code;
use super::session::{ResetCause, Session};

/// An HTTP/2 stream. If it is dropped before both its request and its response have ended, it is reset.
pub(crate) struct Stream {
    session: Rc<RefCell<Session>>,
    id: u32,
}

impl Stream {
    pub(crate) const fn new(session: Rc<RefCell<Session>>, id: u32) -> Self {
        Self { session, id }
    }

    /// Appends received bytes to `input`, first the head as text, and returns their number; 0: the request or response
    /// has ended.
    pub(crate) fn poll_fill(&self, cx: &mut Context<'_>, input: &mut Vec<u8>) -> Poll<io::Result<usize>> {
        let session = &mut *self.session.borrow_mut();
        let Some(stream) = session.streams.get_mut(&self.id) else { return Poll::Ready(Ok(0)) };
        let bytes = stream.input.len();
        if bytes > 0 {
            if input.is_empty() {
                std::mem::swap(input, &mut stream.input);
            } else {
                input.append(&mut stream.input);
            }
            session.credit(self.id, bytes);
            return Poll::Ready(Ok(bytes));
        }
        match stream.reset_cause {
            // A request or response that has ended is complete, even if the stream was reset later.
            _ if stream.has_ended => Poll::Ready(Ok(0)),
            Some(reset_cause) => Poll::Ready(Err(error(reset_cause))),
            None => {
                stream.wait(cx.waker());
                Poll::Pending
            }
        }
    }

    /// Waits until the stream is reset, even if its input has ended.
    pub(crate) fn poll_broken(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let session = &mut *self.session.borrow_mut();
        let Some(stream) = session.streams.get_mut(&self.id) else { return Poll::Ready(error(ResetCause::Locally)) };
        if let Some(reset_cause) = stream.reset_cause {
            return Poll::Ready(error(reset_cause));
        }
        stream.wait(cx.waker());
        Poll::Pending
    }

    /// Whether the request or response that this stream receives has ended, and was read completely with its trailers.
    pub(crate) fn has_ended(&self) -> bool {
        let is_read = |stream: &super::session::Stream| stream.input.is_empty() && stream.trailers.is_none();
        self.session.borrow().streams.get(&self.id).is_none_or(|stream| stream.has_ended && is_read(stream))
    }

    /// Handles a response that timed out. If the connection has received nothing at all since the stream was opened,
    /// the peer is considered gone, and the connection gets no new streams.
    pub(crate) fn on_timeout(&self) {
        let session = &mut *self.session.borrow_mut();
        if session.streams.get(&self.id).is_some_and(|stream| stream.opened_at == session.received) {
            session.drain();
        }
    }

    /// Resets the stream, and tells the peer that the request was not processed and can be sent again.
    pub(crate) fn refuse(&self) {
        self.end_with(Code::Refused);
    }

    /// Takes the received trailers, as lines of text.
    pub(crate) fn trailers(&self) -> Option<Vec<u8>> {
        self.session.borrow_mut().streams.get_mut(&self.id)?.trailers.take()
    }

    /// Writes the head of a request or response to the HTTP/2 stream. `is_whole`: it has no body.
    pub(crate) fn write_head(&self, text: &[u8], is_whole: bool) {
        self.session.borrow_mut().write_head(self.id, text, is_whole);
    }

    /// Writes the head of a request that asks for a WebSocket to the HTTP/2 stream.
    pub(crate) fn write_upgrade(&self, text: &[u8]) {
        self.session.borrow_mut().write_upgrade(self.id, text);
    }

    /// Writes a part of a body to the HTTP/2 stream. `has_ended`: the message ends once all of `bytes` are written.
    pub(crate) fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8], has_ended: bool) -> Poll<io::Result<usize>> {
        let session = &mut *self.session.borrow_mut();
        match session.streams.get(&self.id).map(|stream| (stream.reset_cause, stream.is_finished)) {
            None => Poll::Ready(Err(error(ResetCause::Locally))),
            Some((Some(reset_cause), _)) => Poll::Ready(Err(error(reset_cause))),
            Some((None, true)) => Poll::Ready(Ok(bytes.len())),
            Some((None, false)) => match session.write_data(self.id, bytes, has_ended, cx.waker()) {
                Some(written) => Poll::Ready(Ok(written)),
                None => Poll::Pending,
            },
        }
    }

    /// Ends a request or response on the HTTP/2 stream with its trailers.
    pub(crate) fn write_trailers(&self, lines: &[u8]) {
        self.session.borrow_mut().write_trailers(self.id, lines);
    }

    /// Resets the HTTP/2 stream, so that the peer sees that data is missing.
    pub(crate) fn reset(&self) {
        self.end_with(Code::Internal);
    }

    /// Resets the HTTP/2 stream, unless it was reset already.
    fn end_with(&self, code: Code) {
        let session = &mut *self.session.borrow_mut();
        if session.streams.get(&self.id).is_some_and(|stream| stream.reset_cause.is_none()) {
            session.reset(self.id, code);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.session.borrow_mut().close(self.id);
    }
}

fn error(reset_cause: ResetCause) -> io::Error {
    let (kind, text) = match reset_cause {
        ResetCause::NotProcessed => (io::ErrorKind::ConnectionRefused, "the peer has not processed the request"),
        ResetCause::ByPeer | ResetCause::Locally => (io::ErrorKind::ConnectionReset, "the stream was reset"),
    };
    io::Error::new(kind, text)
}
