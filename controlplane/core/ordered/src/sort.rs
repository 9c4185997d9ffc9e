//! Sorts the positions of a slice, and then moves its items, so that the sort is compiled once for all types.

use std::cmp::Ordering;

/// Stable sorts, like the methods of slices without `indirect_`.
pub trait IndirectSort<T> {
    fn indirect_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Computes the key of each item once.
    fn indirect_sort_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> IndirectSort<T> for [T] {
    fn indirect_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let order = order(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        arrange(order, &mut |one, other| self.swap(one, other));
    }

    fn indirect_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        let mut keys = Vec::with_capacity(self.len());
        for item in &*self {
            keys.push(key(item));
        }
        let order = order(keys.len(), &mut |one, other| keys[one].cmp(&keys[other]));
        arrange(order, &mut |one, other| self.swap(one, other));
    }
}

/// For each position of the sorted slice, where its item is now.
fn order(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..length).collect();
    order.sort_by(|one, other| compare(*one, *other));
    order
}

/// Moves each item to its position, cycle by cycle.
fn arrange(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut at = start;
        loop {
            let from = std::mem::replace(&mut order[at], at);
            if from == start || from == at {
                break;
            }
            swap(at, from);
            at = from;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_stable_sort(items in proptest::collection::vec((0..10_u8, any::<u8>()), 0..100)) {
            let (mut expected, mut compared, mut keyed) = (items.clone(), items.clone(), items);
            expected.sort_by_key(|item| item.0);
            compared.indirect_sort_by(|one, other| one.0.cmp(&other.0));
            keyed.indirect_sort_by_key(|item| item.0);
            prop_assert_eq!((&compared, &keyed), (&expected, &expected));
        }
    }
}
