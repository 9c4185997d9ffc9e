//! Hash tables for the policies `RING_HASH` and `MAGLEV`: requests with the same hash go to the same endpoint, and a
//! change of the endpoints moves few other requests.

/// An endpoint of a hash table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// The position of the endpoint in the cluster.
    pub(super) endpoint: u32,
    pub(super) weight: u32,
    /// The hash of the endpoint's address.
    pub(super) hash: u64,
}

#[derive(Debug)]
pub(super) enum HashTable {
    /// Points between 0 and the largest hash, in order. A point stands for the endpoint of all hashes between the
    /// previous point and itself.
    Ring(Vec<(u64, u32)>),
    Maglev(Vec<u32>),
}

impl HashTable {
    /// The number of an endpoint's points follows its weight. The endpoint with the smallest weight has a power of two,
    /// unless the ring would have more than `size_max` points. So the number rarely changes with the other endpoints.
    pub(super) fn ring(entries: &[Entry], size_min: u64, size_max: u64) -> Self {
        let total = entries.iter().map(|entry| u64::from(entry.weight)).sum::<u64>() as f64;
        let least = entries.iter().map(|entry| entry.weight).min().map_or(1.0, |least| f64::from(least) / total);
        let points = ((least * size_min as f64).ceil() as u64).next_power_of_two();
        let size = (points as f64 / least).min(size_max as f64);
        let (mut ring, mut planned) = (Vec::new(), 0.0);
        for entry in entries {
            planned += size * f64::from(entry.weight) / total;
            let points = (0..).map(|number: u64| (mix(entry.hash.wrapping_add(number)), entry.endpoint));
            ring.extend(points.take(planned.round() as usize - ring.len()));
        }
        ring.sort_unstable();
        Self::Ring(ring)
    }

    /// Each endpoint takes slots of the table in its own order, which covers the whole table because `size` is a prime
    /// number. An endpoint with a smaller weight takes its turn less often.
    pub(super) fn maglev(entries: &[Entry], size: u32) -> Self {
        const FREE: u32 = u32::MAX;
        let largest = entries.iter().map(|entry| u64::from(entry.weight)).max().unwrap_or_default();
        let size = if largest > 0 { size } else { 0 };
        let mut table = vec![FREE; size as usize];
        let mut orders: Vec<_> = entries.iter().map(|entry| Order::new(entry.hash, size.into())).collect();
        let (mut taken, mut round) = (0, 0);
        while taken < size {
            round += 1;
            for (entry, order) in entries.iter().zip(&mut orders) {
                if taken == size || round * u64::from(entry.weight) < order.taken * largest {
                    continue;
                }
                order.taken += 1;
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
        // Other decisions about the request, such as the one between weighted clusters, may use the same hash.
        let hash = mix(hash);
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
    /// The number of slots that the endpoint has taken.
    taken: u64,
}

impl Order {
    fn new(hash: u64, size: u64) -> Self {
        let next = mix(hash).checked_rem(size).unwrap_or_default();
        let step = mix(!hash).checked_rem(size.saturating_sub(1)).unwrap_or_default() + 1;
        Self { next, step, size, taken: 0 }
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

/// A hash of these bytes that is the same in every process.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    mix(bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)))
}

/// Spreads the bits of a number (SplitMix64).
const fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASHES: u64 = 30_000;

    fn entries(weights: &[u32]) -> Vec<Entry> {
        let entry = |(index, weight): (usize, &u32)| Entry {
            endpoint: index as u32,
            weight: *weight,
            hash: hash(format!("10.0.0.{index}:80").as_bytes()),
        };
        weights.iter().enumerate().map(entry).collect()
    }

    fn tables(weights: &[u32]) -> [HashTable; 2] {
        [HashTable::ring(&entries(weights), 4096, 1 << 20), HashTable::maglev(&entries(weights), 65537)]
    }

    fn chosen(table: &HashTable, is_used: impl Fn(usize) -> bool) -> Vec<usize> {
        (0..HASHES).map(|hash| table.find(hash, &is_used).unwrap()).collect()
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
            let (before, after) = (chosen(&table, |_| true), chosen(&table, |endpoint| endpoint != 2));
            assert!(before.iter().zip(&after).all(|(before, after)| before == after || *before == 2));
            for endpoint in [0, 1, 3, 4] {
                assert!((share(&after, endpoint) - 0.25).abs() < 0.05, "the others share them");
            }
            assert_eq!(table.find(7, |_| false), None);
        }
    }

    #[test]
    fn a_new_endpoint_moves_few_requests() {
        for (before, after) in tables(&[1; 4]).iter().zip(&tables(&[1; 5])) {
            let (before, after) = (chosen(before, |_| true), chosen(after, |_| true));
            let moved = before.iter().zip(&after).filter(|(before, after)| before != after).count() as f64;
            assert!(moved / (HASHES as f64) < 0.25, "{moved}");
        }
    }

    #[test]
    fn sizes_are_limited() {
        let size = |table: HashTable| match table {
            HashTable::Ring(ring) => ring.len(),
            HashTable::Maglev(table) => table.len(),
        };
        assert_eq!(size(HashTable::ring(&entries(&[1; 5]), 1024, 1 << 20)), 5 * 256);
        assert_eq!(size(HashTable::ring(&entries(&[1; 5]), 2, 2)), 2);
        assert_eq!(size(HashTable::ring(&[], 1024, 1 << 20)), 0);
        assert_eq!(size(HashTable::maglev(&entries(&[1, 1000]), 7)), 7);
        assert_eq!(size(HashTable::maglev(&entries(&[1; 10]), 7)), 7);
        assert_eq!(size(HashTable::maglev(&[], 7)), 0);
    }
}
