//! What all worker threads know about the load of an endpoint, for load balancing: its active requests, whether it is
//! silent, and its latency (peak EWMA: two slower responses in a row count at once, and faster ones lower the value
//! gradually). Times are those of `clock::since_start`.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use super::monitor::Counters;

/// How long a measured latency is used for load balancing, and after what time it counts half. An endpoint that was slow
/// once is thus soon tried again.
const KNOWN_FOR: Duration = Duration::from_secs(10);
const HALF_LIFE: Duration = Duration::from_secs(2);

/// Of two endpoints, one is preferred if the expected response time of the other one is longer by this factor. Smaller
/// differences count as random.
const SLOWER: f64 = 2.0;

#[derive(Debug, Default)]
pub(super) struct Load {
    active: AtomicUsize,
    /// The active TCP connections whose client has given up. They stay open for as long as the endpoint is frozen.
    deserted: AtomicUsize,
    /// The latency, and until when it is used, in nanoseconds. Of two threads that write at once, either one wins.
    latency: AtomicU64,
    known_until: AtomicU64,
    /// How long the last response has taken, in nanoseconds; 0: there was none.
    last_response: AtomicU64,
    is_silent: AtomicBool,
    pub(super) counters: Counters,
}

impl Load {
    pub(super) fn begin(&self) {
        self.active.fetch_add(1, Relaxed);
    }

    pub(super) fn end(&self) {
        self.active.fetch_sub(1, Relaxed);
    }

    pub(super) fn add_deserted(&self) {
        self.deserted.fetch_add(1, Relaxed);
    }

    pub(super) fn remove_deserted(&self) {
        self.deserted.fetch_sub(1, Relaxed);
    }

    fn busy(&self) -> f64 {
        self.active.load(Relaxed).saturating_sub(self.deserted.load(Relaxed)) as f64
    }

    /// Whether the endpoint has left a connection attempt, a ping or a tunnel without any answer. It then gets requests
    /// only if there is no other endpoint, until it answers a connection attempt.
    pub(super) fn is_silent(&self) -> bool {
        self.is_silent.load(Relaxed)
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Relaxed);
    }

    /// Records how long a response has taken. The faster one of the last two counts: a single slow response, such as the
    /// first one of a new instance, would keep all requests away from the endpoint for seconds.
    pub(super) fn note(&self, took: Duration, now: Duration) {
        let took = (took.as_nanos() as u64).max(1);
        match self.last_response.swap(took, Relaxed) {
            0 => {}
            before => self.add_sample(took.min(before), now),
        }
    }

    fn add_sample(&self, took: u64, now: Duration) {
        // A faster response lowers the endpoint's mean latency by an eighth of the difference.
        let mean = self.latency(now).map_or(took, |known| if took > known { took } else { known - (known - took) / 8 });
        self.latency.store(mean, Relaxed);
        self.known_until.store((now + KNOWN_FOR).as_nanos() as u64, Relaxed);
    }

    /// Records a wait that has ended without a response. That only says something if the endpoint is usually faster.
    pub(super) fn note_at_least(&self, waited: Duration, now: Duration) {
        if self.latency(now).is_none_or(|known| waited.as_nanos() > known.into()) {
            self.add_sample(waited.as_nanos() as u64, now);
        }
    }

    /// Forgets the latency, so that an endpoint that has recovered gets its share again.
    pub(super) fn forget_latency(&self) {
        self.known_until.store(0, Relaxed);
    }

    fn latency(&self, now: Duration) -> Option<u64> {
        let left = Duration::from_nanos(self.known_until.load(Relaxed)).saturating_sub(now);
        let share = (-KNOWN_FOR.saturating_sub(left).div_duration_f64(HALF_LIFE)).exp2();
        (!left.is_zero()).then(|| (self.latency.load(Relaxed) as f64 * share) as u64)
    }

    /// Whether the endpoint `other` should get the next request instead of this one. Each has a weight.
    pub(super) fn is_beaten_by(&self, weight: f64, other: &Self, other_weight: f64, now: Duration) -> bool {
        let load = self.busy() / weight;
        let other_load = other.busy() / other_weight;
        let expected = |(own, others): (u64, u64)| (own as f64 * (load + 1.0), others as f64 * (other_load + 1.0));
        let (own, others) = self.latency(now).zip(other.latency(now)).map_or((1.0, 1.0), expected);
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
        let begin = Duration::ZERO;
        let ms = Duration::from_millis;
        let quick = Load::default();
        let slow = Load::default();
        assert!(!beats(&quick, &slow, begin));
        slow.begin();
        assert!(beats(&quick, &slow, begin), "without latencies, the active requests decide");
        slow.add_deserted();
        assert!(!beats(&quick, &slow, begin), "a connection without a client is no load");
        slow.remove_deserted();
        slow.end();
        twice(&quick, ms(2), begin);
        twice(&slow, ms(3), begin);
        assert!(!beats(&quick, &slow, begin), "the difference is random");
        slow.note_at_least(ms(50), begin);
        assert!(beats(&quick, &slow, begin) && !beats(&slow, &quick, begin));
        (0..60).for_each(|_| quick.begin());
        assert!(beats(&slow, &quick, begin), "the faster endpoint has too many requests");
        (0..60).for_each(|_| quick.end());
        slow.note(ms(2), begin);
        (0..100).for_each(|_| slow.note_at_least(ms(1), begin));
        assert!(beats(&quick, &slow, begin), "one fast response is not enough, and impatient clients say nothing");
        twice(&slow, ms(100), begin);
        quick.note(ms(2), HALF_LIFE * 4);
        assert!(beats(&quick, &slow, HALF_LIFE * 4), "a sixteenth is still too slow");
        twice(&quick, ms(4), HALF_LIFE * 4);
        assert!(!beats(&quick, &slow, HALF_LIFE * 4));
        quick.note(ms(2), KNOWN_FOR);
        assert!(!beats(&quick, &slow, KNOWN_FOR));
    }

    #[test]
    fn a_single_slow_response_keeps_no_requests_away() {
        let now = Duration::ZERO;
        let ms = Duration::from_millis;
        let old = Load::default();
        let new = Load::default();
        twice(&old, ms(1), now);
        for took in [80, 1, 1, 80] {
            new.note(ms(took), now);
            assert!(!beats(&old, &new, now) && !beats(&new, &old, now));
        }
        new.note(ms(80), now);
        assert!(beats(&old, &new, now));
    }

    fn beats(one: &Load, other: &Load, now: Duration) -> bool {
        other.is_beaten_by(1.0, one, 1.0, now)
    }

    fn twice(load: &Load, took: Duration, now: Duration) {
        (0..2).for_each(|_| load.note(took, now));
    }
}
