//! Keeps a restored or empty state away from the proxies of pods, until their Kubernetes controller has brought it up to
//! date. They would otherwise call pods that are gone, and enforce the rules of the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use weft_model::Topic;
use weft_policy::controller_resync::{Keys, pending};
use weft_state::{State, StateView, Store};

/// How long proxies wait for a controller, which may be down.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// The modify index of the CA when the last hold began, and the end of that hold.
///
/// Each restore changes that index, and a write of keys does not. So a token that may only write keys cannot prolong a hold.
#[derive(Default)]
pub(super) struct ResyncHold(Mutex<Option<(u64, Instant)>>);

impl ResyncHold {
    /// Whether the proxies on a node must not get this state.
    pub(super) fn applies(&self, state: &State, node: &str) -> bool {
        self.current(state, node).is_some()
    }

    /// Waits until the proxies on a node may get the current state.
    pub(super) async fn wait(&self, store: &Arc<Store>, node: &str) {
        loop {
            let Some((keys, end)) = self.current(&store.current(), node) else { return };
            let mut changes = store.subscribe(BTreeSet::from([Topic::Kv(keys.done.into())]));
            // The controller may have finished just before the subscription.
            if !self.applies(&store.current(), node) {
                return;
            }

            tokio::select! {
                _ = timeout_at(end, changes.changed()) => {}
                () = store.waits_ended() => return,
            }
        }
    }

    fn current(&self, state: &State, node: &str) -> Option<(Keys, Instant)> {
        let view = StateView::untracked(state);
        let keys = pending(&view, node)?;

        let now = Instant::now();
        let end = self.end(view.ca().map_or(0, |ca| ca.modify_index), now);
        (now < end).then_some((keys, end))
    }

    fn end(&self, ca_index: u64, now: Instant) -> Instant {
        let mut last = self.0.lock();
        last.take_if(|(index, _)| *index < ca_index);
        last.get_or_insert((ca_index, now + HOLD_MAX)).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_ca_begins_another_hold() {
        let hold = ResyncHold::default();
        let start = Instant::now();
        let later = start + 10 * HOLD_MAX;
        assert_eq!(hold.end(5, start), start + HOLD_MAX);
        assert_eq!(hold.end(5, later), start + HOLD_MAX);
        assert_eq!(hold.end(6, later), later + HOLD_MAX);
    }
}
