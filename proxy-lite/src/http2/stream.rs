//! An HTTP/2 stream for its reader and writer: bytes in both directions, as on a connection of its own.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use super::frame::Code;
use super::session::{ResetCause, Session};
use crate::{buffer, clock};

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
        let mut piece = session.read(self.id, clock::now());
        if let bytes @ 1.. = piece.len() {
            if input.is_empty() {
                std::mem::swap(input, &mut piece);
            } else {
                input.extend_from_slice(&piece);
            }
            buffer::put_back(piece);
            return Poll::Ready(Ok(bytes));
        }
        let Some(stream) = session.streams.get_mut(&self.id) else { return Poll::Ready(Ok(0)) };
        match stream.reset_cause {
            // A request or response that has ended is complete, even if the stream was reset later.
            _ if stream.has_ended => Poll::Ready(Ok(0)),
            Some(reset_cause) => Poll::Ready(Err(error(reset_cause))),
            None => {
                stream.wait_to_read(cx.waker());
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
        stream.wait_to_read(cx.waker());
        Poll::Pending
    }

    /// Waits until the stream is reset before the end of the message that it receives.
    pub(crate) fn poll_cut(&self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let has_ended = self.session.borrow().streams.get(&self.id).is_some_and(|stream| stream.has_ended);
        if has_ended { Poll::Pending } else { self.poll_broken(cx) }
    }

    /// The number of bytes of the received body that have not arrived yet; `None`: its length is unknown.
    pub(crate) fn missing_bytes(&self) -> Option<u64> {
        self.session
            .borrow()
            .streams
            .get(&self.id)
            .and_then(|stream| if stream.has_ended { Some(0) } else { stream.left })
    }

    /// The memory of the stream's buffers; `with_window`: once the peer has sent all that it may.
    pub(crate) fn memory(&self, with_window: bool) -> usize {
        self.session.borrow().streams.get(&self.id).map_or(0, |stream| {
            let may_come = (stream.input.left.max(0) as u64).min(stream.left.unwrap_or(u64::MAX));
            stream.memory() + if with_window && !stream.has_ended { may_come as usize } else { 0 }
        })
    }

    /// Whether a part of the body waits for its turn or for a window.
    pub(crate) fn is_sending(&self) -> bool {
        self.session.borrow().streams.get(&self.id).is_some_and(super::session::Stream::is_sending)
    }

    /// Waits until the head of the response has arrived.
    pub(crate) fn poll_answered(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let has_head = self.session.borrow().streams.get(&self.id).is_some_and(|stream| stream.has_head);
        if has_head { Poll::Ready(Ok(())) } else { self.poll_broken(cx).map(Err) }
    }

    /// Whether the request or response that this stream receives has ended, and was read completely with its trailers.
    pub(crate) fn has_ended(&self) -> bool {
        let is_read = |stream: &super::session::Stream| stream.input.is_empty() && stream.trailers.is_none();
        self.session.borrow().streams.get(&self.id).is_none_or(|stream| stream.has_ended && is_read(stream))
    }

    /// Handles a response that timed out. If the connection has received nothing at all since the stream was opened,
    /// the peer is considered gone, the connection gets no new streams, and the result is `true`.
    pub(crate) fn on_timeout(&self) -> bool {
        self.session.borrow_mut().drain_if_silent(self.id)
    }

    /// Whether the peer accepts a head of this size.
    pub(crate) fn accepts_head(&self, text: &[u8]) -> bool {
        self.session.borrow().accepts_head(text)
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

    /// Waits until the stream has sent what it was given, takes `part` of a body, and waits until that is sent, too.
    /// `is_last`: the message ends with it.
    pub(crate) fn poll_send(&self, cx: &mut Context<'_>, part: &mut Vec<u8>, is_last: bool) -> Poll<io::Result<()>> {
        let session = &mut *self.session.borrow_mut();
        let mut has_more = is_last || !part.is_empty();
        loop {
            let Some(stream) = session.streams.get_mut(&self.id) else {
                return Poll::Ready(Err(error(ResetCause::Locally)));
            };
            match stream.reset_cause {
                _ if stream.is_finished => {
                    part.clear();
                    return Poll::Ready(Ok(()));
                }
                Some(reset_cause) if has_more || stream.is_sending() => return Poll::Ready(Err(error(reset_cause))),
                None if stream.is_sending() => {
                    stream.wait_to_write(cx.waker());
                    return Poll::Pending;
                }
                None if has_more => session.send(self.id, std::mem::take(part), is_last),
                Some(_) | None => return Poll::Ready(Ok(())),
            }
            has_more = false;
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
            session.abort(self.id, code);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let session = &mut *self.session.borrow_mut();
        session.close(self.id);
        session.last_closed = clock::now();
    }
}

fn error(reset_cause: ResetCause) -> io::Error {
    let (kind, text) = match reset_cause {
        ResetCause::NotProcessed => (io::ErrorKind::ConnectionRefused, "the peer has not processed the request"),
        ResetCause::Invalid => (io::ErrorKind::InvalidData, "the peer has sent an invalid or too large message"),
        ResetCause::ByPeer | ResetCause::Locally => (io::ErrorKind::ConnectionReset, "the stream was reset"),
    };
    io::Error::new(kind, text)
}
