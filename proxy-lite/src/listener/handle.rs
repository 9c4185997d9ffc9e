//! The current configuration of a listener, shared with its open connections: the newest RBAC rules apply to each
//! request.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::assemble::ActiveListener;
use crate::clock;
use crate::tls::Peer;

/// How long calls may still begin on a connection after its listener has got another protocol.
const PROTOCOL_GRACE: Duration = Duration::from_secs(2);

/// How long an idle HTTP/1.1 connection stays open after its time limit.
const LAST_REQUEST_GRACE: Duration = Duration::from_secs(5);

/// Gives a connection the newest configuration of its listener. Clones refer to the same listener.
#[derive(Clone)]
pub(crate) struct ListenerHandle {
    inner: Rc<Inner>,
    /// The time from which on the connection takes no new requests, plus `Inner::skipped`; `None`: no such limit.
    until: Option<Instant>,
    /// How often the listener had been drained when the connection began.
    drains: u32,
    /// Whether the connection speaks HTTP; `None` for a handle that follows a change of the listener's protocol.
    is_http: Option<bool>,
}

struct Inner {
    /// The newest configuration of the listener; `None`: the listener was removed.
    live: RefCell<Option<Arc<ActiveListener>>>,
    /// The last configuration with the other protocol, for the connections from that time.
    former: RefCell<Option<Arc<ActiveListener>>>,
    /// The process shuts down: clients are still served, and asked to disconnect.
    is_closing: Cell<bool>,
    /// How often the listener was drained. Each drain asks the clients to disconnect that are connected at that time.
    drains: Cell<u32>,
    /// The time that the system clock has skipped since the listener was opened.
    skipped: Cell<Duration>,
    changed: Notify,
}

impl ListenerHandle {
    pub(crate) fn new(live: Arc<ActiveListener>) -> Self {
        let inner = Inner {
            live: RefCell::new(Some(live)),
            former: RefCell::new(None),
            is_closing: Cell::new(false),
            drains: Cell::new(0),
            skipped: Cell::default(),
            changed: Notify::new(),
        };
        Self { inner: Rc::new(inner), until: None, drains: 0, is_http: None }
    }

    pub(crate) fn get(&self) -> Option<Arc<ActiveListener>> {
        let config = if self.is_outdated() { &self.inner.former } else { &self.inner.live };
        config.borrow().clone()
    }

    /// A handle for a connection that keeps the protocol of `live`.
    pub(crate) fn speaking(&self, live: &ActiveListener) -> Self {
        Self { is_http: Some(live.is_http()), ..self.clone() }
    }

    /// A handle for a TCP connection that goes on as one of the listener's new protocol, HTTP.
    pub(crate) fn speaking_http(&self) -> Self {
        Self { is_http: Some(true), ..self.begun() }
    }

    /// Whether the listener now has another protocol than the connection.
    pub(crate) fn is_outdated(&self) -> bool {
        self.inner.live.borrow().as_ref().is_some_and(|live| self.is_http == Some(!live.is_http()))
    }

    /// Waits until the listener has another protocol than the connection, and rules that the former one cannot enforce for
    /// this caller. A TCP connection of the application ends anyway, so that its next requests follow the routes, unless it
    /// `carries_http`: then the proxy knows where its requests end.
    pub(crate) async fn until_unfit(&self, caller: Option<&Peer>, carries_http: &Cell<bool>) {
        loop {
            if self.is_outdated() {
                if !self.inner.live.borrow().as_ref().is_some_and(|live| live.allows_all(caller)) {
                    return;
                }
                if caller.is_none() && self.is_http == Some(false) && !carries_http.get() {
                    return Box::pin(sleep(PROTOCOL_GRACE)).await;
                }
            }
            self.changed().await;
        }
    }

    /// Replaces the listener's configuration, or removes it with `None`, and wakes the listener's connections.
    pub(crate) fn set(&self, live: Option<Arc<ActiveListener>>) {
        let previous = self.inner.live.replace(live.clone());
        if previous.as_ref().map(Arc::as_ptr) == live.as_ref().map(Arc::as_ptr) {
            return;
        }

        if let Some(previous) = previous
            && let Some(live) = live
        {
            // An HTTP/2 connection keeps the header timeout with which it began.
            if previous.header_timeout() != live.header_timeout() {
                self.drain();
            }
            // Open connections still need the configuration for their protocol.
            if previous.is_http() != live.is_http() {
                self.inner.former.replace(Some(previous));
                self.drain();
            }
        }
        self.inner.changed.notify_waiters();
    }

    /// Asks all clients of the listener to disconnect, also those that connect later.
    pub(crate) fn close(&self) {
        if !self.inner.is_closing.replace(true) {
            self.inner.changed.notify_waiters();
        }
    }

    /// A handle of the listener for a client connection that begins now.
    pub(crate) fn begun(&self) -> Self {
        Self { drains: self.inner.drains.get(), ..self.clone() }
    }

    /// Asks the clients of the listener to disconnect that are connected now.
    pub(crate) fn drain(&self) {
        self.inner.drains.set(self.inner.drains.get() + 1);
        self.inner.changed.notify_waiters();
    }

    /// A handle for a connection that takes new requests until the duration `time` has passed.
    pub(crate) fn lasting(&self, time: Duration) -> Self {
        Self { until: Instant::now().checked_add(time.saturating_add(self.inner.skipped.get())), ..self.clone() }
    }

    /// Lets the connections look at the ends of their grants and certificates again, after a jump of the system clock.
    pub(crate) fn clock_jumped(&self, skipped: Duration) {
        self.inner.skipped.set(self.inner.skipped.get().saturating_add(skipped));
        self.inner.changed.notify_waiters();
    }

    /// The time from which on the connection takes no new requests.
    fn limit(&self) -> Option<Instant> {
        Some(self.until?.checked_sub(self.inner.skipped.get()).unwrap_or_else(clock::now))
    }

    /// Whether the client connection takes no new requests any more.
    pub(crate) fn is_over(&self) -> bool {
        let is_taken = self.inner.is_closing.get() || self.inner.live.borrow().is_none() || self.is_drained();
        is_taken || self.limit().is_some_and(|limit| clock::now() >= limit)
    }

    fn is_drained(&self) -> bool {
        self.drains != self.inner.drains.get()
    }

    /// Waits until an HTTP/2 connection should take no new streams.
    pub(crate) async fn until_drained(&self) {
        let drains = async {
            while !self.is_drained() {
                self.changed().await;
            }
        };
        tokio::select! {
            () = self.until_gone() => {}
            () = drains => {}
        }
    }

    /// Waits until the listener is removed or has another protocol, the process shuts down, or the connection has reached
    /// its time limit.
    pub(crate) async fn until_gone(&self) {
        while self.get().is_some() && !self.inner.is_closing.get() {
            if self.is_outdated() {
                let end = Instant::now() + PROTOCOL_GRACE;
                return Box::pin(sleep_until(self.limit().map_or(end, |limit| limit.min(end)))).await;
            }
            let Some(limit) = self.limit() else {
                self.changed().await;
                continue;
            };
            if timeout_at(limit, self.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Waits until an idle HTTP/1.1 connection should be closed. Only a response can announce its end, so after its time
    /// limit it waits for a last request. Closing it at once would fail a request that is on its way.
    pub(crate) async fn until_idle_ends(&self) {
        self.until_gone().await;
        if !self.is_outdated() {
            let unlimited = Self { until: None, ..self.clone() };
            drop(Box::pin(tokio::time::timeout(LAST_REQUEST_GRACE, unlimited.until_gone())).await);
        }
    }

    /// Waits until the configuration of the listener changes, its clients are asked to disconnect, or the clock jumps.
    pub(crate) async fn changed(&self) {
        self.inner.changed.notified().await;
    }

    /// Like [`Self::changed`], but returns after `time` at the latest.
    pub(crate) async fn changed_within(&self, time: Option<std::time::Duration>) {
        match time {
            // Few connections need the timer, so it takes no room in the others.
            Some(time) => drop(Box::pin(tokio::time::timeout(time, self.changed())).await),
            None => self.changed().await,
        }
    }
}
