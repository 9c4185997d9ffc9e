//! Protects an application behind a TCP listener from overload, if its callers speak HTTP/1. The sidecar changes no byte:
//! it delays the beginning of a request, and closes the connection of one that it sheds.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use memchr::memchr;
use tokio::time::Instant;
use weft_resilience::admission::{CallerId, QUICK};

use super::Next;
use crate::clock;
use crate::conn::{Conn, HalfClose, Observer, Sender, tunnel};
use crate::gate::{Admitted, Gate};
use crate::stats::UpstreamEvent;
use crate::tls::Peer;
use crate::upstream::{PooledConn, Target};

/// A client that ends its side so soon after its request has not given up: it waits for the response.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(50);

pub(super) struct HeldRequests<'a> {
    target: &'a Target,
    gate: &'a Arc<Gate>,
    caller: &'a Peer,
    state: State,
    /// When the latest request went to the application.
    since: Instant,
}

enum State {
    /// The client's next bytes may begin a request.
    Idle,
    /// They do, and have to pass the gate.
    Arrived,
    Admitted(Box<Admitted>),
    Bypassed,
    /// The connection carries something else.
    Unobserved,
}

impl<'a> HeldRequests<'a> {
    /// `None` unless the connection leads from another sidecar to the application.
    pub(super) fn of(target: &'a Target, caller: Option<&'a Peer>) -> Option<Self> {
        Some(Self { target, gate: target.gate()?, caller: caller?, state: State::Idle, since: clock::now() })
    }

    /// Forwards the bytes of both connections. `reconnect` replaces `up` if that was closed while a request was held.
    pub(super) async fn forward(
        mut self,
        down: &mut Conn,
        up: &mut Option<PooledConn>,
        idle: Option<Duration>,
        reconnect: impl AsyncFn(&Conn) -> Option<PooledConn>,
    ) -> Next {
        while let Some(application) = up {
            if tunnel(down, &mut application.conn, idle, HalfClose::Allowed, &mut self).await.is_err() {
                return Next::Reset;
            }
            if !matches!(self.state, State::Arrived) {
                break;
            }

            let Some(admitted) = Box::pin(self.hold(down, up)).await else { break };
            if up.is_none() {
                *up = Box::pin(reconnect(down)).await;
            }
            self.state = State::Admitted(Box::new(admitted));
            self.since = clock::now();
        }

        self.see_end(Sender::Server);
        Next::Close
    }

    /// Waits for the admission of a request. Returns `None` if it is shed, or its client leaves.
    async fn hold(&self, down: &mut Conn, up: &mut Option<PooledConn>) -> Option<Admitted> {
        let arrived = clock::now();
        let mut is_half_closed = false;
        let mut admitting = pin!(self.gate.admit(CallerId::of(&self.caller.id)));

        let admitted = std::future::poll_fn(|cx| {
            if let Poll::Ready(admitted) = admitting.as_mut().poll(cx) {
                if admitted.is_none() {
                    self.target.stats.happened(UpstreamEvent::Shed);
                }
                return Poll::Ready(admitted);
            }

            if let Some(closed) = up.take_if(|up| !is_worth_keeping(cx, &mut up.conn)) {
                self.target.stats.sent(closed.conn.sent);
                self.target.stats.received(closed.conn.received);
            }

            if !is_half_closed {
                ready!(down.poll_closed(cx));
                is_half_closed = clock::now() < arrived + HALF_CLOSE_WITHIN;
            }
            if is_half_closed { down.poll_reset(cx).map(|_| None) } else { Poll::Ready(None) }
        });
        admitted.await
    }

    /// Ends the wait for a response, and returns the request's admission.
    fn end_wait(&mut self, next: State) -> Option<Box<Admitted>> {
        match std::mem::replace(&mut self.state, next) {
            State::Admitted(admitted) => return Some(admitted),
            State::Bypassed => self.gate.note_bypassed(clock::now().saturating_duration_since(self.since)),
            State::Idle | State::Arrived | State::Unobserved => {}
        }
        None
    }
}

impl Observer for HeldRequests<'_> {
    fn poll_see(&mut self, _: &mut Context<'_>, sender: Sender, bytes: &[u8]) -> Poll<()> {
        match (sender, &self.state) {
            (Sender::Client, State::Idle) if !is_request(bytes) => self.state = State::Unobserved,
            (Sender::Client, State::Idle) if self.gate.is_bypassed() => {
                self.state = State::Bypassed;
                self.since = clock::now();
            }
            (Sender::Client, State::Idle | State::Arrived) => {
                self.state = State::Arrived;
                return Poll::Pending;
            }
            (Sender::Server, State::Admitted(_) | State::Bypassed) if !bytes.starts_with(b"HTTP/1.1 100") => {
                if let Some(admitted) = self.end_wait(State::Idle) {
                    admitted.answered();
                }
            }
            // The time of an upload is not the application's.
            (Sender::Client, State::Admitted(_)) if clock::now() > self.since + QUICK => {
                if let Some(admitted) = self.end_wait(State::Bypassed) {
                    admitted.excuse();
                }
            }
            (Sender::Client | Sender::Server, _) => {}
        }
        Poll::Ready(())
    }

    fn see_end(&mut self, sender: Sender) {
        if sender == Sender::Client && clock::now() < self.since + HALF_CLOSE_WITHIN {
            return;
        }

        if let Some(admitted) = self.end_wait(State::Unobserved)
            && sender == Sender::Server
        {
            admitted.excuse();
        }
    }

    fn takes_over(&mut self) -> bool {
        matches!(self.state, State::Arrived)
    }
}

/// Whether a held request should keep its connection to the application. An unused one would occupy a worker of a
/// synchronous server. A used one may carry a session, until the application closes it as idle.
fn is_worth_keeping(cx: &mut Context<'_>, application: &mut Conn) -> bool {
    application.received > 0 && (application.poll_closed(cx).is_pending() || !application.input.is_empty())
}

/// Whether bytes begin with the first line of an HTTP/1 request.
fn is_request(bytes: &[u8]) -> bool {
    let Some(end) = memchr(b'\r', bytes) else { return false };
    bytes[0].is_ascii_uppercase() && (bytes[..end].ends_with(b" HTTP/1.1") || bytes[..end].ends_with(b" HTTP/1.0"))
}
