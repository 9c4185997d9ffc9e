//! Limits how many leaves this server signs: by `CSRMaxPerSecond`, or else by `CSRMaxConcurrent`.
//!
//! Leaves over the limit are queued, so that a thousand services that start together all get theirs in turn. Requests
//! for a leaf that must wait long are refused with Consul's error.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use weft_ca::config;
use weft_model::ca::{CaConfig, CaSettings};
use weft_model::settings::PerSecond;

/// How long a request waits for a queued leaf before it is refused.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(500);
/// Consul's error message for a leaf that is refused because of the rate limit.
pub(super) const RATE_LIMITED: &str = "Rate limit reached, try again later";
/// How often a leaf that waits to be signed checks whether the rate limit has changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The configured limit for signing leaves.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CsrLimit {
    Any,
    PerSecond(f64),
    AtOnce(u64),
}

impl CsrLimit {
    /// The limit in a cluster with this value of the setting `csr_max_per_second`; `None` if the configuration is invalid.
    pub(super) fn in_cluster(stored: &CaConfig, rate: PerSecond) -> Option<Self> {
        let mut settings = config::settings(stored).ok()?;

        // RSA is too slow for a higher default than Consul's.
        if settings.private_key_type == "ec" {
            settings.csr_max_per_second = rate.0;
        }
        Some(Self::of(&settings))
    }

    fn of(settings: &CaSettings) -> Self {
        match (settings.csr_max_per_second, settings.csr_max_concurrent) {
            (rate, _) if rate > 0.0 => Self::PerSecond(rate),
            (_, 0) => Self::Any,
            (_, count) => Self::AtOnce(count),
        }
    }
}

/// This server's rate limiter for signing leaves. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct RateLimiter(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    signing: watch::Sender<u64>,
}

/// The permit to sign one leaf. Dropping it releases the permit.
#[derive(Default)]
pub(super) struct Permit(Option<Arc<Shared>>);

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(shared) = &self.0 {
            shared.signing.send_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

impl RateLimiter {
    /// Waits for a permit to sign a leaf. `allowed` returns the current limit, or `None` to give up. `late` is called
    /// once, as soon as the wait is known to exceed `WAIT_MAX`; the wait then continues.
    pub(super) async fn acquire(&self, allowed: impl Fn() -> Option<CsrLimit>, late: impl Fn()) -> Option<Permit> {
        let begun = Instant::now();
        // This caller's place in the queue of the per-second limit, kept across iterations.
        let mut place = None;
        let mut is_late = false;

        loop {
            let now = Instant::now();
            let (wait, concurrent_max) = match allowed()? {
                CsrLimit::Any => return Some(Permit::default()),
                CsrLimit::PerSecond(rate) => match self.0.queue.lock().wait(&mut place, rate, now) {
                    Duration::ZERO => return Some(Permit::default()),
                    wait => (wait, None),
                },
                CsrLimit::AtOnce(count) => match self.try_acquire(count) {
                    Some(permit) => return Some(permit),
                    None => (RECHECK_INTERVAL, Some(count)),
                },
            };

            let until_late = WAIT_MAX.saturating_sub(now - begun);
            // Under a rate limit, the wait is known in advance.
            let will_be_late = concurrent_max.is_none() && wait > until_late;
            if !is_late && (until_late.is_zero() || will_be_late) {
                is_late = true;
                late();
            }

            // Wake up in between, because the limit may change.
            let wait = wait.min(if is_late { RECHECK_INTERVAL } else { until_late });
            if let Some(max) = concurrent_max {
                // Try again to sign the leaf when another permit is released as well as after the timeout.
                drop(timeout(wait, self.0.signing.subscribe().wait_for(|count| *count < max)).await);
            } else {
                sleep(wait).await;
            }
        }
    }

    fn try_acquire(&self, count_max: u64) -> Option<Permit> {
        let has_entered = self.0.signing.send_if_modified(|count| {
            let has_room = *count < count_max;
            *count += u64::from(has_room);
            has_room
        });
        has_entered.then(|| Permit(Some(Arc::clone(&self.0))))
    }
}

/// A queue of leaves to sign, whose places become due at a steady rate.
#[derive(Default)]
struct Queue {
    rate: f64,
    /// Incremented when the rate limit changes, which invalidates the places that leaves already have in the queue.
    round: u64,
    /// When the next free place in the queue of leaves is due; `None`: the queue was never used.
    next: Option<Instant>,
}

/// The place of one leaf in the queue for signing.
struct QueuePlace {
    round: u64,
    due: Instant,
}

impl Queue {
    /// How long until the CA may sign the leaf that has this place in the queue. The first call assigns the place.
    fn wait(&mut self, place: &mut Option<QueuePlace>, rate: f64, now: Instant) -> Duration {
        if self.rate != rate {
            *self = Self { rate, round: self.round + 1, next: None };
        }
        let place = match place {
            Some(place) if place.round == self.round => place,
            _ => place.insert(self.join(now)),
        };
        place.due.saturating_duration_since(now)
    }

    fn join(&mut self, now: Instant) -> QueuePlace {
        const LONG: Duration = Duration::from_secs(365 * 24 * 3600);
        let due = self.next.map_or(now, |next| next.max(now));
        let between = Duration::try_from_secs_f64(1.0 / self.rate).unwrap_or(LONG).min(LONG);
        self.next = Some(due + between);
        QueuePlace { round: self.round, due }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_rate_takes_precedence_over_the_concurrency_and_zero_means_unlimited() {
        let of = |csr_max_per_second: f64, csr_max_concurrent: u64| {
            CsrLimit::of(&CaSettings { csr_max_per_second, csr_max_concurrent, ..CaSettings::default() })
        };
        assert_eq!(CsrLimit::of(&CaSettings::default()), CsrLimit::PerSecond(50.0));
        assert_eq!(
            (of(2.5, 7), of(0.0, 7), of(0.0, 0)),
            (CsrLimit::PerSecond(2.5), CsrLimit::AtOnce(7), CsrLimit::Any)
        );
    }

    #[test]
    fn only_ecdsa_keys_have_the_higher_default_rate() {
        let mut stored = config::default_config();
        assert_eq!(CsrLimit::in_cluster(&stored, PerSecond(2500.0)), Some(CsrLimit::PerSecond(2500.0)));

        stored.config.insert("PrivateKeyType".into(), "rsa".into());
        stored.config.insert("PrivateKeyBits".into(), 2048.into());
        assert_eq!(CsrLimit::in_cluster(&stored, PerSecond(2500.0)), Some(CsrLimit::PerSecond(50.0)));
    }

    #[test]
    fn places_are_evenly_spaced_and_idle_time_is_not_saved_up() {
        let mut queue = Queue::default();
        let start = Instant::now();
        let mut places: [Option<QueuePlace>; 3] = Default::default();
        let waits: Vec<_> = places.iter_mut().map(|place| queue.wait(place, 50.0, start)).collect();
        assert_eq!(waits, [Duration::ZERO, 20 * MS, 40 * MS]);
        assert_eq!(queue.wait(&mut places[2], 50.0, start + 30 * MS), 10 * MS, "a place is kept");
        assert_eq!(queue.wait(&mut places[1], 50.0, start + 30 * MS), Duration::ZERO);
        let later = start + 10_000 * MS;
        assert_eq!([queue.wait(&mut None, 50.0, later), queue.wait(&mut None, 50.0, later)], [Duration::ZERO, 20 * MS]);
    }

    #[test]
    fn a_new_rate_restarts_the_queue_and_extreme_rates_are_safe() {
        let mut queue = Queue::default();
        let start = Instant::now();
        let mut place = None;
        assert_eq!(queue.wait(&mut None, 1e-300, start), Duration::ZERO);
        assert!(queue.wait(&mut place, 1e-300, start) > Duration::from_secs(3600));
        assert_eq!(queue.wait(&mut place, 10.0, start), Duration::ZERO, "a place of the old rate is assigned again");
        assert_eq!(queue.wait(&mut None, 10.0, start), 100 * MS);
        assert_eq!(queue.wait(&mut None, f64::INFINITY, start), Duration::ZERO);
        assert_eq!(queue.wait(&mut None, f64::INFINITY, start), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn all_get_a_permit_and_only_long_waits_are_late() {
        let limit = RateLimiter::default();
        let late = AtomicUsize::new(0);
        let start = Instant::now();
        let count = || {
            late.fetch_add(1, Ordering::Relaxed);
        };
        let permits = (0..100).map(|_| limit.acquire(|| Some(CsrLimit::PerSecond(50.0)), count));
        let permits = futures::future::join_all(permits).await;
        assert!(permits.iter().all(Option::is_some));
        let took = start.elapsed();
        assert!(took >= 1980 * MS && took < 2100 * MS, "{took:?}");
        // The 26 permits that are due within `WAIT_MAX`, half a second, do not count as late.
        assert_eq!(late.load(Ordering::Relaxed), 100 - 26);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrency_is_limited_and_long_waits_are_late() {
        let limit = RateLimiter::default();
        let late = AtomicUsize::new(0);
        let count = || {
            late.fetch_add(1, Ordering::Relaxed);
        };
        let permit = || limit.acquire(|| Some(CsrLimit::AtOnce(2)), count);
        let first = permit().await.unwrap();
        let second = permit().await.unwrap();
        assert!(timeout(400 * MS, permit()).await.is_err());
        assert_eq!(late.load(Ordering::Relaxed), 0);
        let release = async {
            sleep(700 * MS).await;
            drop(first);
        };
        let (third, ()) = tokio::join!(permit(), release);
        assert!(third.is_some());
        assert_eq!(late.load(Ordering::Relaxed), 1);
        drop((second, third));
        assert_eq!(*limit.0.signing.borrow(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn queued_requests_notice_changed_limits_and_shutdown() {
        let limit = RateLimiter::default();
        let calls = AtomicUsize::new(0);
        let allowed = || match calls.fetch_add(1, Ordering::Relaxed) {
            0..4 => Some(CsrLimit::PerSecond(0.001)),
            _ => Some(CsrLimit::Any),
        };
        limit.acquire(allowed, || ()).await.unwrap();
        let start = Instant::now();
        limit.acquire(allowed, || ()).await.unwrap();
        assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
        assert!(limit.acquire(|| None, || ()).await.is_none());
    }
}
