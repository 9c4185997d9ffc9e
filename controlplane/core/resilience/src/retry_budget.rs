//! Limits the retries that do not help, so that they cannot multiply along a chain of services.

use std::time::Duration;

/// How many futile retries each request earns, and each second.
const PER_REQUEST: f64 = 0.1;
const PER_SECOND: f64 = 0.1;

/// How many futile retries can be saved up, and how many can be owed.
const SAVINGS_MAX: f64 = 10.0;
const DEBT_MAX: f64 = 1000.0;

/// A token bucket that only pays for the retries of requests that fail in the end. Retries that lead to a good response
/// are free, so the budget fails no call while retrying works.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetryBudget {
    spent: f64,
    requests: u64,
    updated: Duration,
}

impl RetryBudget {
    /// Whether a request may be retried. `requests` is the number of all requests to the cluster so far.
    pub fn allows(&mut self, requests: u64, now: Duration) -> bool {
        let of_requests = requests.saturating_sub(self.requests) as f64 * PER_REQUEST;
        let of_time = now.saturating_sub(self.updated).as_secs_f64() * PER_SECOND;
        self.spent = (self.spent - of_requests - of_time).max(0.0);
        self.requests = self.requests.max(requests);
        self.updated = self.updated.max(now);

        self.spent < SAVINGS_MAX
    }

    /// Pays for the retries of a request that has failed nevertheless.
    pub fn charge(&mut self, retries: u32) {
        self.spent = (self.spent + f64::from(retries)).min(SAVINGS_MAX + DEBT_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn futile_retries_add_a_tenth_to_the_load_and_return_after_a_pause() {
        let mut budget = RetryBudget::default();
        let mut retries = 0;
        for request in 0..10_000 {
            if budget.allows(request, Duration::from_millis(request)) {
                budget.charge(2);
                retries += 2;
            }
        }

        assert!((1000..1020).contains(&retries), "{retries}");
        assert!(budget.allows(10_000, Duration::from_secs(40)));
    }
}
