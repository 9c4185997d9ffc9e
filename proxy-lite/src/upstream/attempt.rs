//! Records the one outcome of an attempt for its endpoint: for load balancing, ejection, failover and the statistics.

use std::cell::Cell;
use std::rc::Rc;

use tokio::time::Instant;
use weft_resilience::Outcome;

use super::balance::Balance;
use super::load::Load;
use super::pool::Slots;
use crate::address::NetAddr;
use crate::clock;
use crate::stats::UpstreamEvent;

/// An attempt at one endpoint. If it is dropped while it waits for a response, its caller has given up.
pub(crate) struct Attempt {
    pub(super) slots: Rc<Slots>,
    pub(super) chosen: usize,
    waiting_since: Cell<Option<Instant>>,
    is_deserted: bool,
}

impl Attempt {
    pub(super) fn new(slots: &Rc<Slots>, chosen: usize) -> Self {
        Self { slots: Rc::clone(slots), chosen, waiting_since: Cell::new(None), is_deserted: false }
    }

    /// A value for the further attempts within a TCP connection; `None` if the cluster does not judge them.
    pub(crate) fn within_connection(&self) -> Option<Self> {
        self.balance().monitor().is_some().then(|| Self::new(&self.slots, self.chosen))
    }

    pub(crate) fn address(&self) -> &NetAddr {
        &self.slots.endpoints.list[self.chosen].address
    }

    /// Whether a further request should go to another endpoint.
    pub(crate) fn is_withheld(&self) -> bool {
        self.balance().is_withheld(self.chosen) && !self.load().counters.takes_probe()
    }

    /// Whether the endpoint hangs, and the wait is not that of a long poll, which should not run twice.
    pub(crate) fn is_hopeless(&self) -> bool {
        let Some(monitor) = self.balance().monitor() else { return false };
        let Some(since) = self.waiting_since.get() else { return false };
        let waited = clock::now().saturating_duration_since(since);
        !monitor.has_long_requests(&self.load().counters, waited) && monitor.hanging().contains(self.address())
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        self.waiting_since.get().is_some()
    }

    /// Begins the wait for a response.
    #[inline]
    pub(crate) fn begin(&self) {
        if !self.is_waiting() && self.balance().monitor().is_some() {
            self.load().counters.begin_attempt();
        }
        self.resume();
    }

    /// Waits again after [`Self::excuse`].
    #[inline]
    pub(crate) fn resume(&self) {
        if self.is_waiting() {
            return;
        }
        self.waiting_since.set(Some(clock::now()));
        if self.balance().monitor().is_some() {
            self.load().counters.begin_wait();
        }
    }

    /// Ends the wait without an outcome, and returns when it began.
    #[inline]
    pub(crate) fn excuse(&self) -> Option<Instant> {
        let since = self.waiting_since.take()?;
        if self.balance().monitor().is_some() {
            self.load().counters.end_wait();
        }
        Some(since)
    }

    /// Records that a response without an error has begun. The time before `uploaded` is not the endpoint's.
    #[inline]
    pub(crate) fn answered(&self, uploaded: Option<Instant>) {
        if let Some(since) = self.excuse()
            && self.balance().monitor().is_some()
        {
            self.load().counters.answered(clock::now().saturating_duration_since(uploaded.unwrap_or(since)));
        }
    }

    /// Records the outcome of a response with this [status](weft_resilience::equivalent_status).
    #[inline]
    pub(crate) fn end_with_status(&self, status: u16) {
        // Outlier detection, as Envoy has it, ignores the statuses of a detected protocol.
        self.slots.report(self.chosen, if self.slots.is_detected { 200 } else { status });
        self.count(Outcome::of_status(status));
    }

    /// Records an outcome without a status of the application.
    pub(crate) fn end(&self, outcome: Outcome) {
        match outcome {
            Outcome::Good => self.slots.report(self.chosen, 200),
            Outcome::Failed | Outcome::Abandoned => self.slots.report(self.chosen, 503),
            Outcome::Undelivered => {
                self.slots.stats.happened(UpstreamEvent::Undelivered);
                self.slots.report(self.chosen, 503);
            }
            // An ejection would only add to the load of the other endpoints.
            Outcome::Shed => self.slots.stats.happened(UpstreamEvent::Shed),
        }
        self.count(outcome);
    }

    /// Records that the endpoint has accepted a TCP connection. If that carries requests, these have the outcomes.
    pub(crate) fn connected(&self) {
        self.excuse();
        self.slots.report(self.chosen, 200);
        if !self.slots.stats.carries_http() {
            self.count(Outcome::Good);
        }
    }

    /// Records that the caller has left. Returns whether it has waited long enough for that to count.
    pub(crate) fn give_up(&self) -> bool {
        let Some(since) = self.excuse() else { return false };
        let is_abandoned = self.balance().is_long_wait(clock::now().saturating_duration_since(since));
        if is_abandoned {
            self.count(Outcome::Abandoned);
        }
        is_abandoned
    }

    /// Stops counting the attempt's TCP connection as load, because its client has given up.
    pub(crate) fn desert(&mut self) {
        if !std::mem::replace(&mut self.is_deserted, true) {
            self.load().add_deserted();
        }
    }

    /// Records an outcome that outlier detection does not see, as in Envoy.
    #[inline]
    pub(crate) fn count(&self, outcome: Outcome) {
        self.excuse();
        let Some(monitor) = self.balance().monitor() else { return };
        self.load().counters.count(outcome);
        if outcome != Outcome::Good {
            monitor.refresh_now();
        }
    }

    fn balance(&self) -> &Balance {
        self.slots.balancer.balance()
    }

    pub(super) fn load(&self) -> &Load {
        self.balance().load(self.chosen)
    }
}

impl Drop for Attempt {
    #[inline]
    fn drop(&mut self) {
        if self.is_waiting() {
            self.give_up();
        }
        if self.is_deserted {
            self.load().remove_deserted();
        }
    }
}
