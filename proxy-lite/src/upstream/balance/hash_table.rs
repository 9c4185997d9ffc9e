//! Hash tables for the policies `RING_HASH` and `MAGLEV`: requests with the same hash go to the same endpoint, and a
//! change of the endpoints moves few other requests. The tables equal Envoy's, down to the rounding, so that a user
//! reaches the same endpoint through both proxies.

use twox_hash::XxHash64;

/// An endpoint of a hash table.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The position of the endpoint in the cluster.
    pub(super) endpoint: u32,
    pub(super) weight: u32,
    pub(super) address: String,
}

#[derive(Debug)]
pub(super) enum HashTable {
    /// Points between 0 and the largest hash, in order. A point stands for the endpoint of all hashes between the
    /// previous point and itself.
    Ring(Vec<(u64, u32)>),
    Maglev(Vec<u32>),
}

impl HashTable {
    pub(super) const fn len(&self) -> usize {
        match self {
            Self::Ring(points) => points.len(),
            Self::Maglev(slots) => slots.len(),
        }
    }

    /// The number of an endpoint's points follows its weight. The endpoint with the smallest weight has a whole number,
    /// unless the ring would have more than `size_max` points.
    pub(super) fn ring(entries: &[Entry], size_min: u64, size_max: u64) -> Self {
        let shares = shares(entries);
        let least = shares.iter().copied().fold(1.0, f64::min);
        let size = ((least * size_min as f64).ceil() / least).min(size_max as f64);
        let mut ring = Vec::new();
        let mut planned = 0.0;
        for (entry, share) in entries.iter().zip(shares) {
            planned += size * share;
            let point = |number| XxHash64::oneshot(0, format!("{}_{number}", entry.address).as_bytes());
            ring.extend((0..planned.ceil() as usize - ring.len()).map(|number| (point(number), entry.endpoint)));
        }
        ring.sort_unstable();
        Self::Ring(ring)
    }

    /// Builds a Maglev table with `size` slots. The endpoints take turns to claim the next free slot in their own
    /// permutation of the table, which covers all slots because `size` is prime.
    pub(super) fn maglev(entries: &[Entry], size: u32) -> Self {
        const FREE: u32 = u32::MAX;

        // Sorting makes the table independent of the order in which the endpoints were listed.
        let mut entries: Vec<_> = entries.iter().zip(shares(entries)).collect();
        entries.sort_by_key(|(entry, _)| &entry.address);
        let largest_share = entries.iter().map(|(_, share)| *share).fold(0.0, f64::max);
        let size = if largest_share > 0.0 { size } else { 0 };

        // The heaviest endpoint claims a slot in every round, and the others in proportion to their weight.
        let mut table = vec![FREE; size as usize];
        let mut orders: Vec<_> = entries.iter().map(|(entry, _)| Order::new(&entry.address, size.into())).collect();
        let mut taken = 0;
        let mut round = 0.0;
        while taken < size {
            round += 1.0;
            for ((entry, share), order) in entries.iter().zip(&mut orders) {
                if taken == size || round * share < order.due {
                    continue;
                }
                order.due += largest_share;
                let free = order.find(|slot| table.get(*slot as usize) == Some(&FREE));
                if let Some(slot) = free.and_then(|slot| table.get_mut(slot as usize)) {
                    *slot = entry.endpoint;
                    taken += 1;
                }
            }
        }
        Self::Maglev(table)
    }

    /// The endpoint for requests with this hash. If the endpoint is not in use, the next one in the table that is.
    pub(super) fn find(&self, hash: u64, is_used: impl Fn(usize) -> bool) -> Option<usize> {
        match self {
            Self::Ring(ring) => {
                let (before, after) = ring.split_at(ring.partition_point(|(point, _)| *point < hash));
                let mut endpoints = after.iter().chain(before).map(|(_, endpoint)| *endpoint as usize);
                endpoints.find(|endpoint| is_used(*endpoint))
            }
            Self::Maglev(table) => {
                let begin = hash.checked_rem(table.len() as u64)?;
                let (before, after) = table.split_at(begin as usize);
                let mut endpoints = after.iter().chain(before).map(|endpoint| *endpoint as usize);
                endpoints.find(|endpoint| is_used(*endpoint))
            }
        }
    }
}

/// The order in which an endpoint takes the slots of a Maglev table.
struct Order {
    next: u64,
    step: u64,
    size: u64,
    /// The endpoint takes its next slot when the round, multiplied by its share, has reached this value.
    due: f64,
}

impl Order {
    fn new(address: &str, size: u64) -> Self {
        let hash = |seed| XxHash64::oneshot(seed, address.as_bytes());
        let step = hash(1).checked_rem(size.saturating_sub(1)).unwrap_or_default() + 1;
        Self { next: hash(0).checked_rem(size).unwrap_or_default(), step, size, due: 0.0 }
    }
}

impl Iterator for Order {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let now = self.next;
        self.next = (now + self.step).checked_rem(self.size)?;
        Some(now)
    }
}

/// The weight of each endpoint as a part of 1.
fn shares(entries: &[Entry]) -> Vec<f64> {
    let total = entries.iter().map(|entry| u64::from(entry.weight)).sum::<u64>().max(1) as f64;
    entries.iter().map(|entry| f64::from(entry.weight) / total).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASHES: u64 = 30_000;

    fn entries(weights: &[u32]) -> Vec<Entry> {
        let entry = |(index, weight): (usize, &u32)| Entry {
            endpoint: index as u32,
            weight: *weight,
            address: format!("10.0.0.{index}:80"),
        };
        weights.iter().enumerate().map(entry).collect()
    }

    fn tables(weights: &[u32]) -> [HashTable; 2] {
        [HashTable::ring(&entries(weights), 4096, 1 << 20), HashTable::maglev(&entries(weights), 65537)]
    }

    fn chosen(table: &HashTable, is_used: impl Fn(usize) -> bool) -> Vec<usize> {
        (0..HASHES).map(|user| table.find(XxHash64::oneshot(0, &user.to_le_bytes()), &is_used).unwrap()).collect()
    }

    fn share(chosen: &[usize], endpoint: usize) -> f64 {
        chosen.iter().filter(|one| **one == endpoint).count() as f64 / chosen.len() as f64
    }

    #[test]
    fn the_share_of_an_endpoint_follows_its_weight() {
        for table in tables(&[1, 3, 1]) {
            let chosen = chosen(&table, |_| true);
            for (endpoint, expected) in [(0, 0.2), (1, 0.6), (2, 0.2)] {
                let share = share(&chosen, endpoint);
                assert!((share - expected).abs() < 0.04, "{endpoint}: {share}");
            }
        }
    }

    #[test]
    fn only_the_requests_of_an_ejected_endpoint_move() {
        for table in tables(&[1; 5]) {
            let before = chosen(&table, |_| true);
            let after = chosen(&table, |endpoint| endpoint != 2);
            assert!(before.iter().zip(&after).all(|(before, after)| before == after || *before == 2));
            for endpoint in [0, 1, 3, 4] {
                assert!((share(&after, endpoint) - 0.25).abs() < 0.05, "the others share them");
            }
            assert_eq!(table.find(7, |_| false), None);
        }
    }

    #[test]
    fn a_new_endpoint_moves_few_requests() {
        // Each endpoint has fewer points in a ring with more endpoints, as in Envoy.
        for ((before, after), most) in tables(&[1; 4]).iter().zip(&tables(&[1; 5])).zip([0.35, 0.25]) {
            let before = chosen(before, |_| true);
            let after = chosen(after, |_| true);
            let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count() as f64;
            assert!(moved / (HASHES as f64) < most, "{moved}");
        }
    }

    #[test]
    fn sizes_are_limited() {
        let size = |table: HashTable| match table {
            HashTable::Ring(ring) => ring.len(),
            HashTable::Maglev(table) => table.len(),
        };
        assert_eq!(size(HashTable::ring(&entries(&[1; 5]), 1024, 1 << 20)), 5 * 205);
        assert_eq!(size(HashTable::ring(&entries(&[1; 5]), 2, 2)), 2);
        assert_eq!(size(HashTable::ring(&[], 1024, 1 << 20)), 0);
        assert_eq!(size(HashTable::maglev(&entries(&[1, 1000]), 7)), 7);
        assert_eq!(size(HashTable::maglev(&entries(&[1; 10]), 7)), 7);
        assert_eq!(size(HashTable::maglev(&[], 7)), 0);
    }
}
