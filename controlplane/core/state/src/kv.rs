//! The table of KV keys. The index of a key is the modify index of its entry, or the index of its tombstone if it was
//! deleted.
//!
//! Tombstones are reaped after a while. `floor` then replaces them: a reader that waits on a missing key with an index
//! below `floor` is answered at once, so that no deletion is missed.

use std::ops::Bound;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use weft_model::catalog::Indexed;
use weft_model::{Key, KvEntry};

use crate::state::State;

/// All KV keys, and the tombstones of recently deleted ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KvTable {
    pub(crate) entries: OrdMap<Key, Indexed<KvEntry>>,
    /// Tombstones: the log index at which each missing key was deleted.
    pub(crate) graves: OrdMap<Key, u64>,
    /// Log index of the last change of any KV key.
    pub(crate) index: u64,
    /// The highest index of all tombstones that were reaped.
    pub(crate) floor: u64,
}

impl KvTable {
    /// The KV keys that begin with `prefix`, in byte order.
    pub(crate) fn under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Key, &'a Indexed<KvEntry>)> {
        self.entries.range::<_, str>(from(prefix)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Log index of the last change to the KV key `key`. For a missing key without a tombstone this is `floor`.
    pub(crate) fn changed_at(&self, key: &str) -> u64 {
        match self.entries.get(key) {
            Some(entry) => entry.modify_index,
            None => self.graves.get(key).copied().unwrap_or(self.floor),
        }
    }

    /// The result of [`KvTable::changed_at`], and the index to report to clients. As in Consul, a missing key reports
    /// the index of the whole table.
    pub(crate) fn indexes(&self, key: &str) -> (u64, u64) {
        let reported = self.entries.get(key).map_or(self.index, |entry| entry.modify_index);
        (self.changed_at(key), reported)
    }

    /// Log index of the last change to any KV key under `prefix`, at least `floor`, and the index to report to clients.
    /// An empty prefix, or one without keys and tombstones, reports the index of the whole table.
    pub(crate) fn prefix_indexes(&self, prefix: &str) -> (u64, u64) {
        if prefix.is_empty() {
            return (self.index.max(self.floor), self.index);
        }
        let newest = self.newest_under(prefix);
        let changed_at = newest.unwrap_or(0).max(self.floor);
        if newest.is_some() { (changed_at, changed_at) } else { (changed_at, self.index) }
    }

    /// The log indexes of the tombstones of the keys that begin with `prefix`.
    pub(crate) fn graves_under<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = u64> {
        self.graves
            .range::<_, str>(from(prefix))
            .take_while(move |(key, _)| key.starts_with(prefix))
            .map(|(_, index)| *index)
    }

    fn newest_under(&self, prefix: &str) -> Option<u64> {
        let newest_grave = self.graves_under(prefix).max();
        let newest_entry = self.under(prefix).map(|(_, entry)| entry.modify_index).max();
        newest_entry.max(newest_grave)
    }
}

fn from(prefix: &str) -> (Bound<&str>, Bound<&str>) {
    (Bound::Included(prefix), Bound::Unbounded)
}

impl State {
    /// Whether any KV key was deleted at this log index or a lower one, and its tombstone still exists.
    #[must_use]
    pub fn has_tombstones(&self, index: u64) -> bool {
        self.kv.graves.values().any(|removed| *removed <= index)
    }
}
