//! Lets requests wait for the decisions of a [`Limiter`]. The worker threads of this proxy share one gate for each port of
//! the application, and Envoy's advisor has the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::sleep;
use weft_resilience::admission::{Arrival, CallerId, Held, Limiter, POLL_EVERY, QUICK, Release, Ticket};

use crate::clock;

/// Admits the requests to one application.
#[derive(Debug, Default)]
pub struct Gate {
    state: Mutex<State>,
    /// The application answers quickly, so requests need not take the lock.
    is_bypassed: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    limiter: Limiter,
    waiters: BTreeMap<Held, oneshot::Sender<Release>>,
    has_timer: bool,
    now: Duration,
}

/// An admitted request. If it is dropped without a result, its caller has given up.
pub struct Admitted {
    gate: Arc<Gate>,
    ticket: Option<Ticket>,
}

/// Withdraws a held request whose caller leaves.
struct Waiter<'a> {
    gate: &'a Gate,
    held: Held,
}

impl Gate {
    /// Whether the application answers so quickly that requests need no admission.
    #[inline]
    pub fn is_bypassed(&self) -> bool {
        self.is_bypassed.load(Relaxed)
    }

    /// Notes how long a request has waited that has bypassed the gate.
    #[inline]
    pub(crate) fn note_bypassed(&self, waited: Duration) {
        if waited > QUICK && self.is_bypassed() {
            self.resume(None);
        }
    }

    /// Prepares for requests after some have bypassed the gate. `usual` is their response time.
    pub fn resume(&self, usual: Option<Duration>) {
        self.change(&mut |state| state.limiter.resume(usual));
    }

    /// Whether requests may be held.
    pub fn is_limiting(&self) -> bool {
        self.change(&mut |_| ());
        self.state.lock().limiter.is_limiting()
    }

    /// Waits until the application may get a request of this caller. Returns `None` if the request is shed.
    pub async fn admit(self: &Arc<Self>, caller: CallerId) -> Option<Admitted> {
        let (held, release) = {
            let state = &mut *self.state.lock();
            state.read_clock();
            let held = match state.limiter.arrive(caller, state.now) {
                Arrival::Admitted(ticket) => return Some(Admitted { gate: Arc::clone(self), ticket: Some(ticket) }),
                Arrival::Held(held) => held,
            };

            let (sender, release) = oneshot::channel();
            state.waiters.insert(held, sender);
            if !std::mem::replace(&mut state.has_timer, true) {
                weft_tasks::spawn(Arc::clone(self).poll_while_held());
            }
            (held, release)
        };

        let _waiter = Waiter { gate: self, held };
        match release.await.ok()? {
            Release::Admitted(ticket) => Some(Admitted { gate: Arc::clone(self), ticket: Some(ticket) }),
            Release::Shed => None,
        }
    }

    async fn poll_while_held(self: Arc<Self>) {
        let mut has_waiters = true;
        while has_waiters {
            sleep(POLL_EVERY).await;
            self.change(&mut |state| {
                has_waiters = !state.waiters.is_empty();
                state.has_timer = has_waiters;
            });
        }
    }

    /// Changes the state, and then wakes the requests whose wait ends.
    fn change(&self, change: &mut dyn FnMut(&mut State)) {
        let state = &mut *self.state.lock();
        state.read_clock();
        change(state);

        for (held, release) in state.limiter.poll(state.now) {
            if let Some(waiter) = state.waiters.remove(&held) {
                // The request may be leaving just now.
                let _ = waiter.send(release);
            }
        }
        self.is_bypassed.store(state.limiter.is_idle(), Relaxed);
    }
}

impl State {
    /// The cached clocks of the threads differ a little, and the time must not run backwards.
    fn read_clock(&mut self) {
        self.now = self.now.max(clock::since_start());
    }
}

impl Admitted {
    /// Records that the application's response has begun.
    pub fn answered(mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.gate.change(&mut |state| state.limiter.answered(&ticket, state.now));
        }
    }

    /// Ends a request whose time says nothing about a queue: an upload, or one whose connection was refused or reset.
    pub fn excuse(mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.gate.change(&mut |state| state.limiter.failed(&ticket));
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.gate.change(&mut |state| state.limiter.abandoned(&ticket, state.now));
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.gate.change(&mut |state| {
            if state.waiters.remove(&self.held).is_some() {
                state.limiter.withdraw(&self.held, state.now);
            }
        });
    }
}
