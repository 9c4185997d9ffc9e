//! Compiles a discovery chain into a routing: applies defaults, and turns the graph of nodes into routes with legs.

use std::collections::BTreeMap;

use weft_model::config_entry::{HeaderModifiers, Protocol, RouteDestination, RouteMirror, RouteRegexRewrite};
use weft_model::discovery_chain::{CompiledChain, CompiledResolver, CompiledRoute, CompiledSplit, Node, Target};
use weft_model::{Timeout, re2};

use super::forward::millis;
use super::percent::TakenShares;
use super::{
    Action, Balance, Criteria, Destination, Fault, Forward, HashPolicy, HeaderEdits, Leg, Mirror, Redirect, Respond,
    Retries, Rewrite, Route, Routing, SHARES, TargetPolicy, Timeouts, millionths,
};
use super::{cors, sticky};
use crate::Notice;
use crate::defaults::Defaults;

/// The most legs of all routes together.
pub(crate) const LEGS_MAX: usize = 20_000;

/// Compiles a discovery chain into an ordered list of routes with their targets. Parts that proxies do not support are
/// left out with a notice.
pub(crate) fn compile(chain: &CompiledChain, defaults: Defaults, notices: &mut Vec<Notice>) -> Routing {
    let mut compiler = Compiler { chain, defaults, targets: BTreeMap::new(), ignored: Vec::new() };
    let Some(start) = chain.nodes.get(&chain.start_node) else { return Routing::default() };

    // `policies` has the CORS policy of each route of a router.
    let mut routes = Vec::new();
    let mut policies = Vec::new();
    if start.routes.is_empty() {
        // Without a router, one route takes all requests.
        let action = Action::Forward(Box::new(compiler.forward(start, &Criteria::any(), None)));
        let route = Route { name: String::new(), criteria: Criteria::any(), callers: Vec::new(), action };
        routes = sticky::apply(route, start.sticky.as_ref());
    }
    let mut taken = TakenShares::default();
    for (position, route) in start.routes.iter().enumerate() {
        let is_last = position + 1 == start.routes.len();
        let place = if is_last { "default".to_owned() } else { position.to_string() };
        let mut variants = compiler.route(&place, route);
        taken.include(&mut variants);
        for compiled in variants {
            routes.push(compiled);
            policies.push(route.definition.cors.as_ref());
        }
    }

    // Drop the last routes before the default one if there are too many weighted targets.
    limit_legs(&mut routes, &mut compiler.ignored);

    // The default route has no CORS policy, and may have taken the place of a removed route.
    policies.truncate(routes.len().saturating_sub(1));
    if policies.iter().any(Option::is_some) {
        policies.push(None);
        routes = routes.into_iter().zip(policies).flat_map(|(route, policy)| cors::apply(route, policy)).collect();
        limit_legs(&mut routes, &mut compiler.ignored);
    }

    let about = format!("discovery chain of {}", chain.service_name);
    notices.extend(compiler.ignored.into_iter().map(|reason| Notice::new(&about, reason)));
    Routing { routes, targets: compiler.targets }
}

/// Removes the last routes before the default one if all routes together have too many legs: each of the caller's proxies
/// would need much memory.
fn limit_legs(routes: &mut Vec<Route>, ignored: &mut Vec<String>) {
    let legs = |route: &Route| match &route.action {
        Action::Forward(forward) => forward.legs.len(),
        Action::Redirect(_) | Action::Respond(_) => 1,
    };
    let mut sum = 0;
    let fitting = routes.iter().take_while(|route| {
        sum += legs(route);
        sum <= LEGS_MAX
    });
    let fitting = fitting.count();
    if fitting < routes.len()
        && let Some(default) = routes.pop()
    {
        let reason = "the routes and splits of the chain have more than";
        ignored.push(format!("the routes from Routes[{fitting}] on have no effect: {reason} {LEGS_MAX} destinations"));
        routes.truncate(fitting);
        routes.push(default);
    }
}

struct Compiler<'a> {
    chain: &'a CompiledChain,
    defaults: Defaults,
    targets: BTreeMap<Target, Destination>,
    /// The reasons why parts of the chain have no effect.
    ignored: Vec<String>,
}

impl Compiler<'_> {
    /// Compiles the route at `place` in the router. Empty if proxies do not support its criteria.
    fn route(&mut self, place: &str, route: &CompiledRoute) -> Vec<Route> {
        let before = self.ignored.len();
        let routes = self.compile_route(place, route);
        for reason in self.ignored.iter_mut().skip(before) {
            *reason = format!("Routes[{place}]: {reason}");
        }
        routes
    }

    /// Compiles the criteria and the action of one route. A splitter with a sticky cookie turns it into several routes,
    /// and an unsupported route gives none.
    fn compile_route(&mut self, place: &str, route: &CompiledRoute) -> Vec<Route> {
        let definition = &route.definition;
        let http = definition.criteria.as_ref().and_then(|criteria| criteria.http.clone()).unwrap_or_default();
        let criteria = match Criteria::of(&http) {
            Ok(criteria) => criteria,
            Err(why) => {
                self.ignored.push(format!("this route has no effect, later routes get its requests: {why}"));
                return Vec::new();
            }
        };

        let next = self.chain.nodes.get(&route.next_node);
        let action = if let Some(redirect) = &definition.redirect {
            let by_regex = redirect.regex_rewrite.as_ref().and_then(|regex| self.regex_rewrite(regex));
            Action::Redirect(Redirect::of(redirect, &criteria, by_regex))
        } else if let Some(respond) = &definition.respond {
            Action::Respond(Respond::of(respond))
        } else {
            let Some(next) = next else { return Vec::new() };
            let mut forward = self.forward(next, &criteria, definition.destination.as_ref());
            let mirrors = definition.destination.iter().flat_map(|to| &to.mirror).zip(&route.mirror_nodes);
            forward.mirrors = mirrors.filter_map(|(mirror, node)| self.mirror(mirror, node)).collect();
            Action::Forward(Box::new(forward))
        };

        let default_name = format!("{}[{place}]", self.chain.service_name);
        let route = Route {
            name: if definition.name.is_empty() { default_name } else { definition.name.clone() },
            criteria,
            callers: http.callers.iter().map(|caller| caller.as_str().into()).collect(),
            action,
        };
        sticky::apply(route, next.and_then(|next| next.sticky.as_ref()))
    }

    fn mirror(&mut self, mirror: &RouteMirror, node: &str) -> Option<Mirror> {
        let node = self.chain.nodes.get(node)?;
        let target = self.target(node)?;
        Some(Mirror { target, share: millionths(mirror.percent) })
    }

    /// Compiles the splitter or resolver `next` as the destination of a route. `to` is the destination in the router.
    ///
    /// Each leg of the result is a weighted target. The targets are also recorded in `self.targets`.
    fn forward(&mut self, next: &Node, criteria: &Criteria, to: Option<&RouteDestination>) -> Forward {
        let chain = self.chain;

        // Find the resolvers that get the requests: `next` itself, or one for each of its splits.
        let resolvers: Vec<(&Node, Option<&CompiledSplit>)> = match next.splits.as_slice() {
            [] => vec![(next, None)],
            splits => {
                let node = |split: &CompiledSplit| chain.nodes.get(&split.next_node);
                splits.iter().filter_map(|split| Some((node(split)?, Some(split)))).collect()
            }
        };
        let weights: Vec<f64> = resolvers.iter().map(|(_, split)| split.map_or(100.0, |split| split.weight)).collect();

        // A route has one hash policy and one timeout for all its legs: the first policy, and the shortest timeout.
        let balancers = resolvers.iter().filter_map(|(node, _)| node.load_balancer.as_ref());
        let hash = balancers.map(|balancer| &balancer.hash_policies).find(|policies| !policies.is_empty());
        let called = resolvers.iter().filter(|(_, split)| split.is_none_or(|split| split.weight > 0.0));
        let timeout = shortest_timeout(called.filter_map(|(node, _)| node.resolver.as_ref()));

        // A target without a share gets no leg, but is still added, so that its cluster stays ready.
        let mut legs = Vec::new();
        for ((node, split), share) in resolvers.iter().zip(shares(&weights)) {
            let Some(target) = self.target(node) else { continue };
            if share > 0 {
                let definition = split.map(|split| &split.definition);
                let request_headers = self.edits(definition.and_then(|split| split.request_headers.as_ref()));
                let response_headers = self.edits(definition.and_then(|split| split.response_headers.as_ref()));
                legs.push(Leg { target, share, request_headers, response_headers });
            }
        }

        let forward = Forward {
            legs,
            rewrite: to.and_then(|to| self.rewrite(to, criteria)),
            host: to.map_or_else(String::new, |to| to.host_rewrite.clone()),
            request_headers: self.edits(to.and_then(|to| to.request_headers.as_ref())),
            response_headers: self.edits(to.and_then(|to| to.response_headers.as_ref())),
            timeouts: Timeouts::of(to, timeout),
            retries: to
                .and_then(|to| Retries::of(to, Protocol::parse(&chain.protocol) == Protocol::Grpc, self.defaults)),
            hash: hash.into_iter().flatten().map(HashPolicy::of).collect(),
            is_sticky: false,
            mirrors: Vec::new(),
            fault: to.and_then(|to| to.fault.as_ref()).map(Fault::of),
        };
        forward.with_merged_headers()
    }

    fn edits(&mut self, modifiers: Option<&HeaderModifiers>) -> HeaderEdits {
        HeaderEdits::of(modifiers, &mut self.ignored)
    }

    fn rewrite(&mut self, to: &RouteDestination, criteria: &Criteria) -> Option<Rewrite> {
        match &to.regex_rewrite {
            Some(regex) => self.regex_rewrite(regex),
            None => Rewrite::prefix(&criteria.path, criteria.ignore_case, &to.prefix_rewrite, self.defaults),
        }
    }

    fn regex_rewrite(&mut self, regex: &RouteRegexRewrite) -> Option<Rewrite> {
        let Some(pattern) = re2::translate_with_groups(&regex.pattern) else {
            self.ignored.push(format!("RegexRewrite has no effect: proxies do not support {:?}", regex.pattern));
            return None;
        };
        Some(Rewrite::Regex { pattern, substitution: regex.substitution.clone() })
    }

    /// Adds the target of a resolver with its failover targets.
    fn target(&mut self, node: &Node) -> Option<Target> {
        let resolver = node.resolver.as_ref()?;
        let (target, policy) = self.policy(&resolver.target, node)?;
        let failover = resolver.failover.iter().flat_map(|failover| &failover.targets);
        let failover = failover.filter_map(|id| self.policy(id, node)).collect();
        self.targets.insert(target.clone(), Destination { policy, failover });
        Some(target)
    }

    fn policy(&self, id: &str, resolver: &Node) -> Option<(Target, TargetPolicy)> {
        let compiled = self.chain.targets.get(id)?;
        // Envoy rejects clusters with a connect timeout of 0.
        let connect_timeout_ms = millis(compiled.connect_timeout).max(1);
        let balancer = resolver.load_balancer.as_ref();
        let policy = TargetPolicy {
            connect_timeout_ms,
            balance: Balance::of(balancer, self.defaults),
            panic_percent: balancer.and_then(|balancer| balancer.panic_threshold),
            is_local_first: resolver.is_local_first,
        };
        Some((compiled.target(), policy))
    }
}

/// The shortest request timeout of the resolvers, else 0: proxies have one timeout for all legs of a route.
fn shortest_timeout<'a>(resolvers: impl Iterator<Item = &'a CompiledResolver>) -> Timeout {
    resolvers.map(|resolver| resolver.request_timeout).filter(|timeout| !timeout.is_zero()).min().unwrap_or_default()
}

/// Converts weights into shares that add up to [`SHARES`], by the method of the largest remainder.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
pub(crate) fn shares(weights: &[f64]) -> Vec<u32> {
    let total: f64 = weights.iter().sum();
    if total <= 0.0 {
        return vec![0; weights.len()];
    }

    let exact: Vec<f64> = weights.iter().map(|weight| weight / total * f64::from(SHARES)).collect();
    let mut shares: Vec<u32> = exact.iter().map(|share| share.floor() as u32).collect();

    // Rounding down leaves some shares over. They go to the weights that lost the most.
    let mut by_remainder: Vec<usize> = (0..weights.len()).collect();
    by_remainder.sort_by(|left, right| exact[*right].fract().total_cmp(&exact[*left].fract()));
    let missing = SHARES.saturating_sub(shares.iter().sum()) as usize;
    for position in by_remainder.into_iter().take(missing) {
        shares[position] += 1;
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up() {
        assert_eq!(shares(&[100.0]), [10_000]);
        assert_eq!(shares(&[33.33, 33.33, 33.33]), [3334, 3333, 3333]);
        assert_eq!(shares(&[99.99, 0.01, 0.0]), [9999, 1, 0]);
        assert_eq!(shares(&[0.0]), [0]);
    }
}
