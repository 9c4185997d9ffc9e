//! Tracks up to which Raft index an xDS stream's latest resource set is current.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use weft_state::Store;
use weft_xds::resources::Topics;
use weft_xds::source;

/// The state topics from which an xDS stream's latest resource set was built, and the Raft index up to which it is
/// current. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Freshness {
    read: Arc<Mutex<Read>>,
    moved: Arc<Notify>,
}

#[derive(Default)]
struct Read {
    /// The state topics from which the xDS stream's latest resource set was built; `None` if no set was recorded yet.
    topics: Option<Topics>,
    /// The latest Raft index at which the xDS resource set is known to be current.
    at: u64,
}

impl Freshness {
    /// Records that the latest xDS resource set was built from these state topics at this index, and wakes those who
    /// wait for it.
    pub(super) fn record(&self, topics: &Topics, at: u64) {
        let mut read = self.read.lock();
        // Never decrease the index: the reader may have found a later one at which the same topics were unchanged.
        *read = Read { topics: Some(topics.clone()), at: at.max(read.at) };
        drop(read);
        self.moved.notify_waiters();
    }

    /// Returns the function with which the ledger of xDS acknowledgements reads the index. It compares the topics with
    /// the state itself, because change notifications arrive later.
    pub(super) fn reader(&self, store: &Arc<Store>) -> source::Freshness {
        let read = Arc::clone(&self.read);
        let store = Arc::clone(store);
        let index = move |wanted: u64| {
            let state = store.current();
            let mut read = read.lock();
            let is_behind = read.at < wanted.min(state.index());
            // If the state has changed in one of the topics, keep the index. Then a change that was once reported as
            // enforced stays so.
            if is_behind && read.topics.as_ref().is_some_and(|topics| topics.changed_at(&state) <= read.at) {
                read.at = state.index().max(read.at);
            }
            read.at
        };

        let read = Arc::clone(&self.read);
        let topics = Arc::new(move || read.lock().topics.clone());
        source::Freshness { index: Arc::new(index), topics, moved: Arc::clone(&self.moved) }
    }
}
