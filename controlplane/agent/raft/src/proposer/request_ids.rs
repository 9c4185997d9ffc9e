//! The request ids of the writes that this server proposes.
//!
//! A request id is unique among all servers and all their runs, and is kept through every attempt. Each write
//! also carries the number below which all writes have been answered or given up. Servers need not remember
//! those request ids, and must not apply them any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;
use weft_model::RequestId;

use crate::simulation::SimulationRng;

/// Allocates request ids.
pub(super) struct RequestIdAllocator {
    origin: u64,
    open: Mutex<Open>,
}

struct Open {
    next: u64,
    /// The first request number of each batch of writes in progress.
    batches: BTreeSet<u64>,
}

/// The request ids of one batch of writes. After this value is dropped, none of them is ever sent again.
pub(super) struct RequestIds {
    allocator: Arc<RequestIdAllocator>,
    first: u64,
    /// All writes with a lower request number have been answered or given up.
    pub(super) settled: u64,
}

impl RequestIdAllocator {
    /// Starts the sequence of request ids for one run of this server.
    pub(super) fn new() -> Arc<Self> {
        let origin = SimulationRng.next_u64();
        Arc::new(Self { origin, open: Mutex::new(Open { next: 1, batches: BTreeSet::new() }) })
    }

    pub(super) fn take(self: &Arc<Self>, count: usize) -> RequestIds {
        let mut open = self.open.lock();
        let first = open.next;
        open.next += count.max(1) as u64;
        open.batches.insert(first);
        let settled = open.batches.first().copied().unwrap_or(first);
        RequestIds { allocator: Arc::clone(self), first, settled }
    }
}

impl RequestIds {
    pub(super) fn id(&self, position: usize) -> RequestId {
        RequestId { origin: self.allocator.origin, sequence: self.first + position as u64 }
    }
}

impl Drop for RequestIds {
    fn drop(&mut self) {
        self.allocator.open.lock().batches.remove(&self.first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_settled_up_to_the_oldest_open_batch() {
        let sequence = RequestIdAllocator::new();
        let first = sequence.take(3);
        let second = sequence.take(2);
        let third = sequence.take(1);
        assert_eq!((first.id(2).sequence, second.id(0).sequence, third.id(0).sequence), (3, 4, 6));
        assert_eq!((first.settled, second.settled, third.settled), (1, 1, 1));
        drop(second);
        assert_eq!(sequence.take(1).settled, 1);
        drop(first);
        assert_eq!(sequence.take(1).settled, 6);
        drop(third);
        let last = sequence.take(1);
        assert_eq!((last.settled, last.id(0).sequence), (9, 9));
    }
}
