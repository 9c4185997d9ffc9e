//! The load balancer of one worker thread for one cluster.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use super::Balance;
use super::random::Weighted;
use super::usable::{Level, Usable};

pub(in crate::upstream) struct Balancer {
    balance: Arc<Balance>,
    usable: RefCell<Usable>,
    /// The endpoint that was selected, but has got no request yet.
    next: Cell<Option<usize>>,
    in_turns: bool,
}

impl Balancer {
    pub(in crate::upstream) fn new(balance: &Arc<Balance>) -> Self {
        let usable = RefCell::new(Usable::new(balance, balance.now()));
        Self { balance: Arc::clone(balance), usable, next: Cell::new(None), in_turns: false }
    }

    /// Lets the endpoints take turns, unless the policy uses hashes.
    pub(in crate::upstream) fn in_turns(self, in_turns: bool) -> Self {
        Self { usable: RefCell::new(self.usable.into_inner().in_turns(in_turns)), in_turns, ..self }
    }

    pub(in crate::upstream) const fn balance(&self) -> &Arc<Balance> {
        &self.balance
    }

    /// Selects an endpoint that is not in `skipped`. The policies that use hashes select the same one for the same
    /// hash, the other ones select the same one until [`Self::begin`]. `is_better` tells whether its first argument
    /// should get the request instead of the second one.
    pub(in crate::upstream) fn choose(
        &self,
        hash: Option<u64>,
        skipped: &[usize],
        is_better: impl Fn(Weighted, Weighted) -> bool,
    ) -> Option<usize> {
        if let Some(monitor) = self.balance.monitor() {
            monitor.refresh();
        }

        // Rebuild the list of usable endpoints after an ejection, a return or a change of weights.
        let usable = &mut *self.usable.borrow_mut();
        if !usable.is_valid(&self.balance) {
            *usable = Usable::new(&self.balance, self.balance.now()).in_turns(self.in_turns);
            self.next.set(None);
        }

        // An endpoint that was selected but got no request keeps its turn.
        if let Some(next) = self.next.get()
            && !skipped.contains(&next)
        {
            return Some(next);
        }

        // While an endpoint has room for a probe, it gets every other request.
        if !usable.withheld.is_empty() && skipped.is_empty() && rand::random() {
            let probed = usable.withheld.iter().find(|endpoint| self.balance.load(**endpoint).counters.takes_probe());
            if let Some(&probed) = probed {
                self.next.set(Some(probed));
                return Some(probed);
            }
        }

        // Select a priority level, and then an endpoint in it.
        let uses_hash = usable.levels.first().is_some_and(Level::uses_hash);
        let hash = if uses_hash { hash } else { None };
        let level = usable.level(hash);
        let selected = usable.levels.get_mut(level)?.select(hash, skipped, &is_better);
        if skipped.is_empty() {
            self.next.set(if uses_hash { None } else { selected });
            return selected;
        }

        // If all endpoints of that level are skipped, use the first other level that gets traffic.
        let mut levels = usable.levels.iter_mut().filter(|level| level.has_load());
        selected.or_else(|| levels.find_map(|level| level.select(hash, skipped, &is_better)))
    }

    /// Records that the selected endpoint gets a request, so that the next request has a selection of its own.
    pub(in crate::upstream) fn begin(&self) {
        self.next.set(None);
    }
}
