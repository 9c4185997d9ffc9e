//! The entries that a plan writes and deletes. No IO.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::entries::{Entries, EntryKey, StoredEntry, WantedEntry};
use super::linked::{HAS_RESOURCE, handed_over, heir_with_resource, is_resource, with_heirs, with_interest};
use crate::names::{CLUSTER_META, EXTERNAL_SOURCE, SOURCE_META};
use crate::settings::Settings;

impl Entries<'_> {
    /// The whole entries with their sources: the wanted ones, and those whose owner or heirs change.
    pub(crate) fn writes(&self, settings: &Settings) -> impl Iterator<Item = (&EntryKey, &str, Value)> {
        let wanted =
            self.wanted.iter().map(|(key, wanted)| (key, wanted.source.as_str(), self.whole(settings, key, wanted)));

        let owner = settings.owner();
        let kept = self.unwanted().filter(|(_, source, _)| !self.withdrawn.contains(*source));
        wanted.chain(kept.filter_map(move |(key, source, stored)| {
            let entry = match stored.linked {
                Some(_) => with_interest(stored, &owner, self.needed.contains(key).then(|| self.declared_in(key))),
                None => handed_over(stored),
            };
            Some((key, source, entry?))
        }))
    }

    pub(super) fn deletions(&self) -> impl Iterator<Item = (&EntryKey, &str, &StoredEntry)> {
        let is_unused = |stored: &StoredEntry| stored.linked.is_none() && stored.heirs.is_empty();
        self.unwanted().filter(move |(_, source, stored)| is_unused(stored) || self.withdrawn.contains(*source))
    }

    /// The other entries of this cluster and of linked ones. Frozen entries, whose resource has a fault, stay as they are.
    fn unwanted(&self) -> impl Iterator<Item = (&EntryKey, &str, &StoredEntry)> {
        let others = self.stored.iter().filter(|(key, _)| !self.wanted.contains_key(key) && !self.frozen.contains(key));
        others.filter_map(|(key, stored)| {
            let source = stored.source.as_ref().or(stored.linked.as_ref().map(|linked| &linked.source))?;
            Some((key, source.as_str(), stored))
        })
    }

    fn whole(&self, settings: &Settings, key: &EntryKey, wanted: &WantedEntry) -> Value {
        let stored = self.stored.get(key);

        // An heir still has the resource that this cluster has deleted.
        if let Some(stored) = stored
            && heir_with_resource(stored).is_some()
            && let Some(entry) = handed_over(stored)
            && stored.source.as_deref().is_some_and(is_resource)
            && !is_resource(&wanted.source)
        {
            return entry;
        }

        let owner = settings.owner();
        let mut entry = wanted.fields.clone();
        entry["Kind"] = json!(key.0);
        entry["Name"] = json!(key.1);
        for (name, value) in [(CLUSTER_META, owner.as_str()), (SOURCE_META, &wanted.source), EXTERNAL_SOURCE] {
            entry["Meta"][name] = json!(value);
        }

        if !settings.is_linked {
            return entry;
        }
        let mut heirs = stored.map(|stored| stored.heirs.clone()).unwrap_or_default();
        heirs.remove(&owner);
        with_heirs(entry, &heirs)
    }

    /// What this cluster says about itself as an heir of an entry.
    fn declared_in(&self, key: &EntryKey) -> String {
        let (kind, name) = key;
        let mut words = Vec::new();
        if self.with_equal_resource.contains(key) {
            words.push(HAS_RESOURCE);
        }
        if *kind == Kind::ServiceDefaults {
            words.extend(self.declared.get(name).map(String::as_str));
        }
        words.join(" ")
    }
}
