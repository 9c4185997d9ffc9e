//! Forwards one body, of a request or a response, from one connection to another, in the framing that the receiver needs.

use std::io::{self, Write as _};
use std::task::{Context, Poll, ready};

use super::grpc_bridge;
use super::replay::Replay;
use crate::buffer;
use crate::conn::Conn;
use crate::http1::ParseError;
use crate::http1::body::{Body, Framing};
use crate::http1::grpc_web::Translation;
use crate::http2;

/// The maximum number of bytes of a body that are gathered before they are written.
const GATHER_MAX: usize = 64 << 10;

/// The body of a request or response that is being forwarded.
pub(super) struct Transfer {
    pub(super) body: Body,
    pub(super) framing: Framing,
    /// The number of bytes of the body that were forwarded.
    pub(super) carried: u64,
    pub(super) carried_max: u64,
    pub(super) trailers: Option<Vec<u8>>,
    /// The head of a gRPC response for an HTTP/1.1 client, which has to wait for the end of the body.
    pub(super) held_back: Option<Vec<u8>>,
    /// `None` unless the client speaks gRPC-Web.
    pub(super) translation: Option<Box<Translation>>,
    /// The bytes of an upgraded connection follow.
    pub(super) stays_open: bool,
}

/// The connection that failed while a body was forwarded: the one that is read, or the one that is written to.
pub(super) enum Side {
    Reader(io::Error),
    /// The connection that is read has an invalid body.
    Invalid(ParseError),
    /// The connection that is read has a body above the limit.
    TooLarge,
    Writer(io::Error),
}

impl Transfer {
    pub(super) const fn new(body: Body, framing: Framing) -> Self {
        Self {
            body,
            framing,
            carried: 0,
            carried_max: u64::MAX,
            trailers: None,
            held_back: None,
            translation: None,
            stays_open: false,
        }
    }

    /// Forwards the part of the body that has arrived; ready once the whole body has been written. `replay` keeps a copy
    /// of the received bytes.
    ///
    /// While a response head is `held_back` for a gRPC client on HTTP/1.1, the whole body is buffered, so that the
    /// status from the trailers can go into that head.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Conn,
        to: &mut Conn,
        mut replay: Option<&mut Replay>,
    ) -> Poll<Result<(), Side>> {
        loop {
            // Move what has been received to the output buffer.
            let output_max = if self.held_back.is_some() { grpc_bridge::BODY_MAX } else { GATHER_MAX };
            let mut needs_input = from.input.is_empty();
            while !self.body.is_done() && !needs_input && to.output.len() < output_max {
                let taken = self.take(from, to, replay.as_deref_mut()).map_err(Side::Invalid)?;
                if self.carried > self.carried_max {
                    // Neither the endpoint nor a mirror may get the request as a complete one.
                    to.output.clear();
                    if let Some(replay) = replay {
                        replay.lose();
                    }
                    return Poll::Ready(Err(Side::TooLarge));
                }
                needs_input = taken == 0 || from.input.is_empty();
            }

            // The last bytes of an HTTP/2 stream arrive together with its end, so there is nothing more to wait for.
            if needs_input && self.body == Body::UntilEnd && from.stream().is_some_and(http2::Stream::has_ended) {
                self.end(from, to, replay.as_deref_mut()).map_err(Side::Reader)?;
            }

            if self.body.is_done() {
                if let Some(head) = self.held_back.take() {
                    to.output = grpc_bridge::response(&head, &to.output, self.trailers.as_deref().unwrap_or_default());
                }
                let written = if self.stays_open { to.poll_flush(cx) } else { to.poll_end(cx) };
                return written.map_err(Side::Writer);
            }

            // Write before reading more, so that a slow receiver slows down the sender. A body that is held back
            // cannot be written yet, and has to fit into the buffer.
            if self.held_back.is_none() {
                ready!(to.poll_flush(cx)).map_err(Side::Writer)?;
            } else if to.output.len() >= output_max {
                return Poll::Ready(Err(Side::Reader(io::ErrorKind::FileTooLarge.into())));
            }
            if needs_input && ready!(from.poll_fill(cx)).map_err(Side::Reader)? == 0 {
                self.end(from, to, replay.as_deref_mut()).map_err(Side::Reader)?;
            }
        }
    }

    /// Moves the received part of the body from the input of `from` to the output of `to`, in the framing that `to`
    /// needs. `replay` gets a copy. Returns the number of input bytes that were consumed.
    fn take(&mut self, from: &mut Conn, to: &mut Conn, replay: Option<&mut Replay>) -> Result<usize, ParseError> {
        if self.translation.is_some() {
            return self.take_translated(from, to, replay);
        }

        let length = from.input.len();
        if to.output.is_empty() && self.framing != Framing::Chunks && self.body.take_whole(length) {
            // All of the input belongs to the body, so the buffer is handed over instead of copied.
            if let Some(replay) = replay {
                replay.keep(&from.input, self.body.is_done());
            }
            buffer::put_back(std::mem::replace(&mut to.output, std::mem::take(&mut from.input)));
            self.carried += length as u64;
            return Ok(length);
        }

        buffer::prepare(&mut to.output);
        if self.framing == Framing::Chunks {
            // Writing to a vector cannot fail.
            let _ = write!(to.output, "{:x}\r\n", from.input.len());
        }
        let (taken, carried) = self.body.take(&from.input, &mut to.output, self.framing == Framing::Plain)?;
        self.carried += carried as u64;
        if self.framing == Framing::Chunks {
            to.output.extend_from_slice(b"\r\n");
        }

        if let Some(replay) = replay {
            replay.keep(from.input.get(..taken).unwrap_or_default(), self.body.is_done());
        }
        from.consume(taken);
        Ok(taken)
    }

    /// Like [`Self::take`], for a body that is translated from or to gRPC-Web.
    #[cold]
    fn take_translated(
        &mut self,
        from: &mut Conn,
        to: &mut Conn,
        replay: Option<&mut Replay>,
    ) -> Result<usize, ParseError> {
        let mut content = Vec::new();
        let (taken, carried) = self.body.take(&from.input, &mut content, true)?;
        self.carried += carried as u64;
        self.write_translated(&content, to)?;

        if let Some(replay) = replay {
            replay.keep(from.input.get(..taken).unwrap_or_default(), self.body.is_done());
        }
        from.consume(taken);
        Ok(taken)
    }

    /// Writes the translation of the next content, and once the body is complete, that of its trailers.
    #[cold]
    fn write_translated(&mut self, content: &[u8], to: &mut Conn) -> Result<(), ParseError> {
        let Some(translation) = &mut self.translation else { return Ok(()) };
        let mut bytes = translation.part(content)?;
        if self.body.is_done() {
            bytes.to_mut().extend(translation.end(self.trailers.as_deref())?);
        }

        buffer::prepare(&mut to.output);
        // An empty chunk would end the body.
        if self.framing == Framing::Chunks && !bytes.is_empty() {
            let _ = write!(to.output, "{:x}\r\n", bytes.len());
            to.output.extend_from_slice(&bytes);
            to.output.extend_from_slice(b"\r\n");
        } else {
            to.output.extend_from_slice(&bytes);
        }
        Ok(())
    }

    /// Ends the forwarded body after its sender has ended the connection or stream.
    fn end(&mut self, from: &Conn, to: &mut Conn, replay: Option<&mut Replay>) -> io::Result<()> {
        self.body.end().map_err(|wrong| io::Error::new(io::ErrorKind::UnexpectedEof, wrong))?;

        self.trailers = from.stream().and_then(http2::Stream::trailers);
        if self.translation.is_some() {
            self.write_translated(&[], to).map_err(io::Error::other)?;
        } else {
            // Only HTTP/2 gets trailers: in HTTP/1.1, they could hold headers that clients must not set.
            to.trailers = if to.stream().is_some() { self.trailers.clone() } else { None };
        }
        if self.framing == Framing::Chunks {
            to.output.extend_from_slice(b"0\r\n\r\n");
        }

        match replay {
            // The stream does not deliver its trailers again.
            Some(replay) if self.trailers.is_some() => replay.lose(),
            Some(replay) => replay.keep(&[], true),
            None => {}
        }
        Ok(())
    }
}
