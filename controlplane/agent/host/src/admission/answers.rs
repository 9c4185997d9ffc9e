//! Limits the large responses of one client: their bytes per second, and the memory of those that it has not read yet.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::rates::{CLIENT_BURST, Client, Excess, Mode, cost};

/// A client gets this many bytes for each read of its rate. Smaller responses are not counted.
const READ_BYTES: usize = 32 * 1024;

/// A client with this many unread bytes gets no further large response. The first one passes, whatever its size.
const UNREAD_BYTES_MAX: usize = 32 << 20;

/// The budget of one client for large responses.
pub struct AnswerBudget {
    client: Client,
    read_rate: f64,
    used: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    until: Option<Instant>,
    unread_bytes: usize,
}

/// Counts a response as unread until it is dropped.
pub struct Unread {
    budget: Arc<AnswerBudget>,
    bytes: usize,
    is_excess: bool,
}

impl AnswerBudget {
    pub(super) fn new(client: Client, read_rate: f64) -> Self {
        Self { client, read_rate, used: Mutex::default() }
    }

    /// Whether earlier responses have used up the bytes per second.
    #[must_use]
    pub fn is_spent(&self, now: Instant) -> bool {
        self.used.lock().until.is_some_and(|until| until > now + CLIENT_BURST)
    }

    /// Whether the client has to read earlier responses before it gets another large one.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.used.lock().unread_bytes >= UNREAD_BYTES_MAX
    }

    /// Counts an encoded response, unless it is small.
    pub fn spend(self: &Arc<Self>, bytes: usize, now: Instant) -> Option<Unread> {
        if bytes < READ_BYTES {
            return None;
        }

        self.charge(bytes, now);
        Some(self.hold(bytes))
    }

    /// Counts a part of a stream, given how many bytes it has `sent` before. Returns the pause before the next part,
    /// which leaves half of the client's burst to its other reads.
    pub fn pace(&self, sent: usize, bytes: usize, now: Instant) -> Duration {
        let uncounted = sent % READ_BYTES + bytes;
        if uncounted < READ_BYTES {
            return Duration::ZERO;
        }
        self.charge(uncounted, now).saturating_duration_since(now + CLIENT_BURST / 2)
    }

    /// Counts bytes as unread, without using up the rate.
    #[must_use]
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Unread {
        let mut used = self.used.lock();
        let is_excess = used.unread_bytes >= UNREAD_BYTES_MAX;
        used.unread_bytes += bytes;
        Unread { budget: Arc::clone(self), bytes, is_excess }
    }

    /// Returns the time until which the rate is used up.
    fn charge(&self, bytes: usize, now: Instant) -> Instant {
        let reads = u32::try_from(bytes / READ_BYTES).unwrap_or(u32::MAX);
        let mut used = self.used.lock();
        let until = used.until.map_or(now, |until| until.max(now)) + cost(reads, self.read_rate);
        used.until = Some(until);
        until
    }

    /// Describes a read that this budget refuses.
    #[must_use]
    pub fn excess(&self, now: Instant) -> Excess {
        let until = self.used.lock().until;
        let retry_after = until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now + CLIENT_BURST));
        Excess { client: Some(self.client), is_write: false, mode: Mode::Enforcing, retry_after }
    }
}

impl Unread {
    /// Whether the budget was full before this response.
    #[must_use]
    pub const fn is_excess(&self) -> bool {
        self.is_excess
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.budget.used.lock().unread_bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_responses_stop_only_large_ones_until_they_are_read() {
        let budget = Arc::new(AnswerBudget::new(Client::Local, 5000.0));
        let now = Instant::now();

        let first = budget.spend(2 * UNREAD_BYTES_MAX, now).unwrap();
        assert!(!first.is_excess());
        assert!(budget.spend(READ_BYTES, now).unwrap().is_excess());
        assert!(budget.spend(READ_BYTES - 1, now).is_none());

        drop(first);
        assert!(!budget.is_full());
    }

    #[test]
    fn a_stream_of_small_parts_gets_the_rate_and_leaves_room_for_reads() {
        const PART: usize = READ_BYTES / 4;
        let budget = AnswerBudget::new(Client::Local, 10.0);
        let start = Instant::now();

        let mut now = start;
        for part in 0..400 {
            let pause = budget.pace(part * PART, PART, now);
            assert!(!budget.is_spent(now));
            now += pause;
        }
        assert_eq!(now - start, Duration::from_secs(9));
    }

    #[test]
    fn a_large_response_delays_the_next_read() {
        let budget = Arc::new(AnswerBudget::new(Client::Local, 10.0));
        let now = Instant::now();

        drop(budget.spend(50 * READ_BYTES, now));
        assert!(budget.is_spent(now));
        assert_eq!(budget.excess(now).retry_after, Duration::from_secs(3));
        assert!(!budget.is_spent(now + Duration::from_secs(3)));
    }
}
