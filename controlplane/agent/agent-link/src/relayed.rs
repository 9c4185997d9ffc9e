//! Keeps the unread responses of an agent's clients from blocking its connection to a server.
//!
//! All streams share the connection's HTTP/2 window, and a response that nobody reads keeps its part of it. If the window
//! filled up, heartbeats and the responses for other clients would stop too. So a response is parked here whenever it
//! waits for its client, and above a limit, the one that has waited longest is cancelled.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

/// How much of one response a server may send ahead.
pub(crate) const WINDOW: u32 = 1 << 20;

/// The same for all responses. Parked ones can take only half of it.
pub(crate) const CONNECTION_WINDOW: u32 = 256 * WINDOW;
const PARKED_BYTES_MAX: u64 = CONNECTION_WINDOW as u64 / 2;

/// The responses that an agent is passing on. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RelayedBodies(Arc<Mutex<Parked>>);

#[derive(Default)]
struct Parked {
    /// Each body with the bytes that it can hold, by its ticket. The oldest comes first.
    bodies: BTreeMap<u64, (Body, u64)>,
    bytes: u64,
    last_ticket: u64,
}

struct Relayed {
    all: RelayedBodies,
    /// The body while it waits for the server; otherwise it is parked under `ticket`.
    reading: Option<Body>,
    ticket: u64,
    remaining: SizeHint,
}

impl RelayedBodies {
    /// Wraps the body of a server's response. The result fails if it is cancelled.
    pub(crate) fn relay(&self, body: Body) -> Body {
        let mut relayed = Relayed { all: self.clone(), reading: None, ticket: 0, remaining: SizeHint::new() };
        relayed.wait_for_client(body);
        Body::new(relayed)
    }
}

impl Parked {
    fn insert(&mut self, body: Body) -> u64 {
        let bytes = body.size_hint().upper().unwrap_or(u64::MAX).min(WINDOW.into());
        self.bytes += bytes;
        while self.bytes > PARKED_BYTES_MAX
            && let Some((_, (_, freed))) = self.bodies.pop_first()
        {
            self.bytes -= freed;
        }

        self.last_ticket += 1;
        self.bodies.insert(self.last_ticket, (body, bytes));
        self.last_ticket
    }

    fn remove(&mut self, ticket: u64) -> Option<Body> {
        let (body, bytes) = self.bodies.remove(&ticket)?;
        self.bytes -= bytes;
        Some(body)
    }
}

impl Relayed {
    fn wait_for_client(&mut self, body: Body) {
        self.remaining = body.size_hint();
        if body.is_end_stream() {
            self.reading = Some(body);
        } else {
            self.ticket = self.all.0.lock().insert(body);
        }
    }

    fn take(&mut self) -> Option<Body> {
        self.reading.take().or_else(|| self.all.0.lock().remove(self.ticket))
    }
}

impl HttpBody for Relayed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(mut body) = self.take() else {
            return Poll::Ready(Some(Err(axum::Error::new("too many responses are unread, and this was the oldest"))));
        };

        let polled = Pin::new(&mut body).poll_frame(context);
        if matches!(polled, Poll::Ready(Some(Ok(_)))) {
            self.wait_for_client(body);
        } else {
            self.reading = Some(body);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.reading.as_ref().is_some_and(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining
    }
}

impl Drop for Relayed {
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{FutureExt as _, stream};
    use http_body_util::BodyExt as _;

    use super::*;

    #[test]
    fn only_the_responses_that_have_been_unread_longest_are_cancelled() {
        let all = RelayedBodies::default();
        let endless = || all.relay(Body::from_stream(stream::repeat(Ok::<_, Infallible>("a"))));
        let can_read = |body: &mut Body| body.frame().now_or_never().unwrap().unwrap().is_ok();

        let mut idle = all.relay(Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()));
        assert!(idle.frame().now_or_never().is_none());
        let mut read = endless();
        let mut unread = Vec::new();
        for _ in 0..200 {
            unread.push(endless());
            assert!(can_read(&mut read));
        }

        assert!(idle.frame().now_or_never().is_none());
        assert_eq!(unread.iter_mut().position(can_read), Some(200 - 127));
        drop((read, unread));
        assert_eq!(all.0.lock().bytes, 0);
    }

    #[test]
    fn small_responses_count_with_their_length_and_keep_it() {
        let all = RelayedBodies::default();
        let mut bodies = Vec::from_iter((0..1000).map(|_| all.relay(Body::from("true"))));

        assert_eq!(bodies[0].size_hint().exact(), Some(4));
        assert!(bodies[0].frame().now_or_never().unwrap().unwrap().is_ok());
        assert!(bodies[0].is_end_stream());
    }
}
