//! Fits the indexes of a snapshot's policy below an index of another log, and keeps their order: revisions are named by
//! indexes, and the create index of a gateway's route is its age. An index that fits stays as it is.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use weft_model::catalog::Indexed;

use super::{Floor, History, Revision, Setting};
use crate::state::State;

/// The indexes that have to stay distinct, sorted, and the index below which they have to be.
struct Renumbering {
    distinct: Vec<u64>,
    end: u64,
}

impl Renumbering {
    /// The new index; 0 if the log is too short.
    fn of(&self, index: u64) -> u64 {
        let not_lower = self.distinct.len() - self.distinct.partition_point(|known| *known < index);
        index.min(self.end.saturating_sub(not_lower as u64))
    }

    fn apply<T>(&self, row: &mut Indexed<T>) {
        row.create_index = self.of(row.create_index).max(1);
        row.modify_index = self.of(row.modify_index).max(1);
    }
}

impl State {
    /// Gives the history and the config entries indexes below `end`. The oldest revisions are dropped if they do not fit.
    pub(crate) fn renumber_policy(&mut self, end: u64) {
        let routes = self.config.values().filter(|entry| entry.value.kind().is_ordered_by_age());
        let mut distinct: BTreeSet<_> = routes.map(|route| route.create_index).collect();
        distinct.extend(self.records().map(|revision| revision.index));
        distinct.extend(self.history_floor().map(|floor| floor.index));
        let new = Renumbering { distinct: distinct.into_iter().collect(), end };

        for (key, mut entry) in self.config.clone() {
            new.apply(&mut entry);
            self.config.insert(key, entry);
        }
        self.history = self.history.as_ref().map(|history| history.renumbered(&new));
    }
}

impl History {
    fn renumbered(&self, new: &Renumbering) -> Self {
        let floor = Floor { index: new.of(self.floor.index), ..self.floor };
        let mut history = Self { floor, bytes: 0, revisions: OrdMap::new() };

        for revision in self.revisions.values().cloned().map(Arc::unwrap_or_clone) {
            let mut revision = Revision { index: new.of(revision.index), ..revision };
            for (_, before) in revision.changed.iter_mut().chain(&mut revision.reindexed) {
                match before {
                    Some(Setting::Entry(entry)) => new.apply(entry),
                    Some(Setting::DefaultPolicy(policy)) => new.apply(policy),
                    Some(Setting::CaConfig(_) | Setting::CaRoot { .. }) | None => {}
                }
            }

            // A revision that does not fit into the log is dropped, and the history begins after it.
            match revision.index {
                0 => history.floor.at = revision.at,
                _ => history.add(revision),
            }
        }
        history
    }
}
