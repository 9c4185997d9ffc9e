//! The tokens that this server has leased from the leader.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use weft_model::ServiceName;
use weft_raft::Raft;
use weft_state::{StateView, Store};

use super::grants::{LEASE, Wanted};
use super::window::Window;

/// The time for whose requests tokens are leased. Longer leases need fewer messages, but let more requests pass in some
/// seconds.
const TIME: Duration = Duration::from_millis(50);
/// How long leased tokens can be used.
const LASTS: Duration = Duration::from_millis(150);
/// The pause after the leader had no tokens left, or did not answer.
const REST: Duration = Duration::from_millis(25);
/// How long all requests are allowed after the leader has found no limit.
const OPEN: Duration = Duration::from_millis(500);
/// How long a request waits for tokens. Proxies wait for 100 ms.
const WAIT_MAX: Duration = Duration::from_millis(80);
/// How long the limit is estimated while the leader is silent. Then all requests are allowed.
const ESTIMATED: Duration = Duration::from_secs(1);
/// How long the number of requests to an unused limit is kept.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// The leased tokens of all limits.
pub(super) struct Leases {
    store: Arc<Store>,
    raft: Arc<Raft>,
    by_service: Mutex<HashMap<ServiceName, Lease>>,
}

/// The leased tokens of one limit.
struct Lease {
    /// The tokens, and until when they can be used.
    tokens: u32,
    tokens_expire: Instant,
    /// Until when no request asks the leader, and what applies meanwhile.
    rest_until: Instant,
    rest: Rest,
    /// The number of requests since a time.
    demand: u32,
    demand_since: Instant,
    /// When tokens were requested; `None`: the leader has answered.
    requested: Option<Instant>,
    /// Changes when the leader has answered.
    answered: watch::Sender<()>,
    /// The allowed requests.
    allowed: Window,
    /// Since when the leader has granted nothing, and the limit per second that this server estimates meanwhile.
    silence: Option<(Instant, u32)>,
    /// The number of requests that were allowed by the estimate. The next tokens are taken for them.
    unpaid: u32,
}

#[derive(Clone, Copy)]
enum Rest {
    Allow,
    Refuse,
    Estimate,
}

/// What to do with a request.
enum Step {
    Decided(bool),
    /// Request this number of tokens.
    Lease(u32),
    Wait(watch::Receiver<()>),
}

impl Lease {
    fn new(now: Instant) -> Self {
        Self {
            tokens: 0,
            tokens_expire: now,
            rest_until: now,
            rest: Rest::Refuse,
            demand: 0,
            demand_since: now,
            requested: None,
            answered: watch::Sender::new(()),
            allowed: Window::new(now),
            silence: None,
            unpaid: 0,
        }
    }

    /// Decides whether a request passes the rate limit, using tokens that this server has leased from the leader.
    /// `Decided(true)` allows the request, `Lease` tells the caller to ask the leader for that many tokens, and `Wait`
    /// to wait for the answer to an earlier lease request. `share` returns this server's part of the limit if all
    /// servers get equally many requests.
    fn step(&mut self, now: Instant, share: impl FnOnce() -> u32) -> Step {
        if self.tokens > 0 && now < self.tokens_expire {
            self.tokens -= 1;
            self.allowed.add(now, 1);
            return Step::Decided(true);
        }

        // Without tokens, the leader's last answer applies for a while.
        if now < self.rest_until {
            return Step::Decided(match self.rest {
                Rest::Allow => true,
                Rest::Refuse => false,
                Rest::Estimate => self.estimate(now),
            });
        }

        // Only one request for tokens is in flight at a time.
        match self.requested {
            // The leader is slow or gone, and the next requests do not wait for it.
            Some(requested) if now.duration_since(requested) >= WAIT_MAX => return Step::Decided(self.estimate(now)),
            Some(_) => return Step::Wait(self.answered.subscribe()),
            None => self.requested = Some(now),
        }
        if self.silence.is_none() {
            // Set the limit that `estimate` applies if the leader does not answer. After `ESTIMATED` without an answer,
            // it allows all requests.
            self.silence = Some((now, self.allowed.sum(now).max(share())));
        }

        // Ask for the tokens that the recent rate needs during `TIME`, and for those that were used on credit.
        let since = now.saturating_duration_since(self.demand_since).max(Duration::from_millis(1));
        let expected = f64::from(self.demand) * TIME.min(since).div_duration_f64(since);
        self.demand = 0;
        self.demand_since = now;
        Step::Lease((expected.ceil() as u32).max(1).saturating_add(self.unpaid))
    }

    /// Decides without the leader: as many requests are allowed as in the second before its silence.
    fn estimate(&mut self, now: Instant) -> bool {
        match self.silence {
            Some((since, limit)) if now.duration_since(since) < ESTIMATED => {
                let allowed = self.allowed.take(now, limit, 1);
                self.unpaid += allowed;
                allowed == 1
            }
            _ => true,
        }
    }

    /// Stores the answer of the leader; `Err`: there is none.
    fn record(&mut self, granted: Result<Option<u32>, ()>, now: Instant) {
        self.requested = None;
        if self.silence.is_some_and(|(since, _)| now.duration_since(since) > ESTIMATED) {
            // No token of the last second is due for them.
            self.unpaid = 0;
        }

        match granted {
            Ok(Some(0)) => self.begin_rest(now + REST, Rest::Refuse),
            Ok(Some(tokens)) => {
                let paid = self.unpaid.min(tokens);
                self.unpaid -= paid;
                self.tokens = tokens - paid;
                self.tokens_expire = now + LASTS;
            }
            Ok(None) => self.begin_rest(now + OPEN, Rest::Allow),
            Err(()) => self.begin_rest(now + REST, Rest::Estimate),
        }

        if granted.is_ok() {
            self.silence = None;
        }
        self.answered.send_replace(());
    }

    fn begin_rest(&mut self, until: Instant, rest: Rest) {
        self.rest_until = until;
        self.rest = rest;
    }
}

impl Leases {
    pub(super) fn new(store: Arc<Store>, raft: Arc<Raft>) -> Arc<Self> {
        Arc::new(Self { store, raft, by_service: Mutex::default() })
    }

    /// Whether the limit of a service allows one more request.
    pub(super) async fn take(self: &Arc<Self>, service: &ServiceName) -> bool {
        let begun = Instant::now();
        self.count(service, begun);
        loop {
            match self.decide(service, begun) {
                Ok(allowed) => return allowed,
                // After an answer and after a timeout, the lease is read again.
                Err(mut answered) => drop(timeout_at(begun + WAIT_MAX, answered.changed()).await),
            }
        }
    }

    /// Decides about a request that came at `begun`; `Err`: changes when the leader has answered.
    fn decide(self: &Arc<Self>, service: &ServiceName, begun: Instant) -> Result<bool, watch::Receiver<()>> {
        let now = Instant::now();
        let mut by_service = self.by_service.lock();
        let lease = by_service.entry(service.clone()).or_insert_with(|| Lease::new(now));
        match lease.step(now, || self.share(service)) {
            Step::Decided(allowed) => Ok(allowed),
            Step::Wait(_) if now.duration_since(begun) >= WAIT_MAX => Ok(lease.estimate(now)),
            Step::Wait(answered) => Err(answered),
            Step::Lease(tokens) => {
                self.lease(Wanted { service: service.clone(), tokens });
                Err(lease.answered.subscribe())
            }
        }
    }

    fn count(&self, service: &ServiceName, now: Instant) {
        let mut by_service = self.by_service.lock();
        if !by_service.contains_key(service) {
            by_service
                .retain(|_, lease| lease.requested.is_some() || now.duration_since(lease.demand_since) < FORGOTTEN);
        }
        by_service.entry(service.clone()).or_insert_with(|| Lease::new(now)).demand += 1;
    }

    /// The limit of a service, divided by the number of servers.
    fn share(&self, service: &ServiceName) -> u32 {
        let state = self.store.current();
        let defaults = StateView::new(&state).service_defaults(service.as_str());
        let shared = defaults.and_then(|defaults| defaults.rate_limits).and_then(|limits| limits.shared);
        let servers = u32::try_from(self.raft.cluster_state().members.len()).unwrap_or(1).max(1);
        shared.map_or(u32::MAX, |shared| shared.requests_per_second.div_ceil(servers))
    }

    /// Requests tokens from the leader. The request goes on if the proxy does not wait for it.
    fn lease(self: &Arc<Self>, wanted: Wanted) {
        let leases = Arc::clone(self);
        weft_tasks::spawn(async move {
            let granted = leases.raft.call_leader(LEASE, &wanted).await.map_err(|error| {
                let why = error.to_string();
                tracing::debug!(service = %wanted.service, why, "the leader grants no tokens of a rate limit");
            });
            if let Some(lease) = leases.by_service.lock().get_mut(&wanted.service) {
                lease.record(granted, Instant::now());
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(lease: &mut Lease, now: Instant) -> Step {
        lease.step(now, || 3)
    }

    #[test]
    fn a_lease_covers_the_expected_requests() {
        let begun = Instant::now();
        let mut lease = Lease::new(begun);
        assert!(matches!(step(&mut lease, begun), Step::Lease(1)));
        assert!(matches!(step(&mut lease, begun), Step::Wait(_)));
        lease.record(Ok(Some(1)), begun);
        assert!(matches!(step(&mut lease, begun), Step::Decided(true)));
        lease.demand = 200;
        assert!(matches!(step(&mut lease, begun + 2 * TIME), Step::Lease(100)));
        lease.record(Ok(Some(0)), begun + 2 * TIME);
        assert!(matches!(step(&mut lease, begun + 2 * TIME), Step::Decided(false)));
        assert!(matches!(step(&mut lease, begun + 2 * TIME + REST), Step::Lease(_)));
        lease.record(Ok(None), begun + 3 * TIME);
        assert!(matches!(step(&mut lease, begun + 3 * TIME), Step::Decided(true)));
    }

    #[test]
    fn a_silent_leader_leaves_the_limit_in_force_for_a_second() {
        let begun = Instant::now();
        let allowed =
            |lease: &mut Lease, now| (0..10).filter(|_| matches!(step(lease, now), Step::Decided(true))).count();
        let mut lease = Lease::new(begun);
        assert!(matches!(step(&mut lease, begun), Step::Lease(1)));
        // Without earlier requests, the limit is this server's share.
        assert_eq!(allowed(&mut lease, begun + WAIT_MAX), 3);
        lease.record(Err(()), begun + 2 * TIME);
        assert_eq!(allowed(&mut lease, begun + 2 * TIME), 0);
        assert!(matches!(step(&mut lease, begun + 3 * TIME), Step::Lease(4)), "the three requests are not paid yet");
        assert_eq!(allowed(&mut lease, begun + ESTIMATED), 10);
        lease.record(Ok(Some(13)), begun + ESTIMATED);
        assert_eq!(allowed(&mut lease, begun + ESTIMATED), 10);
        // The second before had 20 allowed requests.
        assert!(matches!(step(&mut lease, begun + ESTIMATED), Step::Lease(_)));
    }
}
