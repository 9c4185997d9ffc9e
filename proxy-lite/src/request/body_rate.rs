//! The minimum rate of the bodies that the clients of a gateway send.

use std::time::Duration;

use tokio::time::Instant;

use crate::clients::ClientLimits;

/// A client has a credit of time, at most the header timeout. Waiting for the client uses it up, and each byte adds to it.
pub(super) struct BodyRate {
    per_byte: Duration,
    credit_max: Duration,
    received: u64,
    /// When the credit is used up; `None`: the proxy does not wait for the client.
    pub(super) due: Option<Instant>,
}

impl BodyRate {
    pub(super) fn new(limits: &ClientLimits) -> Option<Self> {
        let per_byte = Duration::from_secs(1).checked_div(limits.body_rate)?;
        Some(Self { per_byte, credit_max: limits.header_timeout, received: 0, due: None })
    }

    /// `received` is the length of the body so far.
    pub(super) fn update(&mut self, received: u64, waits_for_client: bool, now: Instant) {
        let new_bytes = u32::try_from(received - self.received).unwrap_or(u32::MAX);
        self.received = received;

        let latest = now + self.credit_max;
        self.due = match self.due {
            _ if !waits_for_client => None,
            Some(due) => Some(latest.min(due + self.per_byte * new_bytes)),
            None => Some(latest),
        };
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_below_the_rate_runs_out_of_time() {
        let refused_after = |bytes_per_second: u64, waits_for_client| {
            let mut rate = BodyRate::new(&ClientLimits::default()).unwrap();
            let begun = Instant::now();
            (0..1000).find(|second| {
                let now = begun + Duration::from_secs(*second);
                rate.update(1_000_000 + second * bytes_per_second, waits_for_client, now);
                rate.due.is_some_and(|due| due <= now)
            })
        };
        assert_eq!([0, 50, 100].map(|rate| refused_after(rate, true)), [Some(30), Some(60), None]);
        assert_eq!(refused_after(0, false), None);
    }
}
