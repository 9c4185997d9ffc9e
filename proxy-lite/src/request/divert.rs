//! Sends a request to another instance without a retry policy: any request that was not delivered, and once a GET or HEAD
//! request whose instance fails or hangs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weft_resilience::admission::QUICK;
use weft_resilience::wire::REDELIVERIES_MAX;
use weft_resilience::{Outcome, equivalent_status};

use super::exchange::grpc_status_in;
use super::forward::ForwardRequest;
use crate::address::NetAddr;
use crate::clock;
use crate::gate::Admitted;
use crate::http1::response::Response;
use crate::routes::Expired;
use crate::stats::{Active, ClusterStats, UpstreamEvent};
use crate::upstream::{Attempt, Target};

/// When a waiting request first looks whether its instance hangs. Each further look comes after a quarter of its wait.
const FIRST_REVIEW: Duration = Duration::from_millis(600);

/// The diversions of one request.
#[derive(Default)]
pub(super) struct Diversions {
    /// The endpoints that must not get the request again.
    pub(super) avoided: Vec<NetAddr>,
    /// The cluster for the next attempt.
    pub(super) next: Option<Arc<Target>>,
    redeliveries: u32,
    /// An earlier attempt may have reached an application, so a later one cannot be called undelivered.
    pub(super) may_be_delivered: bool,
    /// Counts the repetition of a delivered request for the circuit breaker.
    pub(super) repetition: Option<Active<ClusterStats>>,
}

impl Diversions {
    /// Decides whether a request that has not reached the application at `endpoint` goes to another one.
    #[cold]
    pub(super) fn redeliver(&mut self, request: &ForwardRequest, endpoint: &NetAddr) -> bool {
        if self.redeliveries >= REDELIVERIES_MAX {
            return false;
        }
        self.redeliveries += 1;

        let avoided = [self.avoided.as_slice(), std::slice::from_ref(endpoint)].concat();
        // If so many instances are down, the others of that cluster probably are too.
        let exhausted = (self.redeliveries == REDELIVERIES_MAX).then_some(&request.target);
        let Some(next) = request.cluster().member_for_undelivered(&avoided, exhausted) else { return false };
        self.divert(request, next, avoided)
    }

    /// Decides whether a request that the application at `endpoint` may have received is sent to another one.
    #[cold]
    pub(super) fn repeat(&mut self, request: &ForwardRequest, endpoint: &NetAddr) -> bool {
        self.may_be_delivered = true;
        if !request.is_repeatable || self.repetition.is_some() {
            return false;
        }

        let next = request.cluster().member_for_retry();
        let mut avoided = next.balance.hanging();
        avoided.extend(self.avoided.iter().chain([endpoint]).cloned());
        if !next.balance.has_serving(&avoided) || !next.stats.has_retry_budget() {
            return false;
        }
        self.repetition = next.stats.begin_retry(&next.cluster.limits);
        self.repetition.is_some() && self.divert(request, next, avoided)
    }

    fn divert(&mut self, request: &ForwardRequest, next: &Arc<Target>, avoided: Vec<NetAddr>) -> bool {
        // The request was prepared for the protocol of its first cluster.
        if next.speaks() != request.target.speaks() {
            return false;
        }
        request.target.stats.happened(UpstreamEvent::Retry);
        self.next = Some(Arc::clone(next));
        self.avoided = avoided;
        true
    }
}

/// Follows one attempt until its response begins.
pub(super) struct Watch<'a> {
    pub(super) attempt: &'a Attempt,
    pub(super) request: &'a ForwardRequest,
    pub(super) diversions: &'a mut Diversions,
    pub(super) admitted: &'a mut Option<Box<Admitted>>,
    pub(super) begun: Instant,
    /// The attempt waits for the client's body, and not for the endpoint.
    pub(super) is_uploading: bool,
}

impl Watch<'_> {
    /// Keeps the time of an upload, or of a client's stream, from counting against the application.
    #[inline]
    pub(super) fn follow_upload(&mut self, is_uploading: bool) {
        if self.is_uploading
            && clock::now() > self.begun + QUICK
            && let Some(admitted) = self.admitted.take()
        {
            admitted.excuse();
        }

        if is_uploading && !self.is_uploading {
            self.attempt.excuse();
        } else if self.is_uploading && !is_uploading {
            self.attempt.resume();
        }
        self.is_uploading = is_uploading;
    }

    /// When [`Self::review`] is due next; `None` if the request is not repeated.
    #[inline]
    pub(super) fn review_at(&self) -> Option<Instant> {
        if !self.request.is_repeatable || self.diversions.repetition.is_some() {
            return None;
        }
        let waited = clock::now().saturating_duration_since(self.begun);
        Some(self.begun + FIRST_REVIEW.max(waited + waited / 4))
    }

    /// Decides whether the request is also sent to another instance, because its own hangs.
    #[cold]
    pub(super) fn review(&mut self) -> bool {
        self.attempt.is_hopeless() && self.diversions.repeat(self.request, self.attempt.address())
    }

    /// Records the beginning of a response, and returns its [equivalent status](equivalent_status). `uploaded` is the end of
    /// the request's body, if it has one.
    #[inline]
    pub(super) fn responded(&mut self, response: &Response, head: &[u8], uploaded: Option<Instant>) -> u16 {
        if let Some(admitted) = self.admitted.take() {
            admitted.answered();
        } else if let Some(gate) = self.request.target.gate() {
            gate.note_bypassed(clock::now().saturating_duration_since(self.begun));
        }

        let has_grpc_status = self.request.expects_grpc_status() && response.body.is_done();
        let status = equivalent_status(response.status, if has_grpc_status { grpc_status_in(head) } else { None });
        // A gRPC server may send its headers before it begins the work.
        let awaits_message =
            matches!(self.request.info.deadline, Some((_, Expired::Caller))) && !response.body.is_done();
        if Outcome::of_status(status) != Outcome::Good {
            self.attempt.excuse();
        } else if !awaits_message {
            self.attempt.answered(uploaded);
        }
        status
    }

    /// Decides whether a response with an error is dropped, because another attempt may do better. `is_hedged` is set if
    /// an earlier attempt is still waiting.
    #[cold]
    pub(super) fn diverts(&mut self, response: &Response, is_hedged: bool) -> bool {
        if is_hedged && self.request.is_repeatable {
            return true;
        }
        match response.marked {
            Some(Outcome::Undelivered) => self.diversions.redeliver(self.request, self.attempt.address()),
            // The caller of a shed request has no time left.
            Some(_) => false,
            None => {
                matches!(response.status, 500 | 502..=504)
                    && self.diversions.repeat(self.request, self.attempt.address())
            }
        }
    }
}
