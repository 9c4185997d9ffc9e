//! Counts the requests of a caller without a proxy, which nobody else would report. No byte is changed or held back.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;
use weft_names::detection::Detected;

use super::Next;
use super::detection::is_settings;
use crate::address::NetAddr;
use crate::conn::{Conn, HalfClose, Observer, Sender, tunnel};
use crate::http2::exchanges::Response;
use crate::listener::ActiveListener;
use crate::stats::{Active, ClusterStats, UpstreamEvent};
use crate::upstream::Target;
use crate::{clock, http1, http2};

pub(super) struct PlainRequests<'a> {
    stats: &'a Arc<ClusterStats>,
    state: State,
    has_client_ended: bool,
    /// Counts the connection as open from its first request on.
    open: Option<Active<ClusterStats>>,
}

enum State {
    Silent,
    Http1(Box<http1::exchanges::Exchanges<Instant>>),
    Http2(Box<http2::exchanges::Exchanges<Instant>>),
    Unobserved,
}

impl<'a> PlainRequests<'a> {
    /// `None` for a caller in the mesh, and for a connection to a port that is not the service's.
    pub(super) fn of(live: &ActiveListener, down: &Conn, target: &'a Target) -> Option<Self> {
        if !live.admission.is_plain_text {
            return None;
        }
        if let Some(called) = down.called
            && let NetAddr::Ip(application) = &target.endpoints.list.first()?.address
            && application.port() != called.port()
        {
            return None;
        }
        Some(Self { stats: target.stats.of_plain_callers(), state: State::Silent, has_client_ended: false, open: None })
    }

    /// Counts a connection that has not reached the application as a failed request, if earlier ones carried requests.
    pub(super) fn not_forwarded(&self) {
        if self.stats.carries_http() {
            self.stats.happened(UpstreamEvent::Unanswered);
        }
    }

    pub(super) async fn forward(mut self, down: &mut Conn, up: &mut Conn, idle: Option<Duration>) -> Next {
        match tunnel(down, up, idle, HalfClose::Allowed, &mut self).await {
            Ok(()) => Next::Close,
            Err(_) => Next::Reset,
        }
    }

    /// Returns whether the bytes can be followed further.
    fn read(&mut self, sender: Sender, bytes: &[u8]) -> bool {
        let stats = self.stats;
        let open = &mut self.open;
        let mut begin = |protocol| {
            stats.detected(protocol);
            open.get_or_insert_with(|| stats.connection());
            clock::now()
        };
        let end = |begun, response| count(stats, begun, response);

        match (&mut self.state, sender) {
            (State::Http1(exchanges), Sender::Client) => {
                exchanges.of_client(bytes, |_, _| begin(Detected::Http)).is_ok()
            }
            (State::Http1(exchanges), Sender::Server) => {
                exchanges.of_server(bytes, |begun, status| answered(stats, begun, status)).is_ok()
            }
            (State::Http2(exchanges), Sender::Client) => {
                exchanges.of_client(bytes, || begin(Detected::Http2), end).is_ok()
            }
            (State::Http2(exchanges), Sender::Server) => exchanges.of_server(bytes, end).is_ok(),
            (State::Silent | State::Unobserved, _) => false,
        }
    }

    /// Ends the observation, and counts the responses that have begun. Returns the number of requests without one.
    fn end(&mut self) -> usize {
        match std::mem::replace(&mut self.state, State::Unobserved) {
            State::Http1(exchanges) => {
                let (begun, unanswered) = exchanges.end();
                if let Some((begun, status)) = begun {
                    answered(self.stats, begun, status);
                }
                unanswered
            }
            State::Http2(exchanges) => {
                let mut unanswered = 0;
                for (begun, response) in exchanges.end() {
                    match response.status {
                        Some(status) => answered(self.stats, begun, status),
                        None => unanswered += 1,
                    }
                }
                unanswered
            }
            State::Silent | State::Unobserved => 0,
        }
    }
}

impl Observer for PlainRequests<'_> {
    fn poll_see(&mut self, _: &mut Context<'_>, sender: Sender, bytes: &[u8]) -> Poll<()> {
        if matches!(self.state, State::Silent) {
            self.state = match sender {
                Sender::Client if !bytes.starts_with(b"PRI ") => {
                    State::Http1(Box::new(http1::exchanges::Exchanges::new()))
                }
                Sender::Server if !is_settings(bytes) => State::Unobserved,
                Sender::Client | Sender::Server => State::Http2(Box::new(http2::exchanges::Exchanges::new())),
            };
        }
        if !self.read(sender, bytes) {
            self.end();
        }
        Poll::Ready(())
    }

    fn see_end(&mut self, sender: Sender) {
        match sender {
            Sender::Client => self.has_client_ended = true,
            // A server may end the connection because its client has given up.
            Sender::Server if self.has_client_ended => {}
            Sender::Server => {
                for _ in 0..self.end() {
                    self.stats.happened(UpstreamEvent::Unanswered);
                }
            }
        }
    }

    fn needs_bytes(&self) -> bool {
        !matches!(self.state, State::Unobserved)
    }
}

impl Drop for PlainRequests<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

fn count(stats: &ClusterStats, begun: Instant, response: Response) {
    match response.status {
        Some(status) => answered(stats, begun, status),
        None => stats.happened(UpstreamEvent::Unanswered),
    }
    if response.is_grpc_failure {
        stats.happened(UpstreamEvent::GrpcFailure);
    }
}

fn answered(stats: &ClusterStats, begun: Instant, status: u16) {
    stats.answered(status);
    stats.took(status, clock::now() - begun);
}
