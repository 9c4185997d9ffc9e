//! The circuit breakers of a cluster.

use weft_proto::envoy::cluster::CircuitBreakers;
use weft_proto::envoy::cluster::circuit_breakers::Thresholds;
use weft_proto::google::protobuf::UInt32Value;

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
    /// Circuit breaker limits that are not set have Envoy's defaults.
    pub(super) fn read(wire: Option<&CircuitBreakers>) -> Result<Self, Fault> {
        if let Some(wire) = wire {
            refuse!(wire, per_host_thresholds);
        }
        let thresholds = wire.and_then(|wire| wire.thresholds.iter().find(|one| one.priority == 0));
        if let Some(wire) = thresholds {
            only!(
                wire,
                reads [priority, max_connections, max_pending_requests, max_requests, max_retries, retry_budget],
                ignores [track_remaining, max_connection_pools]
            );
        }
        let limit = |of: fn(&Thresholds) -> Option<UInt32Value>, default| {
            thresholds.and_then(of).map_or(default, |limit| limit.value)
        };
        let retries = match thresholds.and_then(|wire| wire.retry_budget.as_ref()) {
            Some(budget) => {
                refuse!(budget, budget_interval);
                RetryLimit::Budget {
                    percent: budget.budget_percent.map_or(20.0, |percent| percent.value),
                    min: budget.min_retry_concurrency.map_or(3, |min| min.value),
                }
            }
            None => RetryLimit::Count(limit(|wire| wire.max_retries, 3)),
        };
        Ok(Self {
            connections: limit(|wire| wire.max_connections, 1024),
            pending: limit(|wire| wire.max_pending_requests, 1024),
            has_pending: limit(|wire| wire.max_pending_requests, 0) > 0,
            requests: limit(|wire| wire.max_requests, 1024),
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
