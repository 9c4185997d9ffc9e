//! What has happened to policy since a plan was made, and to the config entries with a mark.

use std::collections::BTreeSet;

use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::txn::MARK;

use super::{Revision, Setting, Subject};
use crate::state::State;

impl State {
    /// The kinds and names of the config entries with a mark.
    pub fn marked<'a>(&'a self, mark: &'a str) -> impl Iterator<Item = (Kind, &'a str)> {
        let entries = self.config.iter().filter(move |(_, entry)| has_mark(&entry.value, mark));
        entries.map(|((kind, name), _)| (*kind, name.as_str()))
    }

    /// The config entries that had a mark within the history, and no longer exist.
    #[must_use]
    pub fn pruned(&self, mark: &str) -> BTreeSet<&Subject> {
        let changes = self.revisions().flat_map(|revision| &revision.changed);
        let marked = changes.filter(|(_, before)| is_marked(before.as_ref(), mark)).map(|(subject, _)| subject);
        marked.filter(|subject| self.setting(subject).is_none()).collect()
    }

    /// Checks that no revision after the log index `since` has changed policy; with `mark`, an entry that has or had this
    /// mark.
    pub(crate) fn check_unchanged(&self, since: u64, mark: Option<&str>) -> Result<(), String> {
        if since > self.index || self.history_floor().is_none_or(|floor| since < floor.index) {
            return Err(format!("the history does not have the index {since}"));
        }
        let mut later = self.revisions().take_while(|revision| revision.index > since);
        match mark {
            None if later.next().is_some() => Err(format!("the policy has changed since index {since}")),
            Some(mark) if later.any(|revision| self.concerns_mark(revision, mark)) => {
                Err(format!("an entry with the mark {mark:?} has changed since index {since}"))
            }
            None | Some(_) => Ok(()),
        }
    }

    /// A value that a revision has written is the current one, or the former value of a later revision.
    fn concerns_mark(&self, revision: &Revision, mark: &str) -> bool {
        let mut changes = revision.changed.iter();
        changes.any(|(subject, before)| {
            is_marked(before.as_ref(), mark) || is_marked(self.setting(subject).as_ref(), mark)
        })
    }
}

fn is_marked(setting: Option<&Setting>, mark: &str) -> bool {
    matches!(setting, Some(Setting::Entry(entry)) if has_mark(&entry.value, mark))
}

fn has_mark(entry: &ConfigEntry, mark: &str) -> bool {
    entry.meta().get(MARK).is_some_and(|found| found == mark)
}
