//! Keeps the unread responses of an agent's clients from blocking its connection to a server.
//!
//! All streams share the connection's HTTP/2 window, and a response that nobody reads keeps its part of it. If the window
//! filled up, heartbeats and the responses for other clients would stop too. So a response is parked here whenever it
//! waits for its client. Above a limit, the client that holds the most loses the response that has waited longest.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use http::request::Parts;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use weft_host::forwarded::Caller;

use crate::message::TOKEN;

/// How much of one response a server may send ahead.
pub(crate) const WINDOW: u32 = 1 << 20;

/// The same for all responses. Parked ones can take only half of it.
pub(crate) const CONNECTION_WINDOW: u32 = 256 * WINDOW;
const PARKED_BYTES_MAX: u64 = CONNECTION_WINDOW as u64 / 2;

/// The responses that an agent is passing on. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RelayedBodies(Arc<Mutex<Parked>>);

/// The client that a response counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Recipient {
    /// The hash of a token's secret.
    Token(u64),
    Address(Option<IpAddr>),
}

impl Recipient {
    pub(crate) fn of(head: &Parts) -> Self {
        match token(head) {
            Some(secret) => Self::Token(BuildHasherDefault::<DefaultHasher>::default().hash_one(secret)),
            None => Self::Address(head.extensions.get::<Caller>().map(|caller| caller.0)),
        }
    }
}

/// The token that the server will use. `None` also if escapes may hide it, or each spelling would count as a client.
fn token(head: &Parts) -> Option<&str> {
    let query = head.uri.query().unwrap_or_default();
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let (name, in_query) = pairs.find(|(name, _)| *name == "token" || name.contains('%')).unwrap_or_default();
    if name.contains('%') || in_query.contains('%') {
        return None;
    }

    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut words = header("authorization").split_whitespace();
    let is_bearer = words.next().is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer"));
    let bearer = if is_bearer { words.next().unwrap_or_default() } else { "" };
    [in_query, header(TOKEN), bearer].into_iter().find(|secret| !secret.is_empty())
}

#[derive(Default)]
struct Parked {
    shares: BTreeMap<Recipient, Share>,
    bytes: u64,
    last_ticket: u64,
}

/// The parked responses of one client. There is at least one.
#[derive(Default)]
struct Share {
    /// Each body with the bytes that it can hold, by its ticket. The one that has been unread longest comes first.
    bodies: BTreeMap<u64, (Body, u64)>,
    bytes: u64,
}

struct Relayed {
    all: RelayedBodies,
    recipient: Recipient,
    /// The body while it waits for the server; otherwise it is parked under `ticket`.
    reading: Option<Body>,
    ticket: u64,
    remaining: SizeHint,
}

impl RelayedBodies {
    /// Wraps the body of a server's response. The result fails if it is cancelled.
    pub(crate) fn relay(&self, recipient: Recipient, body: Body) -> Body {
        let mut relayed =
            Relayed { all: self.clone(), recipient, reading: None, ticket: 0, remaining: SizeHint::new() };
        relayed.wait_for_client(body);
        Body::new(relayed)
    }
}

impl Parked {
    fn insert(&mut self, recipient: Recipient, body: Body) -> u64 {
        let bytes = body.size_hint().upper().unwrap_or(u64::MAX).min(WINDOW.into());
        self.last_ticket += 1;
        let share = self.shares.entry(recipient).or_default();
        share.bodies.insert(self.last_ticket, (body, bytes));
        share.bytes += bytes;
        self.bytes += bytes;

        while self.bytes > PARKED_BYTES_MAX
            && let Some((owner, ticket)) = self.next_to_cancel()
        {
            drop(self.remove(owner, ticket));
        }
        self.last_ticket
    }

    /// The response that has been unread longest among those of the clients that hold the most.
    fn next_to_cancel(&self) -> Option<(Recipient, u64)> {
        let oldest = |share: &Share| share.bodies.keys().next().copied();
        let (owner, share) = self.shares.iter().max_by_key(|&(_, share)| (share.bytes, Reverse(oldest(share))))?;
        Some((*owner, oldest(share)?))
    }

    fn remove(&mut self, recipient: Recipient, ticket: u64) -> Option<Body> {
        let share = self.shares.get_mut(&recipient)?;
        let (body, bytes) = share.bodies.remove(&ticket)?;
        share.bytes -= bytes;
        self.bytes -= bytes;
        if share.bodies.is_empty() {
            self.shares.remove(&recipient);
        }
        Some(body)
    }
}

impl Relayed {
    fn wait_for_client(&mut self, body: Body) {
        self.remaining = body.size_hint();
        if body.is_end_stream() {
            self.reading = Some(body);
        } else {
            self.ticket = self.all.0.lock().insert(self.recipient, body);
        }
    }

    fn take(&mut self) -> Option<Body> {
        self.reading.take().or_else(|| self.all.0.lock().remove(self.recipient, self.ticket))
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

    const CLIENT: Recipient = Recipient::Token(1);

    #[test]
    fn only_the_client_that_holds_the_most_loses_responses() {
        let all = RelayedBodies::default();
        let endless = |recipient| all.relay(recipient, Body::from_stream(stream::repeat(Ok::<_, Infallible>("a"))));
        let can_read = |body: &mut Body| body.frame().now_or_never().unwrap().unwrap().is_ok();

        let mut slow = endless(Recipient::Token(2));
        let mut unread = Vec::from_iter((0..200).map(|_| endless(CLIENT)));

        assert!(can_read(&mut slow));
        assert_eq!(unread.iter_mut().position(can_read), Some(200 - 127));
        drop((slow, unread));
        assert!(all.0.lock().shares.is_empty());
    }

    #[test]
    fn a_client_is_known_by_its_token_or_else_its_address() {
        let address = IpAddr::from([127, 0, 0, 1]);
        let of = |target: &str, name: &str, value: &str| {
            let request = http::Request::get(target).header(name, value).extension(Caller(address));
            Recipient::of(&request.body(()).unwrap().into_parts().0)
        };

        let client = of("/", TOKEN, "a");
        assert_ne!(of("/", TOKEN, "b"), client);
        assert_eq!(of("/?filter=%20&token=a", TOKEN, "b"), client);
        assert_eq!(of("/", "authorization", "bearer  a"), client);
        for (target, value) in [("/", ""), ("/?token=%61", "b"), ("/?%74oken=a", "b")] {
            assert_eq!(of(target, TOKEN, value), Recipient::Address(Some(address)));
        }
    }

    #[test]
    fn only_the_responses_that_have_been_unread_longest_are_cancelled() {
        let all = RelayedBodies::default();
        let endless = || all.relay(CLIENT, Body::from_stream(stream::repeat(Ok::<_, Infallible>("a"))));
        let can_read = |body: &mut Body| body.frame().now_or_never().unwrap().unwrap().is_ok();

        let mut idle = all.relay(CLIENT, Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()));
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
        let mut bodies = Vec::from_iter((0..1000).map(|_| all.relay(CLIENT, Body::from("true"))));

        assert_eq!(bodies[0].size_hint().exact(), Some(4));
        assert!(bodies[0].frame().now_or_never().unwrap().unwrap().is_ok());
        assert!(bodies[0].is_end_stream());
    }
}
