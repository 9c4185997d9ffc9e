//! Gives a `Percent` match its share of the requests that earlier routes with the same conditions leave over.
//!
//! A proxy draws one random number for all routes, so a route's share has to include the earlier ones. A gRPC client draws
//! again for each route.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;

use super::{Criteria, MILLION, Route, Routing};

/// The shares that a router's routes have taken so far, by callers and conditions.
#[derive(Default)]
pub(crate) struct TakenShares(BTreeMap<(Vec<ServiceName>, Criteria), u32>);

impl TakenShares {
    /// Adds the earlier shares to the next route, which is the last of `variants`. The others narrow it to sticky cookies.
    pub(super) fn include(&mut self, variants: &mut [Route]) {
        let Some(route) = variants.last().filter(|route| is_partial(route)) else { return };
        let taken = self.before(route);
        *taken = after(*taken, route.criteria.share);
        for variant in variants {
            variant.criteria.share = *taken;
        }
    }

    /// The share of the next compiled route without the earlier shares, for a client that draws for each route.
    pub(crate) fn exclude(&mut self, route: &Route) -> u32 {
        if !is_partial(route) {
            return MILLION;
        }

        let taken = self.before(route);
        let width = route.criteria.share.saturating_sub(*taken);
        let share = (u64::from(width) * u64::from(MILLION)).div_ceil(u64::from(MILLION - *taken));
        *taken += width;
        u32::try_from(share).unwrap_or(MILLION)
    }

    fn before(&mut self, route: &Route) -> &mut u32 {
        self.0.entry((route.callers.clone(), conditions(route))).or_default()
    }
}

impl Routing {
    /// The share that the route at `position` takes of the requests that reach it, which is the one that users write.
    #[must_use]
    pub fn own_share(&self, position: usize) -> u32 {
        let Some(route) = self.routes.get(position).filter(|route| is_partial(route)) else { return MILLION };

        let mut taken = TakenShares::default();
        for earlier in self.routes.iter().take(position).filter(|earlier| earlier.criteria.path == route.criteria.path)
        {
            taken.exclude(earlier);
        }
        taken.exclude(route)
    }
}

/// Adds the shares of earlier routers to the compiled routes of later ones, which one caller tries in this order.
pub(crate) fn chain_routers<'a>(routers: impl Iterator<Item = &'a mut Vec<Route>>) {
    let mut taken: BTreeMap<Criteria, u32> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for routes in routers {
        // A gateway repeats a router for each match and listener. The copies must stay unreachable: they would raise the
        // router's share, and may not require the JWT that the first one does.
        if !routes.iter().any(is_partial) || !seen.insert(routes.clone()) {
            continue;
        }

        let mut ends: BTreeMap<Criteria, u32> = BTreeMap::new();
        for variants in routes.chunk_by_mut(are_variants) {
            let Some(route) = variants.last().filter(|route| is_partial(route)) else { continue };
            let key = conditions(route);
            let end = after(taken.get(&key).copied().unwrap_or(0), route.criteria.share);
            for variant in variants {
                variant.criteria.share = end;
            }
            let highest = ends.entry(key).or_default();
            *highest = end.max(*highest);
        }
        taken.extend(ends);
    }
}

/// Whether two neighbors stem from one route, whose variants for CORS and sticky cookies precede it.
fn are_variants(left: &Route, right: &Route) -> bool {
    left.name == right.name && left.criteria.share == right.criteria.share && left.criteria.path == right.criteria.path
}

fn is_partial(route: &Route) -> bool {
    route.criteria.share < MILLION
}

fn conditions(route: &Route) -> Criteria {
    Criteria { share: MILLION, ..route.criteria.clone() }
}

/// The sum of `taken` and a `share` of the rest.
fn after(taken: u32, share: u32) -> u32 {
    let end = u64::from(taken) + u64::from(MILLION - taken) * u64::from(share) / u64::from(MILLION);
    u32::try_from(end).unwrap_or(MILLION)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{Action, Matcher, PathCriterion, Respond, ValueCriterion};

    const HALF: u32 = 500_000;

    fn route(name: &str, path: &str, share: u32) -> Route {
        Route {
            name: name.to_owned(),
            criteria: Criteria { share, path: PathCriterion::Exact(path.to_owned()), ..Criteria::any() },
            callers: Vec::new(),
            action: Action::Respond(Respond { status: 200, body: String::new(), headers: Vec::new() }),
        }
    }

    fn sticky(name: &str) -> Vec<Route> {
        let mut returning = route(name, "/a", HALF);
        returning.criteria.cookies.push(ValueCriterion { name: "leg".to_owned(), matcher: Matcher::Present });
        vec![returning, route(name, "/a", HALF)]
    }

    fn shares(routes: &[Route]) -> Vec<u32> {
        routes.iter().map(|route| route.criteria.share).collect()
    }

    #[test]
    fn a_share_includes_earlier_ones_for_proxies_but_not_for_grpc() {
        let written = [("/a", HALF), ("/b", HALF), ("/a", HALF), ("/a", 100_000), ("/a", 0), ("/a", MILLION)];
        let mut routes = written.map(|(path, share)| route("", path, share));
        let mut taken = TakenShares::default();
        for variants in routes.chunks_mut(1) {
            taken.include(variants);
        }
        assert_eq!(shares(&routes), [HALF, HALF, 750_000, 775_000, 775_000, MILLION]);

        let mut taken = TakenShares::default();
        assert_eq!(routes.map(|route| taken.exclude(&route)), written.map(|(_, share)| share));
    }

    #[test]
    fn a_returning_caller_has_the_share_of_a_new_one() {
        let mut taken = TakenShares::default();
        taken.include(&mut [route("first", "/a", HALF)]);
        let mut variants = sticky("second");
        taken.include(&mut variants);
        assert_eq!(shares(&variants), [750_000; 2]);
    }

    #[test]
    fn a_router_continues_after_earlier_routers_but_not_after_itself() {
        let first = vec![route("a[0]", "/a", HALF)];
        let second = vec![route("b[0]", "/a", HALF), route("b[1]", "/a", 750_000), route("b[2]", "/b", HALF)];
        let mut routers = [first.clone(), first, second, sticky("c[0]")];
        chain_routers(routers.iter_mut());
        assert_eq!(shares(&routers.concat()), [HALF, HALF, 750_000, 875_000, HALF, 937_500, 937_500]);

        let routing = Routing { routes: routers.concat(), ..Routing::default() };
        assert_eq!([0, 1, 2, 3, 4, 6].map(|position| routing.own_share(position)), [HALF, 0, HALF, HALF, HALF, HALF]);
    }
}
