//! The called sidecar, which shows requests to its limiter only while the application is not quick.

use std::collections::BTreeMap;
use std::time::Duration;

use weft_resilience::admission::{Arrival, CallerId, Held, Limiter, QUICK, Release};

use crate::day::{Day, Proxy, clock};
use crate::envoy::SUSPICION;

#[derive(Default)]
pub(crate) struct Sidecar {
    is_resilient: bool,
    /// `None` in the built-in proxy.
    advisor: Option<Advisor>,
    limiter: Limiter,
    /// The unanswered attempts, with `None` for those that bypass the limiter.
    attempts: BTreeMap<usize, Option<Arrival>>,
    held: BTreeMap<Held, usize>,
}

/// Envoy tells its advisor about slow requests, and the advisor then asks to see all requests.
#[derive(Default)]
struct Advisor {
    /// The mean time of the responses that were not quick.
    usual: Option<f64>,
    wanted_until: Option<f64>,
    sees_requests: bool,
}

impl Sidecar {
    pub(crate) fn new(day: &Day, proxy: Proxy) -> Self {
        let advisor = if proxy == Proxy::Envoy { Some(Advisor::default()) } else { None };
        Self { is_resilient: day.is_resilient, advisor, ..Self::default() }
    }

    /// Returns whether the application gets the attempt immediately.
    pub(crate) fn arrive(&mut self, attempt: usize, caller: CallerId, now: f64) -> bool {
        let bypasses = self.advisor.as_ref().map_or(self.limiter.is_idle(), |advisor| !advisor.sees_requests);
        if bypasses || !self.is_resilient {
            self.attempts.insert(attempt, None);
            return true;
        }

        let arrival = self.limiter.arrive(caller, clock(now));
        self.attempts.insert(attempt, Some(arrival));
        let Arrival::Held(held) = arrival else { return true };
        self.held.insert(held, attempt);
        false
    }

    pub(crate) fn answered(&mut self, attempt: usize, took: f64, now: f64) {
        let Some(arrival) = self.attempts.remove(&attempt) else { return };
        if let Some(advisor) = &mut self.advisor
            && took > QUICK.as_secs_f64()
        {
            advisor.usual = Some(advisor.usual.map_or(took, |usual| usual + (took - usual) / 64.0));
            advisor.wanted_until = Some(now + SUSPICION);
        }

        if let Some(Arrival::Admitted(ticket)) = arrival {
            self.limiter.answered(&ticket, clock(now));
        } else if took > QUICK.as_secs_f64() {
            self.end_bypass();
        }
    }

    pub(crate) fn failed(&mut self, attempt: usize) {
        if let Some(Some(Arrival::Admitted(ticket))) = self.attempts.remove(&attempt) {
            self.limiter.failed(&ticket);
        }
    }

    pub(crate) fn cancel(&mut self, attempt: usize, now: f64) {
        let Some(arrival) = self.attempts.remove(&attempt) else { return };
        if let Some(advisor) = &mut self.advisor {
            advisor.wanted_until = Some(now + SUSPICION);
        }

        match arrival {
            Some(Arrival::Admitted(ticket)) => self.limiter.abandoned(&ticket, clock(now)),
            Some(Arrival::Held(held)) => {
                self.held.remove(&held);
                self.limiter.withdraw(&held, clock(now));
            }
            None => self.end_bypass(),
        }
    }

    fn end_bypass(&mut self) {
        if self.advisor.is_none() && self.limiter.is_idle() {
            self.limiter.resume(None);
        }
    }

    pub(crate) fn poll(&mut self, now: f64) -> Vec<(usize, Release)> {
        let mut released = Vec::new();
        if !self.limiter.is_limiting() {
            return released;
        }

        for (held, release) in self.limiter.poll(clock(now)) {
            let attempt = self.held.remove(&held).expect("only a held request is released");
            match release {
                Release::Admitted(ticket) => self.attempts.insert(attempt, Some(Arrival::Admitted(ticket))),
                Release::Shed => self.attempts.remove(&attempt),
            };
            released.push((attempt, release));
        }
        released
    }

    /// Lets the advisor switch the admission of requests on or off.
    pub(crate) fn scrape(&mut self, now: f64) {
        let Some(advisor) = &mut self.advisor else { return };
        let is_wanted = advisor.wanted_until.is_some_and(|until| now < until) || self.limiter.is_limiting();
        if is_wanted && !advisor.sees_requests {
            self.limiter.resume(Some(advisor.usual.map_or(QUICK, Duration::from_secs_f64)));
        }
        advisor.sees_requests = is_wanted;
    }
}
