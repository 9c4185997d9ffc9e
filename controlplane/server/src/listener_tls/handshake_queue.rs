//! Limits the concurrent TLS handshakes of a gRPC port. Connections wait here, because the system's accept queue is shorter
//! than the number of proxies that reconnect at once, and resets the connections beyond it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

const HANDSHAKES_MAX: usize = 256;

/// The most concurrent handshakes with one client address, so that silent clients cannot use up all of them.
pub(super) const HANDSHAKES_OF_ONE: usize = 64;

pub(super) struct HandshakeQueue {
    slots: Semaphore,
    released: Notify,
    by_address: Mutex<HashMap<IpAddr, Weak<Semaphore>>>,
}

/// The permit for one handshake.
pub(super) struct Slot<'a> {
    queue: &'a HandshakeQueue,
    _of_address: OwnedSemaphorePermit,
}

impl HandshakeQueue {
    pub(super) fn new() -> Self {
        Self { slots: Semaphore::new(HANDSHAKES_MAX), released: Notify::new(), by_address: Mutex::default() }
    }

    /// The newest connection goes first: in a long queue, the clients of the oldest ones are about to give up.
    pub(super) async fn acquire(&self, from: IpAddr) -> Option<Slot<'_>> {
        let of_address = self.of_address(from).acquire_owned().await.ok()?;
        loop {
            let mut released = pin!(self.released.notified());
            released.as_mut().enable();
            if let Ok(slot) = self.slots.try_acquire() {
                slot.forget();
                return Some(Slot { queue: self, _of_address: of_address });
            }
            released.await;
        }
    }

    fn of_address(&self, from: IpAddr) -> Arc<Semaphore> {
        let mut all = self.by_address.lock();
        if let Some(known) = all.get(&from).and_then(Weak::upgrade) {
            return known;
        }
        if all.len() == all.capacity() {
            all.retain(|_, slots| slots.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        let slots = Arc::new(Semaphore::new(HANDSHAKES_OF_ONE));
        all.insert(from, Arc::downgrade(&slots));
        slots
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.queue.slots.add_permits(1);
        self.queue.released.notify_last();
    }
}
