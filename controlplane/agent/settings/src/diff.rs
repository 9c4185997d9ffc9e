//! The configured value of each key, compared at a reload to find the keys that changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use serde_json::Value;

/// Every configuration key that is set, with its value. `Debug` shows no values, because some are secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SetKeys(BTreeMap<String, Vec<Value>>);

impl SetKeys {
    /// Records the value of a configuration key. Lists from several sources are concatenated; of other values the last
    /// one wins.
    pub(super) fn note(&mut self, key: &str, value: &Value) {
        let values = self.0.entry(key.to_owned()).or_default();
        if !value.is_array() {
            values.clear();
        }
        values.push(value.clone());
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// The last value that was set for a configuration key.
    pub(super) fn last(&self, key: &str) -> Option<&Value> {
        self.0.get(key)?.last()
    }

    /// The files and directories that keys such as `cert_file` and `ca_path` name.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        let keys = self.0.keys().filter(|key| key.ends_with("_file") || key.ends_with("_path"));
        keys.filter_map(|key| self.last(key)?.as_str()).map(PathBuf::from).collect()
    }

    /// The configuration keys whose values differ from those in `other`.
    pub fn differing<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let keys = self.0.keys().chain(other.0.keys()).map(String::as_str);
        keys.filter(|key| self.0.get(*key) != other.0.get(*key)).collect()
    }
}

impl fmt::Debug for SetKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn added_removed_and_changed_keys_differ() {
        let of = |pairs: &[(&str, Value)]| {
            let mut written = SetKeys::default();
            pairs.iter().for_each(|(key, value)| written.note(key, value));
            written
        };
        let former = of(&[("a", json!(1)), ("b", json!(1)), ("c", json!(1)), ("l", json!([1])), ("l", json!([2]))]);
        let now = of(&[("a", json!(0)), ("a", json!(1)), ("b", json!(2)), ("d", json!(1)), ("l", json!([2]))]);
        assert_eq!(now.differing(&former), BTreeSet::from(["b", "c", "d", "l"]));
        assert!(!format!("{:?}", of(&[("encrypt", json!("secret"))])).contains("secret"));
    }
}
