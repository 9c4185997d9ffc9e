//! The size of the data that clients have written, for the quota. Tables with a bound of their own do not count.

use imbl::OrdMap;
use serde::Serialize;
use weft_codec::{Encode, msgpack};
use weft_model::catalog::Indexed;
use weft_model::health::Check;

use crate::diff::{CheckChange, differences};
use crate::state::State;

/// What a row costs beyond its content, so that many tiny rows count too.
const ROW_BYTES: usize = 128;

/// A longer output of a check is data, and no longer only a report of health.
const OUTPUT_BYTES_MAX: usize = 8 * 1024;

impl State {
    /// By how many bytes the data are larger than in `older`. The cost depends on the differences alone.
    #[must_use]
    pub fn growth_since(&self, older: &Self) -> isize {
        // A lock changes no size, and a tombstone is smaller than its key's entry.
        growth(&older.kv.entries, &self.kv.entries, |key, entry| ROW_BYTES + key.len() + entry.value.value.len())
            + growth(&older.kv.graves, &self.kv.graves, |key, _| key.len())
            + growth(&older.nodes, &self.nodes, row_bytes)
            + growth(&older.services, &self.services, row_bytes)
            + growth(&older.checks, &self.checks, row_bytes)
            + growth(&older.config, &self.config, row_bytes)
            + growth(&older.sessions, &self.sessions, row_bytes)
            + growth(&older.queries, &self.queries, row_bytes)
            + growth(&older.acl.tokens, &self.acl.tokens, row_bytes)
            + growth(&older.acl.policies, &self.acl.policies, row_bytes)
            + growth(&older.acl.roles, &self.acl.roles, row_bytes)
            + growth(&older.acl.methods, &self.acl.methods, row_bytes)
            + growth(&older.acl.rules, &self.acl.rules, row_bytes)
    }

    /// Whether the data are larger than in `older`, apart from new results of existing checks.
    #[must_use]
    pub fn has_more_data_than(&self, older: &Self) -> bool {
        let of_results: isize = self.check_changes(older).filter_map(growth_of_result).sum();
        self.growth_since(older) > of_results
    }
}

fn growth<K: Ord, V: PartialEq>(older: &OrdMap<K, V>, newer: &OrdMap<K, V>, bytes: fn(&K, &V) -> usize) -> isize {
    let size = |key: &K, row: Option<&V>| row.map_or(0, |row| bytes(key, row)).cast_signed();
    differences(older, newer).map(|(key, before, after)| size(key, after) - size(key, before)).sum()
}

fn growth_of_result(change: CheckChange<'_>) -> Option<isize> {
    let before: &Check = &change.before?.value;
    let after: &Check = &change.after?.value;
    let output = if after.output.len() <= OUTPUT_BYTES_MAX { &after.output } else { &before.output };

    let updated = Check { status: after.status, output: output.clone(), ..before.clone() };
    Some(encoded_bytes(&updated).saturating_sub(encoded_bytes(before)).cast_signed())
}

fn row_bytes<K, T: Serialize>(_: &K, row: &Indexed<T>) -> usize {
    ROW_BYTES + encoded_bytes(&*row.value)
}

fn encoded_bytes(value: &dyn Encode) -> usize {
    msgpack::to_vec(value).map_or(0, |bytes| bytes.len())
}
