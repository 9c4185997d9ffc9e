//! The latency of an endpoint, for load balancing (peak EWMA): a slower response counts at once, and faster ones lower
//! the value gradually.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// How long a measured latency is used for load balancing.
const KNOWN_FOR: Duration = Duration::from_secs(10);

/// Of two endpoints, one is preferred if the expected response time of the other one is longer by this factor. Smaller
/// differences count as random.
const SLOWER: f64 = 2.0;

#[derive(Default)]
pub(super) struct Latency(Cell<Option<(f64, Instant)>>);

impl Latency {
    pub(super) fn note(&self, took: Duration, now: Instant) {
        let took = took.as_secs_f64();
        let known = self.seconds(now);
        // A faster response lowers the endpoint's mean latency by an eighth of the difference.
        let mean = known.map_or(took, |known| if took > known { took } else { known + (took - known) / 8.0 });
        self.0.set(Some((mean, now)));
    }

    fn seconds(&self, now: Instant) -> Option<f64> {
        self.0.get().filter(|(_, at)| now - *at < KNOWN_FOR).map(|(seconds, _)| seconds)
    }

    /// Whether the endpoint `other` should get the next request instead of this one. The loads are the active requests
    /// of each endpoint, divided by its weight.
    pub(super) fn is_beaten_by(&self, load: f64, other: &Self, other_load: f64, now: Instant) -> bool {
        let both = self.seconds(now).zip(other.seconds(now));
        let (own, others) = both.map_or((1.0, 1.0), |(own, others)| (own * (load + 1.0), others * (other_load + 1.0)));
        match own / others {
            ratio if ratio > SLOWER => true,
            ratio if ratio < 1.0 / SLOWER => false,
            _ => other_load < load,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_much_slower_endpoint_gets_no_requests_until_its_latency_expires() {
        let (begin, ms) = (Instant::now(), Duration::from_millis);
        let (quick, slow) = (Latency::default(), Latency::default());
        assert!(!slow.is_beaten_by(0.0, &quick, 0.0, begin) && slow.is_beaten_by(2.0, &quick, 1.0, begin));
        quick.note(ms(2), begin);
        slow.note(ms(3), begin);
        assert!(!slow.is_beaten_by(0.0, &quick, 0.0, begin), "the difference is random");
        slow.note(ms(50), begin);
        assert!(slow.is_beaten_by(0.0, &quick, 0.0, begin) && !quick.is_beaten_by(0.0, &slow, 0.0, begin));
        assert!(quick.is_beaten_by(60.0, &slow, 0.0, begin), "the faster endpoint has too many requests");
        slow.note(ms(2), begin);
        assert!(slow.is_beaten_by(0.0, &quick, 0.0, begin), "one fast response is not enough");
        let later = begin + KNOWN_FOR;
        quick.note(ms(2), later);
        assert!(!slow.is_beaten_by(0.0, &quick, 0.0, later));
    }
}
