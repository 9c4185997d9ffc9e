//! The state of a request whose route asks for more than to forward it to a cluster.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use weft_resilience::Outcome;

use super::admit::Caller;
use super::authorize::Check;
use super::exchange::grpc_status_in;
use super::failure::Failure;
use super::forward::ForwardRequest;
use super::mirror::SampledMirror;
use super::record::Upstream;
use super::replay::Replay;
use super::retry::Retries;
use super::route_changes::RouteChanges;
use super::wait::unless_gone;
use crate::access_log::{Entry, Flags};
use crate::address::NetAddr;
use crate::clock;
use crate::conn::Conn;
use crate::filter::SharedLimit;
use crate::http1::head::{Head, add, value};
use crate::http1::response::Response;
use crate::routes::{Expired, RetryReason, Timeouts};
use crate::upstream::{Choice, PooledConn, Target};

#[derive(Default)]
pub(super) struct RouteState {
    /// `None`: the route is a plain one, and the request only has this state because it waits for two instances.
    pub(super) changes: Option<RouteChanges>,
    /// How long an injected fault delays the request.
    pub(super) delay: Duration,
    /// The maximum size of the request's body in bytes.
    pub(super) body_limit: Option<u64>,
    /// The questions whether the request is allowed, in the order in which they are asked.
    pub(super) checks: Vec<Check>,
    /// The limit of all instances together that the request has to be within.
    pub(super) shared_limit: Option<Arc<SharedLimit>>,
    /// The headers that an authorization service adds to the response.
    pub(super) authorized: Vec<(String, Vec<u8>)>,
    /// The values of `set-cookie` in the response.
    pub(super) cookies: Vec<String>,
    pub(super) choice: Choice,
    /// How long each attempt may take until the response begins, also if the request is not sent again.
    pub(super) attempt_timeout: Option<Duration>,
    /// `None`: the request is not sent again.
    pub(super) retries: Option<Retries>,
    /// The body of the request; `None`: the request is not sent again, and has no mirrors.
    pub(super) replay: Option<Replay>,
    pub(super) mirrors: Vec<SampledMirror>,
    /// Attempts without a response so far, after which the request was also sent to another endpoint.
    pub(super) waiting: Vec<PooledConn>,
    /// The attempt that goes on instead of a new one.
    pub(super) resumed: Option<PooledConn>,
}

impl RouteState {
    /// Begins an attempt at an endpoint, and returns its timeouts.
    pub(super) fn begin(&mut self, endpoint: &NetAddr, timeouts: Timeouts) -> Timeouts {
        let avoids_tried = self.retries.as_ref().is_some_and(|retries| retries.policy.avoids_tried);
        if avoids_tried && !self.choice.tried.contains(endpoint) {
            self.choice.tried.push(endpoint.clone());
        }
        let left = self.deadline(timeouts).map(|until| until.saturating_duration_since(clock::now()));
        Timeouts { response: left.or(timeouts.response), attempt: self.attempt_timeout, ..timeouts }
    }

    /// Forgets the last attempt, because the endpoint has not seen it. The next one may go to the same endpoint.
    pub(super) fn forget_attempt(&mut self) {
        self.choice.tried.pop();
    }

    /// When the response has to be complete, however often the request is sent; `None`: there is no limit, or the
    /// request is not complete yet.
    pub(super) fn deadline(&self, timeouts: Timeouts) -> Option<Instant> {
        Some(self.replay.as_ref()?.received? + timeouts.response?)
    }

    /// Decides whether the request is sent again after a failure.
    pub(super) fn retries(&mut self, failure: RetryReason, target: &Target) -> bool {
        self.replay.as_ref().is_some_and(Replay::is_whole)
            && self.retries.as_mut().is_some_and(|retries| retries.begin(failure, target))
    }

    /// Handles an attempt whose endpoint takes long: the request is also sent to another one, or only the attempt goes on.
    pub(super) fn hedge(&mut self, pooled: PooledConn, client: &mut Conn, target: &Target) {
        if let Some(replay) = &mut self.replay
            && replay.is_whole()
            && let Some(retries) = &mut self.retries
            && retries.hedge(target)
        {
            replay.restore(client);
            self.waiting.push(pooled);
        } else {
            self.attempt_timeout = None;
            self.resumed = Some(pooled);
        }
    }

    /// Whether the route sends requests to another endpoint while the first one has not responded.
    pub(super) fn hedges(&self) -> bool {
        self.retries.as_ref().is_some_and(|retries| retries.policy.hedges)
    }

    /// Goes on with an attempt that waits for its response, if there is one.
    pub(super) fn resume(&mut self, client: &mut Conn) -> bool {
        self.resumed = self.resumed.take().or_else(|| self.waiting.pop());
        if self.resumed.is_some()
            && let Some(replay) = &mut self.replay
        {
            replay.take_back(client);
        }
        self.resumed.is_some()
    }

    /// Waits before the request is sent again. It is an error if the timeout of the request passes meanwhile.
    pub(super) async fn pause(&mut self, client: &mut Conn, timeouts: Timeouts) -> Result<(), Failure> {
        let pause = self.retries.as_ref().map(|retries| retries.pause).unwrap_or_default();
        let until = Instant::now() + pause;
        let deadline = self.deadline(timeouts);
        let until = deadline.map_or(until, |deadline| deadline.min(until));
        unless_gone(client, Box::pin(sleep_until(until))).await?;
        if deadline.is_some_and(|deadline| until >= deadline) {
            return Err(Failure::TimedOut(Expired::Response));
        }

        if let Some(replay) = &mut self.replay {
            replay.restore(client);
        }
        Ok(())
    }

    /// Why failures were not followed by a retry.
    pub(super) fn flags(&self) -> Flags {
        self.retries.as_ref().map_or(Flags::NONE, |retries| retries.flags)
    }
}

/// The part that the route of a request has in its exchange with an endpoint.
pub(super) struct Hooks<'a> {
    pub(super) state: &'a mut RouteState,
    pub(super) request: &'a ForwardRequest,
    pub(super) caller: &'a Caller,
    pub(super) upstream: Option<&'a Upstream>,
}

impl Hooks<'_> {
    pub(super) fn replay(&mut self) -> Option<&mut Replay> {
        self.state.replay.as_mut()
    }

    /// Ready once an earlier attempt has a response, with which the request goes on.
    pub(super) fn poll_overtaken(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut next = 0;
        while let Some(pooled) = self.state.waiting.get_mut(next) {
            match pooled.conn.poll_fill(cx) {
                Poll::Pending => next += 1,
                Poll::Ready(Ok(1..)) => {
                    self.state.resumed = Some(self.state.waiting.swap_remove(next));
                    return Poll::Ready(());
                }
                Poll::Ready(Ok(0) | Err(_)) => drop(self.state.waiting.swap_remove(next)),
            }
        }
        Poll::Pending
    }

    /// Decides about the response of the endpoint. `true`: the client gets it, and `head` has the header changes of the
    /// route; `false`: it is dropped, and the request is sent again.
    pub(super) fn accept(&mut self, response: &Response, head: &mut Vec<u8>) -> bool {
        let status = response.status;
        let failure = RetryReason::Response {
            status,
            grpc: grpc_status_in(head),
            is_rate_limited: value(head, "x-envoy-ratelimited").is_some(),
        };

        // While another attempt waits for its response, no new one is needed.
        let is_covered = |retries: &Retries| retries.policy.covers(failure);
        let others_wait = !self.state.waiting.is_empty() && self.state.retries.as_ref().is_some_and(is_covered);
        // A retry of a shed request would add to the overload, and come too late.
        let is_shed = response.marked == Some(Outcome::Shed);
        if others_wait || (!is_shed && self.state.retries(failure, &self.request.target)) {
            return false;
        }

        // This response is final, so the other attempts and the kept body are no longer needed.
        self.state.waiting.clear();
        if let Some(replay) = &mut self.state.replay {
            replay.end_retries();
        }

        for (name, value) in &self.state.authorized {
            add(head, name, value);
        }
        for cookie in &self.state.cookies {
            add(head, "set-cookie", cookie.as_bytes());
        }
        let sent = Head(&self.request.head);
        let entry = self.request.entry(self.caller, self.upstream);
        if let Some(changes) = &self.state.changes {
            changes.change_response(head, &Entry { status: Some(status), request: Some(&sent), ..entry });
        }
        true
    }
}
