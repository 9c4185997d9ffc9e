//! Builds B-trees by inserting one item after the other.

use std::collections::{BTreeMap, BTreeSet};

/// Like `BTreeSet::from_iter`, except that the first of equal items stays.
pub fn btree_set<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    for item in items {
        set.insert(item);
    }
    set
}

/// Like `BTreeMap::from_iter`, except that the first of equal keys stays, with the last value.
pub fn btree_map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        map.insert(key, value);
    }
    map
}

/// `collect` for B-trees.
pub trait CollectOrdered: Iterator + Sized {
    /// Collects the items into a `BTreeSet` or a `BTreeMap`, or up to the first error into a `Result` of one.
    fn collect_ordered<C: FromItems<Self::Item>>(self) -> C {
        C::from_items(self)
    }
}

impl<I: Iterator> CollectOrdered for I {}

/// What [`CollectOrdered::collect_ordered`] can build.
pub trait FromItems<T> {
    fn from_items(items: impl Iterator<Item = T>) -> Self;
}

impl<T: Ord> FromItems<T> for BTreeSet<T> {
    fn from_items(items: impl Iterator<Item = T>) -> Self {
        btree_set(items)
    }
}

impl<K: Ord, V> FromItems<(K, V)> for BTreeMap<K, V> {
    fn from_items(entries: impl Iterator<Item = (K, V)>) -> Self {
        btree_map(entries)
    }
}

impl<T, E, C: FromItems<T> + Default + Extend<T>> FromItems<Result<T, E>> for Result<C, E> {
    fn from_items(items: impl Iterator<Item = Result<T, E>>) -> Self {
        let mut collected = C::default();
        for item in items {
            collected.extend([item?]);
        }
        Ok(collected)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_result_is_that_of_collect(entries in proptest::collection::vec((0..20_u8, 0..50_u8), 0..60)) {
            let entries = || entries.iter().copied();
            prop_assert_eq!(entries().collect_ordered::<BTreeMap<_, _>>(), entries().collect());
            prop_assert_eq!(entries().collect_ordered::<BTreeSet<_>>(), entries().collect());
            let checked = || entries().map(|(key, value)| if value == 0 { Err(key) } else { Ok((key, value)) });
            prop_assert_eq!(checked().collect_ordered::<Result<BTreeMap<_, _>, _>>(), checked().collect());
        }
    }
}
