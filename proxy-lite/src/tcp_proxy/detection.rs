//! Detects the protocol of a connection from the bytes that pass. The connection to the endpoint exists before, and no byte is
//! changed.
//!
//! | first bytes | what happens |
//! |---|---|
//! | the preface of HTTP/2, in one piece | the proxy serves the client itself |
//! | a request of HTTP/1 | the bytes pass, and the requests are counted; between two, the client can leave a sick endpoint |
//! | a `SETTINGS` frame of the server | it waits for the client's first bytes, which a client of HTTP/2 sends unasked |
//! | anything else | the bytes pass unseen |

use std::cell::Cell;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, Sleep, sleep};
use weft_names::detection::Detected;

use super::Next;
use super::outcomes::Outcomes;
use crate::access_log::Entry;
use crate::access_log::agent::{self, RequestLine};
use crate::clock;
use crate::conn::{Conn, HalfClose, Observer, Sender, is_preface, tunnel};
use crate::http1::exchanges::Exchanges;
use crate::listener::ListenerHandle;
use crate::stats::UpstreamEvent;
use crate::upstream::Target;

/// How long the greeting of a server is held back if it looks like that of HTTP/2.
const SETTINGS_HOLD: Duration = Duration::from_secs(1);

/// A connection has failed if the called sidecar ends it within this time, before the client does and without a byte.
const AT_ONCE: Duration = Duration::from_secs(1);

pub(super) struct Detection<'a> {
    target: &'a Target,
    current: &'a ListenerHandle,
    /// `None`: the detection is off, and the proxy only reports the protocol.
    carries_http: Option<&'a Cell<bool>>,
    state: State,
    is_taken_over: bool,
    first_end: Option<FirstEnd>,
    pub(super) outcomes: Option<Box<Outcomes>>,
    /// The client's next request is held back, because it should go to another endpoint.
    is_moving: bool,
}

/// Which side of a connection has ended first, and when.
#[derive(Clone, Copy)]
struct FirstEnd {
    sender: Sender,
    at: Instant,
    /// The connection carried HTTP/1 requests, so its unanswered ones are already counted as failed.
    is_counted: bool,
}

enum State {
    /// No byte has passed. The timer runs while the server's `SETTINGS` wait.
    Silent(Option<Pin<Box<Sleep>>>),
    /// The client has got these `SETTINGS`, so the proxy cannot serve it any more.
    Greeted,
    Http1(Box<Http1>),
    Http2,
    Unobserved,
}

struct Http1 {
    exchanges: Exchanges<Request>,
    has_request: bool,
    has_client_ended: bool,
}

struct Request {
    begun: Instant,
    tapped: Option<Box<RequestLine>>,
}

impl<'a> Detection<'a> {
    pub(super) fn new(target: &'a Target, current: &'a ListenerHandle, carries_http: Option<&'a Cell<bool>>) -> Self {
        let is_wanted = carries_http.is_some() || target.cluster.transport.is_some();
        let state = if is_wanted { State::Silent(None) } else { State::Unobserved };
        Self {
            target,
            current,
            carries_http,
            state,
            is_taken_over: false,
            first_end: None,
            outcomes: None,
            is_moving: false,
        }
    }

    /// Counts a connection that has reached no endpoint as a failed request, if the others carry requests.
    pub(super) fn not_forwarded(&self) {
        if self.carries_http.is_some() && self.target.stats.carries_http() {
            self.target.stats.happened(UpstreamEvent::Unanswered);
        }
    }

    /// Passes the bytes of both connections on. A change of the listener wakes the task of each connection.
    pub(super) async fn forward(&mut self, down: &mut Conn, up: &mut Conn, idle: Option<Duration>) -> Next {
        let begun = clock::now();
        let received = up.received;
        let ended = tunnel(down, up, idle, HalfClose::Allowed, self).await;

        // A sidecar that refuses a connection closes it immediately, without sending a byte.
        if let Some(FirstEnd { sender: Sender::Server, at, is_counted }) = self.first_end
            && at - begun < AT_ONCE
            && up.received == received
            && self.target.cluster.transport.is_some()
        {
            self.target.stats.happened(UpstreamEvent::Closed);
            if !is_counted {
                self.not_forwarded();
            }
        }

        match ended {
            Ok(()) if self.is_taken_over && self.is_moving && !self.current.is_outdated() => Next::Moves,
            Ok(()) if self.is_taken_over && !self.current.is_outdated() => Next::Streams,
            Ok(()) if self.is_taken_over => Next::Requests,
            Ok(()) => Next::Close,
            Err(_) => Next::Reset,
        }
    }

    /// Classifies the connection by its first bytes, as in the table of this module. `Pending` holds the bytes back.
    fn poll_first(&mut self, cx: &mut Context<'_>, sender: Sender, bytes: &[u8]) -> Poll<()> {
        // The proxy may terminate HTTP/2 itself only if detection is on and the cluster uses the mesh's mutual TLS.
        let may_serve = self.carries_http.is_some() && self.target.cluster.transport.is_some();
        match (sender, &mut self.state) {
            // Delay the server's SETTINGS, so that the client's preface can arrive first. Once the client has them
            // (`Greeted`), the proxy can no longer take the connection over.
            (Sender::Server, State::Silent(held)) if may_serve && is_settings(bytes) => {
                ready!(held.get_or_insert_with(|| Box::pin(sleep(SETTINGS_HOLD))).as_mut().poll(cx));
                self.state = State::Greeted;
            }
            (Sender::Server, State::Silent(_)) if is_settings(bytes) => self.state = State::Greeted,
            (Sender::Server, State::Greeted) => {}
            (Sender::Server, _) => self.end(Some(Detected::Tcp)),

            (Sender::Client, State::Silent(_)) if may_serve && is_preface(bytes) == Some(true) => {
                if let Some(flag) = self.carries_http {
                    flag.set(true);
                }
                // Leave the preface in the input, for the proxy's HTTP/2 server.
                self.state = State::Http2;
                return Poll::Pending;
            }
            (Sender::Client, _) if bytes.starts_with(b"PRI * HTTP/2") => self.end(Some(Detected::Http2)),
            (Sender::Client, _) => {
                let first = Http1 { exchanges: Exchanges::new(), has_request: false, has_client_ended: false };
                self.state = State::Http1(Box::new(first));
                self.see_http1(sender, bytes);
            }
        }
        Poll::Ready(())
    }

    /// Counts the HTTP/1 requests and responses in these bytes. The observation ends if they are not HTTP/1, or after
    /// the first request if the protocol is only reported.
    fn see_http1(&mut self, sender: Sender, bytes: &[u8]) {
        let Self { state: State::Http1(http1), target, carries_http, .. } = self else { return };
        let Http1 { exchanges, has_request, .. } = &mut **http1;
        let read = match sender {
            Sender::Client => exchanges.of_client(bytes, |method, path| {
                *has_request = true;
                target.stats.detected(Detected::Http);
                if let Some(flag) = carries_http {
                    flag.set(true);
                }
                let is_tapped = agent::is_sampled(Some(&target.cluster.name));
                let tapped = is_tapped.then(|| Box::new(RequestLine::new(method.as_bytes(), path.as_bytes())));
                Request { begun: clock::now(), tapped }
            }),
            Sender::Server => exchanges.of_server(bytes, |request, status| request.end(target, status)),
        };

        let has_request = *has_request;
        if read.is_err() || (has_request && carries_http.is_none()) {
            self.end((!has_request).then_some(Detected::Tcp));
        }
    }

    /// Ends the observation. Returns the number of requests without a response.
    fn take_unanswered(&mut self) -> usize {
        let State::Http1(http1) = std::mem::replace(&mut self.state, State::Unobserved) else { return 0 };
        let (begun, unanswered) = http1.exchanges.end();
        if let Some((request, status)) = begun {
            request.end(self.target, status);
        }
        // A server may end the connection because its client has given up.
        if http1.has_client_ended { 0 } else { unanswered }
    }

    fn end(&mut self, detected: Option<Detected>) {
        self.take_unanswered();
        if let Some(protocol) = detected {
            self.target.stats.detected(protocol);
        }
    }
}

impl Observer for Detection<'_> {
    fn poll_see(&mut self, cx: &mut Context<'_>, sender: Sender, bytes: &[u8]) -> Poll<()> {
        let was_http = matches!(self.state, State::Http1(_));
        let begins_request =
            matches!(&self.state, State::Http1(http1) if sender == Sender::Client && http1.exchanges.is_idle());
        self.is_moving = begins_request
            && !self.current.is_over()
            && self.outcomes.as_ref().is_some_and(|outcomes| outcomes.should_move());
        if self.is_moving {
            return Poll::Pending;
        }

        match self.state {
            State::Silent(_) | State::Greeted => ready!(self.poll_first(cx, sender, bytes)),
            State::Http1(_) => self.see_http1(sender, bytes),
            State::Http2 => return Poll::Pending,
            State::Unobserved => {}
        }

        match (&mut self.outcomes, sender) {
            (Some(outcomes), Sender::Client) => outcomes.of_client(bytes.len(), begins_request),
            (Some(outcomes), Sender::Server) => outcomes.of_server(bytes, was_http),
            (None, _) => {}
        }
        Poll::Ready(())
    }

    fn see_end(&mut self, sender: Sender) {
        let is_counted = matches!(self.state, State::Http1(_));
        if let Some(outcomes) = &mut self.outcomes {
            outcomes.see_end(sender, is_counted);
        }
        self.first_end.get_or_insert(FirstEnd { sender, at: clock::now(), is_counted });

        match (sender, &mut self.state) {
            (Sender::Client, State::Http1(http1)) => http1.has_client_ended = true,
            (Sender::Client | Sender::Server, _) => {
                for _ in 0..self.take_unanswered() {
                    self.target.stats.happened(UpstreamEvent::Unanswered);
                }
            }
        }
    }

    fn needs_bytes(&self) -> bool {
        !matches!(self.state, State::Unobserved)
            || self.outcomes.as_ref().is_some_and(|outcomes| outcomes.needs_bytes())
    }

    fn takes_over(&mut self) -> bool {
        let is_declared = || self.carries_http.is_some() && self.current.is_outdated();
        self.is_taken_over = match &self.state {
            State::Http2 => true,
            State::Silent(_) => is_declared(),
            State::Http1(http1) => self.is_moving || (is_declared() && http1.exchanges.is_idle()),
            State::Greeted | State::Unobserved => false,
        };
        self.is_taken_over
    }
}

impl Drop for Detection<'_> {
    /// Counts a response that the end of the connection has interrupted.
    fn drop(&mut self) {
        self.end(None);
    }
}

impl Request {
    fn end(self, target: &Target, status: u16) {
        let duration = clock::now() - self.begun;
        target.stats.answered(status);
        target.stats.took(status, duration);
        if let Some(line) = self.tapped {
            let cluster = Some(target.cluster.name.as_str());
            let details = Some("via_upstream");
            let entry = Entry {
                cluster,
                status: Some(status),
                duration,
                details,
                ..Entry::begun(SystemTime::now() - duration)
            };
            agent::tapped(&entry, &line, None, None);
        }
    }
}

/// Whether bytes begin with the frame with which a server of HTTP/2 greets (RFC 9113, 3.4).
pub(super) fn is_settings(bytes: &[u8]) -> bool {
    matches!(bytes, [0, 0, length, 4, 0, 0, 0, 0, 0, ..] if length % 6 == 0)
}
