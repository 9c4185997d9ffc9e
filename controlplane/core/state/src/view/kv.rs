//! Queries of the KV store. Lists are in byte order.

use std::ops::Bound;
use std::sync::Arc;

use weft_model::catalog::Indexed;
use weft_model::{Key, KvEntry, Topic};

use super::StateView;

impl StateView<'_> {
    /// One key.
    #[must_use]
    pub fn kv(&self, key: &str) -> Option<Indexed<KvEntry>> {
        self.note(Topic::Kv(key.into()));
        self.state.kv.entries.get(key).cloned()
    }

    /// The number of keys.
    #[must_use]
    pub fn kv_count(&self) -> usize {
        self.note(Topic::KvPrefix("".into()));
        self.state.kv.entries.len()
    }

    /// All KV keys that begin with `prefix`, with their entries.
    #[must_use]
    pub fn kv_list(&self, prefix: &str) -> Vec<(Key, Indexed<KvEntry>)> {
        self.note(Topic::KvPrefix(prefix.into()));
        self.state.kv.under(prefix).map(|(key, entry)| (Arc::clone(key), entry.clone())).collect()
    }

    /// The KV keys that begin with `prefix`, cut after the first `separator` past the prefix, without duplicates. An
    /// empty separator cuts nothing.
    #[must_use]
    pub fn kv_keys(&self, prefix: &str, separator: &str) -> Vec<Key> {
        self.note(Topic::KvPrefix(prefix.into()));
        let mut names: Vec<Key> = Vec::new();
        let from =
            |first: &str| self.state.kv.entries.range::<_, Key>((Bound::Included(Key::from(first)), Bound::Unbounded));

        let mut entries = from(prefix);
        while let Some((key, _)) = entries.next().filter(|(key, _)| key.starts_with(prefix)) {
            let cut = if separator.is_empty() { None } else { key[prefix.len()..].find(separator) };
            let Some(cut) = cut else {
                names.push(Arc::clone(key));
                continue;
            };

            let name = &key[..prefix.len() + cut + separator.len()];
            // Keys that are equal after the cut are adjacent, because keys are in byte order.
            if names.last().is_none_or(|last| **last != *name) {
                names.push(name.into());
                // Skip the other keys with this beginning.
                entries = from(&format!("{name}{}", char::MAX));
            }
        }
        names
    }
}
