//! Limits log messages about peers, so that a message is not repeated with every retry.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// After this time the same message about a peer is logged again.
const AGAIN: Duration = Duration::from_secs(30);

/// The maximum number of messages that are remembered to avoid their repetition. Further messages are not logged.
const KINDS_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct LogThrottle {
    logged: Mutex<HashMap<(IpAddr, String), Instant>>,
}

impl LogThrottle {
    pub(super) fn warn(&self, address: IpAddr, text: &str) {
        if self.is_due(address, text, Instant::now()) {
            tracing::warn!(peer = %address, "refused a connection or request of a peer: {text}");
        }
    }

    fn is_due(&self, address: IpAddr, text: &str, now: Instant) -> bool {
        let mut logged = self.logged.lock();
        logged.retain(|_, when| now.saturating_duration_since(*when) < AGAIN);
        let key = (address, text.to_owned());
        if logged.contains_key(&key) || logged.len() >= KINDS_MAX {
            return false;
        }
        logged.insert(key, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_message_is_logged_once_per_interval() {
        let log_throttle = LogThrottle::default();
        let now = Instant::now();
        let address = IpAddr::from([127, 0, 0, 1]);
        assert!(log_throttle.is_due(address, "a", now) && log_throttle.is_due(address, "b", now));
        assert!(!log_throttle.is_due(address, "a", now));
        assert!(log_throttle.is_due(address, "a", now + AGAIN));
    }
}
