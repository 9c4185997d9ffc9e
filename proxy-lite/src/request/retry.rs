//! The phase `retry`: decides whether and when a request is sent again after an attempt without a response.

use std::sync::Arc;
use std::time::Duration;

use weft_base::backoff::Backoff;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::before;
use crate::access_log::Flags;
use crate::routes::{RetryPolicy, RetryReason};
use crate::stats::{Active, ClusterStats, UpstreamEvent};
use crate::upstream::Target;

/// Why an attempt has not given the client a whole response.
pub(super) enum Unanswered {
    Failed(Failure),
    /// The endpoint had closed the idle connection before the request came, or has not processed the request.
    Stale,
    /// The response was dropped, because the request is sent again.
    Dropped,
    /// The request was also sent to another endpoint, or goes on with an earlier attempt.
    Hedged,
}

/// How the next attempt begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    AtOnce,
    /// At once, on a new connection or stream. This needs no retry policy.
    OnNewConnection,
    AfterPause,
}

impl Forwarding<'_> {
    /// Decides how the request continues after an attempt without a response. An error ends the request.
    pub(super) fn retry(&mut self, unanswered: Unanswered) -> Result<Retry, Failure> {
        let Self { client, request, state, diversions, .. } = self;
        let has_policy = state.as_ref().is_some_and(|state| state.retries.is_some());
        match unanswered {
            Unanswered::Dropped | Unanswered::Failed(_) if diversions.next.is_some() => Ok(Retry::AtOnce),
            // Without a policy, a timeout also ends an earlier attempt that is still waiting.
            Unanswered::Failed(failure @ (Failure::EndpointTimedOut(_) | Failure::TimedOut(_))) if !has_policy => {
                Err(failure)
            }
            // The client is gone, or already has a part of the response.
            Unanswered::Failed(failure) if !failure.has_reply() => Err(failure),
            // The idle connection was closed, or the request was not processed. This needs no retry policy.
            Unanswered::Stale => {
                request.target.stats.happened(UpstreamEvent::Retry);
                if let Some(state) = state {
                    state.forget_attempt();
                }
                Ok(Retry::OnNewConnection)
            }
            Unanswered::Hedged => Ok(Retry::AtOnce),

            // If a hedged attempt is still waiting for its response, continue with that one instead of a new one.
            Unanswered::Dropped | Unanswered::Failed(_) if state.as_mut().is_some_and(|state| state.resume(client)) => {
                Ok(Retry::AtOnce)
            }
            // The retry policy has already decided to retry when it dropped the response.
            Unanswered::Dropped => Ok(Retry::AfterPause),
            Unanswered::Failed(failure) => {
                if let Some(state) = state
                    && let Some(reason) = failure.retry_reason()
                    && state.retries(reason, &request.target)
                {
                    return Ok(Retry::AfterPause);
                }
                Err(failure)
            }
        }
    }

    /// Charges the retries of a request that has failed to the budget of its cluster.
    #[cold]
    pub(super) fn charge_retries(&self) {
        let retries = self.state.as_ref().and_then(|state| state.retries.as_ref());
        let of_policy = retries.map_or(0, |retries| retries.policy.count - retries.left);
        self.request.target.stats.charge_retries(of_policy + u32::from(self.diversions.repetition.is_some()));
    }

    pub(super) async fn pause(&mut self) -> Result<(), Failure> {
        let Some(state) = &mut self.state else { return Ok(()) };
        // The future is in a box, because it is large and rarely needed.
        Box::pin(before(self.request.info.deadline, state.pause(self.client, self.request.timeouts))).await?
    }
}

/// The retries of a request by the policy of its route.
pub(super) struct Retries {
    pub(super) policy: Arc<RetryPolicy>,
    left: u32,
    backoff: Backoff,
    /// The pause before the retry that was decided last.
    pub(super) pause: Duration,
    /// Count the current retries for the circuit breaker of the cluster.
    active: Vec<Active<ClusterStats>>,
    /// Why a failure was not followed by a retry, for the access log.
    pub(super) flags: Flags,
}

impl Retries {
    pub(super) fn new(policy: &Arc<RetryPolicy>) -> Self {
        Self {
            policy: Arc::clone(policy),
            left: policy.count,
            backoff: Backoff::new(policy.pause, policy.pause_max).with_jitter(0.0, 1.0),
            pause: Duration::ZERO,
            active: Vec::new(),
            flags: Flags::NONE,
        }
    }

    /// Decides whether the request is sent again after a failure.
    pub(super) fn begin(&mut self, failure: RetryReason, target: &Target) -> bool {
        // The former retry has ended.
        self.active.clear();
        self.policy.covers(failure) && self.take(target)
    }

    /// Decides whether the request is also sent to another endpoint, because the first one takes long.
    pub(super) fn hedge(&mut self, target: &Target) -> bool {
        self.policy.hedges && self.take(target)
    }

    /// Takes one of the retries that are left.
    fn take(&mut self, target: &Target) -> bool {
        if self.left == 0 {
            self.flags = Flags::UPSTREAM_RETRY_LIMIT_EXCEEDED;
            return false;
        }
        if target.cluster.resilience.budgets_retries && !target.stats.has_retry_budget() {
            self.flags = Flags::UPSTREAM_OVERFLOW;
            return false;
        }
        let Some(active) = target.stats.begin_retry(&target.cluster.limits) else {
            self.flags = Flags::UPSTREAM_OVERFLOW;
            return false;
        };
        self.active.push(active);
        target.stats.happened(UpstreamEvent::Retry);
        self.left -= 1;
        self.pause = self.backoff.pause();
        true
    }
}
