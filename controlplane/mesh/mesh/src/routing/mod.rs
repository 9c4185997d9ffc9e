//! The routing of an upstream: the target of each request, and how the request is sent there. Plain values without
//! Envoy's types, compiled once from the discovery chain.
//!
//! ```text
//! CompiledChain ─compile─> Routing ─┬─> route tables and clusters of proxies
//!                                   └─> decide: the decision about one request
//! ```

mod balance;
mod compile;
mod compose;
mod condition;
mod cors;
mod criteria;
mod decide;
mod default_timeout;
mod forward;
pub(crate) mod http_route;
pub(crate) mod percent;
mod reply;
mod sticky;

use std::collections::BTreeMap;

use weft_model::ServiceName;
use weft_model::discovery_chain::Target;

pub use balance::{Balance, HashPolicy, Hashed, SlowStart};
pub(crate) use compile::{LEGS_MAX, compile, shares};
pub(crate) use compose::compose;
pub use condition::Condition;
pub(crate) use criteria::host as host_criterion;
pub use criteria::{Criteria, HeaderCriterion, Matcher, PathCriterion, ValueCriterion};
pub use decide::received;
pub use decide::{Decision, Handling, decide};
pub use default_timeout::DefaultTimeout;
pub(crate) use forward::millis;
pub use forward::{Fault, Forward, HeaderEdits, Leg, Mirror, Retries, Rewrite, SHARES, Timeouts};
pub use reply::{Redirect, RedirectPath, Respond};

/// The routes of an upstream, and the targets that they lead to.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Routing {
    /// The routes in matching order. The last route matches all requests.
    pub routes: Vec<Route>,
    /// The targets of the routes, also those that get no requests because their weight is 0: their clusters stay ready.
    pub targets: BTreeMap<Target, Destination>,
}

/// A route: what happens to the requests that match the criteria.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    /// The name of the route in access logs: `api[0]` for the first route of the service-router `api`. Empty if the
    /// service has no router.
    pub name: String,
    pub criteria: Criteria,
    /// The calling services that have this route; empty: all.
    pub callers: Vec<ServiceName>,
    pub action: Action,
}

/// What a route does with a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    Forward(Box<Forward>),
    Redirect(Redirect),
    Respond(Respond),
}

/// The number of millionths in a whole: proxies draw shares of requests with this precision.
pub const MILLION: u32 = 1_000_000;

/// The settings of a target, and the targets that replace it while it has no healthy instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Destination {
    pub policy: TargetPolicy,
    /// The failover targets, in the order in which they are tried.
    pub failover: Vec<(Target, TargetPolicy)>,
}

/// The settings of a target that do not depend on the caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TargetPolicy {
    pub connect_timeout_ms: u64,
    pub balance: Balance,
    /// If fewer than this percentage of the instances are healthy, requests go to all instances. `None`: the default.
    pub panic_percent: Option<u32>,
    /// Whether the nearest instances get the requests.
    pub is_local_first: bool,
}

impl Route {
    /// Whether the route takes requests of this caller.
    pub fn is_for(&self, caller: &ServiceName) -> bool {
        self.callers.is_empty() || self.callers.iter().any(|named| named.covers(caller))
    }
}

impl Routing {
    /// The failover targets of each target that has some.
    #[must_use]
    pub fn failover_targets(&self) -> BTreeMap<Target, Vec<Target>> {
        let with_failover = self.targets.iter().filter(|(_, destination)| !destination.failover.is_empty());
        let standbys =
            |destination: &Destination| destination.failover.iter().map(|(standby, _)| standby.clone()).collect();
        with_failover.map(|(target, destination)| (target.clone(), standbys(destination))).collect()
    }

    /// The targets of the routes and their failover targets, possibly with duplicates.
    pub fn all_targets(&self) -> impl Iterator<Item = &Target> {
        let failover = self.targets.values().flat_map(|destination| &destination.failover);
        self.targets.keys().chain(failover.map(|(target, _)| target))
    }

    /// Whether a route injects delays or errors.
    pub(crate) fn has_faults(&self) -> bool {
        self.routes.iter().any(|route| matches!(&route.action, Action::Forward(forward) if forward.fault.is_some()))
    }

    /// The routing of the calls to the port with this name: of the same targets, whose other ports are not called.
    #[must_use]
    pub(crate) fn at_port(&self, port: &str) -> Self {
        let by_name = self.with_selections(|selection| {
            if !port.is_empty() {
                selection.backend.port = 0;
            }
        });
        by_name.with_targets(|target| Target { port: port.to_owned(), ..target.clone() })
    }

    /// The routing with another target in the place of each one.
    pub(crate) fn with_targets(&self, at: impl Fn(&Target) -> Target) -> Self {
        let mut routing = self.clone();
        for route in &mut routing.routes {
            let Action::Forward(forward) = &mut route.action else { continue };
            for leg in &mut forward.legs {
                leg.target = at(&leg.target);
            }
            for mirror in &mut forward.mirrors {
                mirror.target = at(&mirror.target);
            }
        }
        let targets = self.targets.iter().map(|(target, destination)| {
            let failover = destination.failover.iter().map(|(target, policy)| (at(target), policy.clone())).collect();
            (at(target), Destination { failover, ..destination.clone() })
        });
        routing.targets = targets.collect();
        routing
    }

    /// Whether a route hashes the address of the client.
    pub(crate) fn has_source_ip(&self) -> bool {
        let hashes =
            |route: &Route| matches!(&route.action, Action::Forward(to) if HashPolicy::has_source_ip(&to.hash));
        self.routes.iter().any(hashes)
    }

    /// The routing for the sidecar with this address.
    pub(crate) fn with_source(&self, address: &str) -> Self {
        let mut routing = self.clone();
        for route in &mut routing.routes {
            let Action::Forward(forward) = &mut route.action else { continue };
            HashPolicy::fall_back(&mut forward.hash, Hashed::Caller(address.to_owned()));
        }
        routing
    }

    /// The routing of a resolver with other targets. Its timeouts and its load balancer stay.
    pub(crate) fn to(&self, target: Target, failover: Vec<Target>) -> Self {
        let mut routes = self.routes.clone();
        for route in &mut routes {
            let Action::Forward(forward) = &mut route.action else { continue };
            for leg in &mut forward.legs {
                leg.target = target.clone();
            }
        }
        let only = self.targets.values().next().map(|Destination { policy, .. }| {
            let failover = failover.into_iter().map(|target| (target, policy.clone())).collect();
            (target, Destination { policy: policy.clone(), failover })
        });
        Self { routes, targets: only.into_iter().collect() }
    }

    /// The routing for the proxies of one calling service. `None` if it is the same.
    #[must_use]
    pub(crate) fn for_caller(&self, caller: &ServiceName) -> Option<Self> {
        let is_own = |route: &&Route| route.is_for(caller);
        if self.routes.iter().all(|route| route.callers.is_empty()) {
            return None;
        }
        Some(Self { routes: self.routes.iter().filter(is_own).cloned().collect(), targets: self.targets.clone() })
    }
}

/// A percentage in hundredths of a percent.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
pub(crate) fn hundredths(percent: f64) -> u32 {
    (percent.clamp(0.0, 100.0) * 100.0).round() as u32
}

/// A percentage in millionths; `None` is 100 %.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn millionths(percent: Option<f64>) -> u32 {
    percent.map_or(MILLION, |percent| (percent.clamp(0.0, 100.0) * 10_000.0).round() as u32)
}
