//! Distributes the requests to a cluster among the priorities of its endpoints, as Envoy does.

/// The numbers of healthy endpoints and of all endpoints with the same priority.
#[derive(Clone, Copy, Debug)]
pub(super) struct Count {
    pub(super) healthy: usize,
    pub(super) all: usize,
}

/// The requests to the endpoints of one priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// The percentage of the cluster's requests.
    pub(super) percent: usize,
    /// Too few endpoints are healthy, so all endpoints get requests.
    pub(super) is_panic: bool,
}

/// The load of each priority, in order. `overprovisioning` is the factor in percent by which the share of healthy
/// endpoints is multiplied, and `panic_percent` the percentage of healthy endpoints below which all are used.
pub(super) fn loads(counts: &[Count], overprovisioning: usize, panic_percent: usize) -> Vec<Load> {
    let capacity = |count: &Count| (count.healthy * overprovisioning).checked_div(count.all).unwrap_or(0).min(100);
    let capacities: Vec<_> = counts.iter().map(capacity).collect();
    let total = capacities.iter().sum::<usize>().min(100);

    // As long as all priorities together can handle the load, none of them uses its unhealthy endpoints.
    let is_panic = |count: &Count| total < 100 && count.healthy * 100 < panic_percent * count.all.max(1);
    let shares = if counts.iter().all(is_panic) {
        // With every priority in panic, health is ignored and the load follows the number of endpoints.
        let sizes: Vec<_> = counts.iter().map(|count| count.all).collect();
        shares(&sizes, sizes.iter().sum())
    } else {
        shares(&capacities, total)
    };

    counts.iter().zip(shares).map(|(count, percent)| Load { percent, is_panic: is_panic(count) }).collect()
}

/// Converts numbers to percentages of `total`, in order, until 100 percent are distributed. The first number that is
/// not zero also gets what is lost by rounding.
fn shares(numbers: &[usize], total: usize) -> Vec<usize> {
    let mut rest = 100;
    let mut shares: Vec<_> = numbers
        .iter()
        .map(|number| {
            let share = (number * 100).checked_div(total).unwrap_or(0).min(rest);
            rest -= share;
            share
        })
        .collect();
    if let Some(first) = shares.iter_mut().find(|share| **share > 0) {
        *first += rest;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_priority_gets_what_the_first_one_cannot_handle() {
        // Each case: the healthy and all endpoints of each priority, the factor, the panic threshold, and the loads. A
        // load of more than 100 stands for a panic.
        const PANIC: usize = 1000;
        type Case = (&'static [(usize, usize)], usize, usize, &'static [usize]);
        let cases: [Case; 14] = [
            (&[(3, 3)], 140, 50, &[100]),
            (&[(1, 2)], 140, 50, &[100]),
            (&[(1, 3)], 140, 50, &[PANIC + 100]),
            (&[(1, 3)], 140, 30, &[100]),
            (&[(0, 3)], 140, 30, &[PANIC + 100]),
            (&[(0, 3)], 140, 0, &[0]),
            (&[], 140, 50, &[]),
            (&[(5, 7), (3, 3)], 140, 50, &[100, 0]),
            (&[(2, 3), (3, 3)], 140, 50, &[93, 7]),
            (&[(1, 3), (3, 3)], 140, 50, &[46, 54]),
            (&[(1, 3), (3, 3)], 100_000, 50, &[100, 0]),
            (&[(0, 3), (0, 0), (3, 3)], 140, 50, &[0, 0, 100]),
            (&[(1, 4), (1, 4)], 140, 20, &[50, 50]),
            (&[(0, 1), (0, 2)], 140, 50, &[PANIC + 34, PANIC + 66]),
        ];
        for (counts, overprovisioning, panic_percent, expected) in cases {
            let all: Vec<_> = counts.iter().map(|(healthy, all)| Count { healthy: *healthy, all: *all }).collect();
            let found = loads(&all, overprovisioning, panic_percent);
            let found = found.iter().map(|load| load.percent + usize::from(load.is_panic) * PANIC);
            assert_eq!(found.collect::<Vec<_>>(), expected, "{counts:?}, {panic_percent} %");
        }
    }
}
