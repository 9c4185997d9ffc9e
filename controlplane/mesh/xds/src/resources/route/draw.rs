//! Keeps the shares of a route's match, mirrors and split independent of each other.
//!
//! A proxy draws one random number for a request, and takes it modulo each denominator or total weight. So a route only
//! sees the numbers that its own match accepts and that earlier matches leave over.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use weft_mesh::routing::{Criteria, MILLION};
use weft_proto::envoy::kind::FractionalPercent;
use weft_proto::envoy::kind::fractional_percent::DenominatorType;
use weft_proto::message;

use crate::resources::common::millionths;

/// One percent in millionths, and also the usual total weight of a split.
const PERCENT: u32 = 10_000;

/// All moduli for which [`Draw::is_uniform`] is exact.
const MODULI: [u32; 3] = [100, PERCENT, MILLION];

/// The shares of a host's routes so far. Conditions are criteria with the full share.
#[derive(Default)]
pub(in crate::resources) struct EarlierShares {
    unconditional: BTreeSet<u32>,
    by_conditions: HashMap<Criteria, BTreeSet<u32>>,
    /// Shares that the same [`MODULI`] divide have the same effect on routes with other conditions, so only the lowest
    /// matters. Each list has the two lowest with different conditions, because one may have those of the next route.
    lowest: BTreeMap<[bool; 3], Vec<(u32, Criteria)>>,
}

impl EarlierShares {
    /// Adds the next route, and returns its draw.
    pub(in crate::resources) fn draw(&mut self, own: &Criteria) -> Draw {
        let end = own.share;
        let conditions = Criteria { share: MILLION, ..own.clone() };

        let covering = self.by_conditions.get(&conditions).into_iter().chain([&self.unconditional]);
        let start = covering.filter_map(|shares| shares.range(..end).next_back().copied()).max().unwrap_or(0);
        let others = self.lowest.values().flatten().filter(|(share, other)| *share < end && *other != conditions);
        let other_starts = others.map(|(share, _)| *share).collect();

        if end < MILLION {
            self.insert(end, conditions);
        }
        Draw { start, end, other_starts }
    }

    fn insert(&mut self, share: u32, conditions: Criteria) {
        if conditions == Criteria::any() {
            self.unconditional.insert(share);
            return;
        }

        let lowest = self.lowest.entry(MODULI.map(|modulus| share.is_multiple_of(modulus))).or_default();
        lowest.push((share, conditions.clone()));
        lowest.sort();
        lowest.dedup_by(|(_, later), (_, earlier)| later == earlier);
        lowest.truncate(2);

        self.by_conditions.entry(conditions).or_default().insert(share);
    }
}

/// The random numbers, modulo a million, with which requests take a route.
pub(in crate::resources) struct Draw {
    start: u32,
    end: u32,
    /// Where the numbers start instead for requests that also match an earlier route with other conditions. Starts
    /// with the same effect as a listed one may be missing.
    other_starts: Vec<u32>,
}

impl Draw {
    /// Whether all remainders of `modulus` are equally frequent among the numbers.
    fn is_uniform(&self, modulus: u32) -> bool {
        [self.start, self.end].iter().chain(&self.other_starts).all(|bound| bound.is_multiple_of(modulus))
    }

    /// The fraction that selects `share` millionths of the route's requests.
    pub(super) fn fraction(&self, share: u32) -> FractionalPercent {
        if share.is_multiple_of(MILLION) || self.is_uniform(MILLION) {
            return millionths(share);
        }

        // A small denominator reads only the last digits, so it does not matter where the numbers start. If that differs
        // between requests, many whole cycles and a partial one come closer than a part of the range does.
        let width = self.end - self.start;
        for (modulus, denominator) in [(100, DenominatorType::Hundred), (10_000, DenominatorType::TenThousand)] {
            let unit = MILLION / modulus;
            let is_closest = !self.other_starts.is_empty() && width >= 10 * modulus;
            if share.is_multiple_of(unit) && (self.is_uniform(modulus) || is_closest) {
                return message!(FractionalPercent { numerator: share / unit, denominator: denominator.into() });
            }
        }

        let part = (u64::from(width) * u64::from(share)).div_ceil(u64::from(MILLION));
        millionths(self.start + u32::try_from(part).unwrap_or(width))
    }

    /// Gives a split a total weight that is coprime to all denominators, if a match or one of the shares of `mirrors` reads
    /// the same digits as the split. This moves a share by at most one in ten million.
    pub(super) fn separate(&self, weights: &mut [u32], mut mirrors: impl Iterator<Item = u32>) {
        let mirror_unit = if self.is_uniform(MILLION) { PERCENT } else { MILLION };
        if self.is_uniform(PERCENT) && mirrors.all(|share| share.is_multiple_of(mirror_unit)) {
            return;
        }

        for weight in &mut *weights {
            *weight *= 1000;
        }
        if let Some(largest) = weights.iter_mut().max() {
            *largest += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use weft_mesh::routing::PathCriterion;

    use super::*;

    fn criteria(path: &str, share: u32) -> Criteria {
        Criteria { share, path: PathCriterion::Prefix(path.to_owned()), ..Criteria::any() }
    }

    /// The draw of a route for `/a` with the share `end`, after a route for `path` with the share `start`.
    fn after(path: &str, start: u32, end: u32) -> Draw {
        let mut earlier = EarlierShares::default();
        earlier.draw(&criteria(path, start));
        earlier.draw(&criteria("/a", end))
    }

    #[test]
    fn a_draw_has_the_highest_covering_share_and_the_lowest_other_shares() {
        let mut earlier = EarlierShares::default();
        for (path, share, start, other_starts) in [
            ("/a", 100_000, 0, vec![]),
            ("/a", 200_000, 100_000, vec![]),
            ("/b", 300_000, 0, vec![100_000]),
            ("/c", 400_000, 0, vec![100_000, 300_000]),
            ("/a", 300_000, 200_000, vec![]),
            ("/", 350_000, 0, vec![100_000, 300_000]),
            ("/d", 505_000, 350_000, vec![100_000, 300_000]),
            ("/a", MILLION, 350_000, vec![505_000, 300_000]),
        ] {
            let draw = earlier.draw(&criteria(path, share));
            assert_eq!((draw.start, draw.other_starts), (start, other_starts), "{share} of {path}");
        }
    }

    #[test]
    fn a_mirror_copies_its_share_of_the_requests_that_take_the_route() {
        for (path, start, end, share, copies) in [
            ("/a", 0, 200_000, 100_000, 20_000),
            ("/a", 200_000, 360_000, 100_000, 16_000),
            ("/a/b", 200_000, MILLION, 100_000, 80_000),
            ("/a/b", 200_000, MILLION, 5000, 4000),
            ("/a", 0, 5000, 5000, 25),
            ("/a", 5000, MILLION, 5000, 4975),
        ] {
            let fraction = after(path, start, end).fraction(share);
            let modulus = match DenominatorType::try_from(fraction.denominator).unwrap() {
                DenominatorType::Hundred => 100,
                DenominatorType::TenThousand => 10_000,
                DenominatorType::Million => MILLION,
                other => panic!("{other:?}"),
            };
            let copied = (start..end).filter(|random| random % modulus < fraction.numerator).count();
            assert_eq!(copied, copies, "{share} of {start}..{end}");
        }
        assert_eq!(after("/a", 0, MILLION).fraction(100_000), millionths(100_000));
    }

    #[test]
    fn a_split_gets_a_coprime_total_only_if_another_share_would_skew_it() {
        let usual = [9000, 1000, 0];
        let coprime = [9_000_001, 1_000_000, 0];
        for (start, end, mirror, expected) in [
            (0, MILLION, Some(100_000), usual),
            (0, 200_000, None, usual),
            (0, 5000, None, coprime),
            (5000, MILLION, None, coprime),
            (0, MILLION, Some(5000), coprime),
            (0, 200_000, Some(100_000), coprime),
        ] {
            let mut weights = usual;
            after("/a", start, end).separate(&mut weights, mirror.into_iter());
            assert_eq!(weights, expected, "{start}..{end}, {mirror:?}");
        }
    }
}
