//! A table of limited size that drops the entries which were used longest ago.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// A map with at most `MAX` entries. Inserting and getting an entry count as its use.
pub struct Recent<K, V, const MAX: usize> {
    entries: HashMap<K, Entry<V>>,
    uses: u64,
}

struct Entry<V> {
    value: V,
    last_use: u64,
}

impl<K, V, const MAX: usize> Default for Recent<K, V, MAX> {
    fn default() -> Self {
        Self { entries: HashMap::new(), uses: 0 }
    }
}

impl<K: Eq + Hash, V, const MAX: usize> Recent<K, V, MAX> {
    pub fn get<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.get_mut(key)?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(&entry.value)
    }

    pub fn insert(&mut self, key: K, value: V) {
        if self.entries.len() >= MAX && !self.entries.contains_key(&key) {
            self.drop_oldest();
        }
        self.uses += 1;
        self.entries.insert(key, Entry { value, last_use: self.uses });
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.entries.remove(key).map(|entry| entry.value)
    }

    pub fn retain(&mut self, keep: impl Fn(&V) -> bool) {
        self.entries.retain(|_, entry| keep(&entry.value));
    }

    /// Drops an eighth at once, so that an insertion takes constant time on average and a lookup maintains no order.
    fn drop_oldest(&mut self) {
        let mut uses: Vec<u64> = self.entries.values().map(|entry| entry.last_use).collect();
        let newest_dropped = *uses.select_nth_unstable(MAX / 8).1;
        self.entries.retain(|_, entry| entry.last_use > newest_dropped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_keeps_the_newest_entries_and_those_in_use() {
        let mut table = Recent::<u32, u32, 64>::default();
        for key in 0..1000 {
            table.insert(key, key);
            assert_eq!(table.get(&0), Some(&0));
            assert!(table.entries.len() <= 64);
            assert!((key.saturating_sub(50)..=key).all(|recent| table.entries.contains_key(&recent)));
        }
    }
}
