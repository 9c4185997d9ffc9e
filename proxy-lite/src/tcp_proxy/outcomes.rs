//! Judges an endpoint by the bytes of a TCP connection. Each detected HTTP/1 request is an attempt. In any other protocol,
//! the only attempt lasts from the client's first bytes to the server's next ones.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weft_resilience::Outcome;
use weft_resilience::wire::UPLOAD_BYTES;

use crate::clock;
use crate::conn::Sender;
use crate::stats::UpstreamEvent;
use crate::upstream::{Attempt, Target};

/// How often a connection that has left a sick endpoint is balanced again, so that the endpoint can win it back.
const REBALANCE_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Outcomes {
    attempt: Attempt,
    /// The cluster of the listener, which may be an aggregate one, and the cluster of the endpoint.
    cluster: Arc<Target>,
    target: Arc<Target>,
    rebalance_at: Option<Instant>,
    request_bytes: usize,
    has_begun: bool,
    has_client_ended: bool,
    /// The server has asked for credentials, which NTLM and Negotiate tie to the connection.
    is_pinned: bool,
}

impl Outcomes {
    /// `None` if the endpoints of the cluster are not judged.
    pub(super) fn new(
        attempt: &Attempt,
        cluster: &Arc<Target>,
        target: &Arc<Target>,
        has_moved: bool,
    ) -> Option<Box<Self>> {
        Some(Box::new(Self {
            attempt: attempt.within_connection()?,
            cluster: Arc::clone(cluster),
            target: Arc::clone(target),
            rebalance_at: (has_moved && !cluster.is_well()).then(|| clock::now() + REBALANCE_EVERY),
            request_bytes: 0,
            has_begun: false,
            has_client_ended: false,
            is_pinned: false,
        }))
    }

    pub(super) const fn needs_bytes(&self) -> bool {
        self.attempt.is_waiting()
    }

    /// Whether the client's next HTTP request should go over a new connection.
    pub(super) fn should_move(&self) -> bool {
        if self.is_pinned {
            return false;
        }
        if self.rebalance_at.is_some_and(|due| clock::now() >= due) {
            return true;
        }
        if self.cluster.is_well() || self.target.balance.is_sticky() {
            return false;
        }
        let is_failed_over = !Arc::ptr_eq(self.cluster.member(), &self.target);
        is_failed_over || (self.attempt.is_withheld() && self.target.balance.has_serving(&[]))
    }

    /// Sees bytes of the client. `begins_request` is set if they begin a further HTTP request.
    pub(super) fn of_client(&mut self, length: usize, begins_request: bool) {
        if begins_request || !self.has_begun {
            self.has_begun = true;
            self.request_bytes = 0;
            self.attempt.begin();
        }

        self.request_bytes = self.request_bytes.saturating_add(length);
        if self.request_bytes > UPLOAD_BYTES {
            self.attempt.excuse();
        }
    }

    pub(super) fn of_server(&mut self, bytes: &[u8], is_http: bool) {
        self.has_begun = true;
        let status = if is_http && bytes.starts_with(b"HTTP/1.") { bytes.get(9..12) } else { None };
        self.is_pinned |= matches!(status, Some(b"401" | b"407"));
        if !self.attempt.is_waiting() {
            return;
        }

        if matches!(status, Some([b'5', ..])) {
            self.attempt.count(Outcome::Failed);
        } else {
            self.attempt.answered(None);
            self.attempt.count(Outcome::Good);
        }
    }

    pub(super) fn see_end(&mut self, sender: Sender, is_http: bool) {
        match sender {
            Sender::Client => {
                self.has_client_ended = true;
                // In other protocols, a client may close its side and still wait.
                if is_http && self.attempt.give_up() {
                    self.attempt.desert();
                    self.target.stats.happened(UpstreamEvent::Abandoned);
                }
            }
            Sender::Server if self.attempt.is_waiting() && !self.has_client_ended => {
                self.attempt.count(Outcome::Failed)
            }
            Sender::Server => {
                self.attempt.excuse();
            }
        }
    }
}

impl Drop for Outcomes {
    /// Some protocols have no answers, so the end of a connection alone is no outcome.
    fn drop(&mut self) {
        self.attempt.excuse();
    }
}
