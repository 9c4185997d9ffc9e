//! Explains calls from one service to another: which routes and instances they get, and which rule allows or refuses
//! them.
//!
//! ```text
//! request ─routes of the called service─> leg, request as its target receives it ─intentions of the target─> decision
//! ```
//!
//! The sidecar of the target decides about the request that it receives. A route can change the path and the headers
//! before, or lead to another service, which has its own intentions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use weft_model::catalog::{DestinationType, ServiceKind, Upstream};
use weft_model::config_entry::Protocol;
use weft_model::discovery_chain::{Target, protocol};
use weft_model::intention::Intention;
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::authz::{self, ListedRule, Terms};
use crate::endpoints::{self, InstanceCount};
use crate::mesh_gateways::{GatewayMode, origin};
use crate::opaque::Opaque;
use crate::request::Request;
use crate::routing::{self, Forward, MILLION, Retries, Routing, Timeouts};
use crate::{Mesh, chain, effective};

/// The time limit of HTTP requests, in milliseconds, if neither route nor resolver sets one.
const REQUEST_TIMEOUT_MS: u64 = 15_000;

/// The explanation of calls from one service to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The decision about the request, or about all calls if no request is given. `None` if several decisions are
    /// possible, or if no service gets the request.
    pub decision: Option<Decision>,
    /// The rules of the called service, in the order in which they apply; empty if a request is given.
    pub rules: Vec<ListedRule>,
    pub upstream: UpstreamCount,
    /// The routes in the order in which the caller's proxy tries them, up to the one that takes the request. Or the
    /// reason why the discovery chain of the called service does not compile.
    pub routes: Result<Vec<Route>, String>,
}

/// The rule with which a service decides about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub service: ServiceName,
    pub rule: ListedRule,
}

/// The sidecars of the caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpstreamCount {
    pub sidecars: usize,
    /// The sidecars that have the called service as an upstream, or take all connections of the application.
    pub configured: usize,
}

/// A route of the called service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The position among the routes that proxies support, from 0.
    pub position: usize,
    /// The name of the route in access logs; empty if the service has no router.
    pub name: String,
    pub conditions: Vec<String>,
    /// The share of the matching requests that take the route, in millionths. The others go on to the next route.
    pub share: u32,
    /// What the route does, or the first condition that the caller or its request does not meet.
    pub action: Result<Action, String>,
}

/// What a route does with requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Forward {
        legs: Vec<Leg>,
        /// The time limits in force, with the defaults of the protocol.
        timeouts: Timeouts,
        retries: Option<Retries>,
    },
    /// The caller's proxy answers with this HTTP status.
    Answer { status: u32 },
}

/// One of the targets among which a route divides its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leg {
    /// The share of the route's requests in hundredths of a percent.
    pub share: u32,
    /// The target, then its failover targets. The first one with a healthy instance gets the requests.
    pub targets: Vec<(Target, InstanceCount)>,
    /// How the caller reaches those of the targets that are in other datacenters or at peers.
    pub far: BTreeMap<Target, Reach>,
    /// The path that the target receives; `None` without a request.
    pub path: Option<String>,
    /// The decision of the service that gets the requests. `None` if it depends on the request, or on the intentions of
    /// a cluster peer.
    pub decision: Option<Decision>,
}

/// How a caller reaches a target in another datacenter or at a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    pub mode: GatewayMode,
    /// The datacenter on the way that has no healthy mesh gateway, so that the target gets no requests.
    pub lacks_gateway: Option<Datacenter>,
}

/// The settings with which the sidecars of the caller call the service.
struct Call {
    protocol: Protocol,
    datacenter: Datacenter,
    gateway: Option<GatewayMode>,
}

/// Explains calls from the service `from` to the service `to`: one HTTP request, or all calls without a request.
#[must_use]
pub fn explain(
    mesh: &Mesh,
    view: &StateView<'_>,
    from: &ServiceName,
    to: &ServiceName,
    request: Option<&Request>,
) -> Explanation {
    let (upstream, call) = upstream(mesh, view, from, to);
    // Clients choose the name, so [`Mesh::chain`] would cache chains of services that do not exist.
    let chain = chain::chain(view, to, &call.datacenter);
    let routing = if call.protocol.is_http() { chain.requests } else { chain.connections };
    let guard = Guard::of(mesh, view, to);
    let routes = routing.map(|routing| Explainer::new(mesh, view, from, &routing, &call, request).routes());
    Explanation {
        decision: match &routes {
            Ok(routes) => common(routes),
            Err(_) => guard.decision(from, request),
        },
        rules: if request.is_none() { guard.rules(from) } else { Vec::new() },
        upstream,
        routes,
    }
}

/// Counts the sidecars of the caller. Also returns the settings with which they call the service `to`. A sidecar's
/// upstream in another datacenter counts if the sidecar does not call the service in its own.
fn upstream(mesh: &Mesh, view: &StateView<'_>, from: &ServiceName, to: &ServiceName) -> (UpstreamCount, Call) {
    let local = &mesh.scope().datacenter;
    let is_wanted = |upstream: &Upstream| {
        upstream.destination_type == DestinationType::Service
            && upstream.destination_name == *to
            && upstream.destination_peer.is_empty()
    };
    let is_local = |upstream: &&Upstream| upstream.datacenter.is_empty() || upstream.datacenter == *local;
    let (mut count, mut registered, mut gateway) = (UpstreamCount::default(), None, None);
    for instance in view.connect_instances(from) {
        let service = &instance.service.value;
        if service.kind != ServiceKind::ConnectProxy || service.proxy.is_none() {
            continue;
        }
        count.sidecars += 1;
        let effective = effective::proxy(view, service);
        let mut wanted = effective.upstreams.iter().filter(|upstream| is_wanted(upstream));
        let upstream = wanted.clone().find(is_local).or_else(|| wanted.next().filter(|_| !effective.is_transparent()));
        if upstream.is_none() && !effective.is_transparent() {
            continue;
        }
        count.configured += 1;
        if registered.is_none() {
            let unregistered = Upstream { destination_name: to.clone(), ..Upstream::default() };
            gateway = effective::chosen_gateway_mode(view, service, upstream.unwrap_or(&unregistered));
            registered = upstream.cloned();
        }
    }
    let protocol = registered.as_ref().map_or_else(|| protocol_of(view, to), |upstream| protocol_in(&upstream.config));
    let datacenter = registered.map(|upstream| upstream.datacenter).filter(|datacenter| !datacenter.is_empty());
    (count, Call { protocol, datacenter: datacenter.unwrap_or_else(|| local.clone()), gateway })
}

/// The protocol in the effective configuration of a proxy or an upstream.
pub(crate) fn protocol_in(config: &Map<String, Value>) -> Protocol {
    Opaque::new("", [config]).text("protocol", &mut Vec::new()).map_or(Protocol::Tcp, Protocol::parse)
}

/// The protocol of a service in the config entries.
fn protocol_of(view: &StateView<'_>, service: &ServiceName) -> Protocol {
    Protocol::parse(&protocol(view, service.as_str()))
}

/// The protocol of the first sidecar of a service; without a sidecar, that of the config entries.
pub(crate) fn protocol_of_sidecars(view: &StateView<'_>, service: &ServiceName) -> Protocol {
    let instances = view.connect_instances(service);
    match instances.iter().find(|instance| instance.service.value.kind == ServiceKind::ConnectProxy) {
        Some(sidecar) => protocol_in(&effective::proxy(view, &sidecar.service.value).config),
        None => protocol_of(view, service),
    }
}

/// The intentions of a service, which its sidecars enforce.
pub(crate) struct Guard {
    service: ServiceName,
    intentions: Vec<Intention>,
    terms: Terms,
}

impl Guard {
    pub(crate) fn of(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName) -> Self {
        let protocol = protocol_of_sidecars(view, service);
        let guard_paths = mesh.settings(view).value.http.normalize_path;
        let terms = Terms { default: mesh.default_policy(view), protocol, guard_paths };
        Self { service: service.clone(), intentions: view.enforced_intentions_to(service), terms }
    }

    pub(crate) fn rules(&self, from: &ServiceName) -> Vec<ListedRule> {
        authz::rules(&self.intentions, self.terms, from)
    }

    /// The decision about a request. `None` if there is no request and the decision depends on it.
    pub(crate) fn decision(&self, from: &ServiceName, request: Option<&Request>) -> Option<Decision> {
        let rules = self.rules(from);
        if request.is_none() && rules.len() > 1 {
            return None;
        }
        let verdict = authz::verdict(&self.intentions, self.terms, from, request);
        let rule = rules.into_iter().find(|rule| rule.verdict == verdict)?;
        Some(Decision { service: self.service.clone(), rule })
    }
}

/// Everything on which the explanation of the routes depends.
struct Explainer<'a> {
    from: &'a ServiceName,
    routing: &'a Routing,
    protocol: Protocol,
    request: Option<&'a Request>,
    /// The number of instances of all targets.
    counts: BTreeMap<Target, InstanceCount>,
    far: BTreeMap<Target, Reach>,
    /// The intentions of the targets' services.
    guards: BTreeMap<ServiceName, Guard>,
}

impl<'a> Explainer<'a> {
    fn new(
        mesh: &Mesh,
        view: &StateView<'_>,
        from: &'a ServiceName,
        routing: &'a Routing,
        call: &Call,
        request: Option<&'a Request>,
    ) -> Self {
        let local = &mesh.scope().datacenter;
        let targets: BTreeSet<&Target> = routing.all_targets().collect();
        let services: BTreeSet<&ServiceName> = targets.iter().map(|target| &target.service).collect();
        let guards = services.into_iter().map(|service| (service.clone(), Guard::of(mesh, view, service))).collect();
        let reach = |target: &Target| {
            let mode = GatewayMode::of(view, local, target, call.gateway);
            (target.clone(), Reach { mode, lacks_gateway: endpoints::lacks_gateway(mesh, view, target, mode) })
        };
        let far = targets.iter().copied().filter(|target| origin(target, local).is_some()).map(reach).collect();
        let counts =
            targets.into_iter().map(|target| (target.clone(), endpoints::count(view, local, target))).collect();
        Self { from, routing, protocol: call.protocol, request, counts, far, guards }
    }

    fn routes(&self) -> Vec<Route> {
        let mut routes = Vec::new();
        for (position, route) in self.routing.routes.iter().enumerate() {
            let action = self.unmet(route).map_or_else(|| Ok(self.action(route)), Err);
            let takes_all = self.request.is_some() && action.is_ok() && route.criteria.share == MILLION;
            // On TCP the only route takes all connections.
            let conditions = route.criteria.conditions().filter(|_| self.protocol.is_http());
            routes.push(Route {
                position,
                name: route.name.clone(),
                conditions: conditions.map(|condition| condition.to_string()).collect(),
                share: route.criteria.share,
                action,
            });
            if takes_all {
                break;
            }
        }
        routes
    }

    /// The first condition of the route that the caller or its request does not meet.
    fn unmet(&self, route: &routing::Route) -> Option<String> {
        if !route.callers.is_empty() && !route.callers.contains(self.from) {
            return Some("another caller".to_owned());
        }
        if route.criteria.share == 0 {
            return Some("a share above 0 %".to_owned());
        }
        route.criteria.unmet(self.request?).map(|condition| condition.to_string())
    }

    fn action(&self, route: &routing::Route) -> Action {
        let forward = match &route.action {
            routing::Action::Forward(forward) => forward,
            routing::Action::Redirect(redirect) => return Action::Answer { status: redirect.status },
            routing::Action::Respond(respond) => return Action::Answer { status: respond.status },
        };
        Action::Forward {
            legs: forward.legs.iter().map(|leg| self.leg(route, forward, leg)).collect(),
            timeouts: in_force(forward, self.protocol),
            retries: forward.retries.clone(),
        }
    }

    fn leg(&self, route: &routing::Route, forward: &Forward, leg: &routing::Leg) -> Leg {
        let received = self.request.map(|request| routing::received(&route.criteria, forward, leg, request));
        let destination = self.routing.targets.get(&leg.target);
        let failover = destination.into_iter().flat_map(|destination| &destination.failover).map(|(target, _)| target);
        let counted = |target: &Target| (target.clone(), self.counts.get(target).copied().unwrap_or_default());
        let targets: Vec<_> = std::iter::once(&leg.target).chain(failover).map(counted).collect();
        let far: BTreeMap<Target, Reach> =
            targets.iter().filter_map(|(target, _)| Some((target.clone(), self.far.get(target)?.clone()))).collect();
        let is_reached = |target| far.get(target).is_none_or(|reach: &Reach| reach.lacks_gateway.is_none());
        let healthy = targets.iter().find(|(target, count)| count.healthy > 0 && is_reached(target));
        let receiver = healthy.map_or(&leg.target, |(target, _)| target);
        let guard = self.guards.get(&receiver.service).filter(|_| receiver.peer.is_empty());
        let decision = guard.and_then(|guard| guard.decision(self.from, received.as_ref()));
        Leg { share: leg.share, targets, far, path: received.map(|request| request.path), decision }
    }
}

/// The time limits of a route with the defaults of the protocol.
fn in_force(forward: &Forward, protocol: Protocol) -> Timeouts {
    let default_ms = match protocol {
        Protocol::Tcp => return Timeouts::default(),
        Protocol::Http | Protocol::Http2 => REQUEST_TIMEOUT_MS,
        Protocol::Grpc => 0,
    };
    let Timeouts { request_ms, try_ms, idle_ms } = forward.timeouts;
    // Without retries, proxies do not limit the single try.
    let try_ms = try_ms.filter(|_| forward.retries.is_some());
    Timeouts { request_ms: request_ms.or(Some(default_ms)), try_ms, idle_ms }
}

/// The decision about all requests that the routes forward; `None` if some are allowed and others refused.
fn common(routes: &[Route]) -> Option<Decision> {
    let legs = routes.iter().flat_map(|route| match &route.action {
        Ok(Action::Forward { legs, .. }) => legs.as_slice(),
        Ok(Action::Answer { .. }) | Err(_) => &[],
    });
    let mut decisions = legs.map(|leg| leg.decision.as_ref());
    let first = decisions.next()??;
    let action = first.rule.verdict.action;
    let is_common = decisions.all(|other| other.is_some_and(|other| other.rule.verdict.action == action));
    is_common.then(|| first.clone())
}
