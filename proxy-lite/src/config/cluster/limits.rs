//! The circuit breakers of a cluster.

use weft_proto::envoy::cluster::CircuitBreakers;

use crate::decode::Fault;
use crate::decode::refuse::{only, refuse};

/// The circuit breakers of a cluster, for all worker threads together.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limits {
    pub(crate) connections: u32,
    /// The maximum number of requests that wait for a connection to an endpoint.
    pub(crate) pending: u32,
    /// `pending` is not the default.
    pub(crate) has_pending: bool,
    pub(crate) requests: u32,
    pub(crate) retries: RetryLimit,
}

/// The maximum number of requests that are being retried at the same time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum RetryLimit {
    Count(u32),
    /// A percentage of the active requests, and at least `min`.
    Budget {
        percent: f64,
        min: u32,
    },
}

impl Limits {
    /// Reads the circuit breakers of a cluster. Limits that are not set have Envoy's defaults.
    pub(super) fn read(wire: Option<&CircuitBreakers>) -> Result<Self, Fault> {
        if let Some(wire) = wire {
            refuse!(wire, per_host_thresholds);
        }

        // No route has a high priority, so only the thresholds of the default priority apply.
        let thresholds = wire.and_then(|wire| wire.thresholds.iter().find(|thresholds| thresholds.priority == 0));
        let thresholds = thresholds.copied().unwrap_or_default();
        only!(
            thresholds,
            reads [priority, max_connections, max_pending_requests, max_requests, max_retries, retry_budget],
            ignores [track_remaining, max_connection_pools]
        );

        // A retry budget overrides `max_retries`.
        let retries = match &thresholds.retry_budget {
            Some(budget) => {
                refuse!(budget, budget_interval);
                RetryLimit::Budget {
                    percent: budget.budget_percent.map_or(20.0, |percent| percent.value),
                    min: budget.min_retry_concurrency.map_or(3, |min| min.value),
                }
            }
            None => RetryLimit::Count(thresholds.max_retries.map_or(3, |limit| limit.value)),
        };

        Ok(Self {
            connections: thresholds.max_connections.map_or(1024, |limit| limit.value),
            pending: thresholds.max_pending_requests.map_or(1024, |limit| limit.value),
            has_pending: thresholds.max_pending_requests.is_some_and(|limit| limit.value > 0),
            requests: thresholds.max_requests.map_or(1024, |limit| limit.value),
            retries,
        })
    }
}

impl RetryLimit {
    /// The maximum number of retries while the cluster has this number of active requests.
    pub(crate) fn at(&self, active: u64) -> u64 {
        match *self {
            Self::Count(count) => count.into(),
            Self::Budget { percent, min } => ((active as f64 * percent / 100.0) as u64).max(min.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_allows_a_share_of_the_active_requests() {
        let budget = RetryLimit::Budget { percent: 20.0, min: 10 };
        assert_eq!([0, 50, 59, 1000].map(|active| budget.at(active)), [10, 10, 11, 200]);
        assert_eq!(RetryLimit::Count(3).at(1000), 3);
    }
}
