//! The retries of a request by the policy of its route.

use std::sync::Arc;
use std::time::Duration;

use crate::access_log::Flags;
use crate::routes::{Failure, RetryPolicy};
use crate::stats::{Active, ClusterStats, UpstreamEvent};
use crate::upstream::Target;

pub(super) struct Retries {
    pub(super) policy: Arc<RetryPolicy>,
    left: u32,
    /// The upper bound of the next pause.
    bound: Duration,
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
            bound: policy.pause,
            pause: Duration::ZERO,
            active: Vec::new(),
            flags: Flags::NONE,
        }
    }

    /// Decides whether the request is sent again after a failure.
    pub(super) fn begin(&mut self, failure: Failure, target: &Target) -> bool {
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
        let Some(active) = target.stats.begin_retry(&target.cluster.limits) else {
            self.flags = Flags::UPSTREAM_OVERFLOW;
            return false;
        };
        self.active.push(active);
        target.stats.happened(UpstreamEvent::Retry);
        self.left -= 1;
        self.pause = self.bound.mul_f64(rand::random());
        self.bound = (self.bound * 2).min(self.policy.pause_max);
        true
    }
}
