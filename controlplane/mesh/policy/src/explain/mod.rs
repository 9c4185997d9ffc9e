//! Explains calls from one service to another: which routes and instances they get, and which rule allows or refuses
//! them.
//!
//! ```text
//! request ─routes of the called service─> leg, request as its target receives it ─intentions of the target─> decision
//! ```
//!
//! The sidecar of the target decides about the request that it receives. A route can change the path and the headers
//! before, or lead to another service, which has its own intentions. Another datacenter tells its part as an [`Arrival`].

mod arrival;
mod explainer;
mod obstacles;
mod outage;
mod upstream;

use std::collections::BTreeMap;
use std::rc::Rc;

pub use arrival::{Arrival, RoutedCall, arrival};
use explainer::Explainer;
pub use outage::Outage;
use upstream::UpstreamCall;
use weft_mesh::Mesh;
use weft_mesh::authz::ListedRule;
use weft_mesh::call::{Call, CallView, Decision, Table};
use weft_mesh::endpoints::InstanceCount;
use weft_mesh::gateway::hosts;
use weft_mesh::mesh_gateways::GatewayMode;
use weft_mesh::request::Request;
use weft_mesh::routing::{Retries, Timeouts};
use weft_model::discovery_chain::Target;
use weft_model::replication::Origin;
use weft_model::{Datacenter, ServiceName, Timestamp, intention};
use weft_state::StateView;

/// The calls to explain.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    pub from: &'a ServiceName,
    /// The cluster peer of the caller; empty: this mesh.
    pub peer: &'a str,
    pub to: &'a ServiceName,
    /// The name of the called port; `None`: that of the caller's upstream.
    pub port: Option<&'a str>,
    /// `None`: all calls.
    pub request: Option<&'a Request>,
    /// The datacenter or the peer that the caller names; `None`: that of its upstream.
    pub place: Option<&'a Origin>,
    /// What the datacenters of the targets have said, or why they have not. For other calls, this state decides.
    pub arrivals: &'a [(RoutedCall, Result<Arrival, String>)],
    /// The time by which grants end; `None`: all stored grants count.
    pub now: Option<Timestamp>,
}

impl<'a> Question<'a> {
    /// All calls from a service of this datacenter.
    #[must_use]
    pub const fn new(from: &'a ServiceName, to: &'a ServiceName) -> Self {
        Self { from, peer: "", to, port: None, request: None, place: None, arrivals: &[], now: None }
    }
}

/// The reason why a call fails or may fail, although no intention of this mesh is known to refuse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The service whose settings the text tells about; `None`: one of a peer.
    pub service: Option<ServiceName>,
    pub text: String,
    /// `false`: the result is not known.
    pub is_certain: bool,
}

/// The explanation of calls from one service to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The decision about the request, or about all calls if no request is given. `None` if several decisions are
    /// possible, if no service gets the request, or if there is an obstacle.
    pub decision: Option<Decision>,
    pub obstacle: Option<Obstacle>,
    /// The rules of the called service, in the order in which they apply; empty if a request is given.
    pub rules: Vec<ListedRule>,
    pub upstream: UpstreamCount,
    /// The routes in the order in which the caller's proxy tries them, up to the one that takes the request. Or the
    /// reason why the discovery chain of the called service does not compile.
    pub routes: Result<Vec<Route>, String>,
    /// Whether the routes may include those that a peer has exported.
    pub has_imports: bool,
}

/// The sidecars of the caller, or its instances if it is a gateway.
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
    pub remote: BTreeMap<Target, Reach>,
    /// The call at the target that gets it.
    pub call: RoutedCall,
    /// The instances behind that target, if its endpoints are terminating gateways.
    pub terminated: Option<InstanceCount>,
    pub outage: Option<Outage>,
    /// The decision of the service that gets the requests. `None` if it depends on the request, or on the intentions of
    /// a cluster peer.
    pub decision: Option<Decision>,
    pub obstacle: Option<Obstacle>,
}

impl Leg {
    /// Whether the outage is that the called target has no healthy instance, and not one of a gateway or a peering.
    pub(crate) fn lacks_instance(&self) -> bool {
        self.outage.is_some()
            && self.remote.get(&self.call.target).is_none_or(|reach| reach.outage.is_none())
            && self.terminated.is_none_or(|behind| !behind.takes_calls())
    }
}

/// How a caller reaches a target in another datacenter or at a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    pub mode: GatewayMode,
    /// The datacenter on the way that has no healthy mesh gateway, so that the target gets no requests.
    pub lacks_gateway: Option<Datacenter>,
    outage: Option<Outage>,
}

/// Explains calls from one service to another: one HTTP request, or all calls without a request.
///
/// The decision is that of the intentions. An obstacle is any other reason why the call fails or may fail.
#[must_use]
pub fn answer(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> Explanation {
    let Question { peer, to, request, .. } = question;
    let calls = CallView::of(mesh, view, question.now);
    let (upstream, asked) = if peer.is_empty() {
        upstream::of_local_caller(mesh, view, question)
    } else {
        (UpstreamCount::default(), UpstreamCall::of_peer(&calls, question))
    };
    let call = &asked.call;
    let guard = calls.guard(to);

    let Routing { routes, mut decision, mut obstacle, has_imports } = match tables(&calls, call, request) {
        Ok(tables) => follow_tables(mesh, &calls, question, &asked, &tables),
        Err(why) => Routing {
            routes: Err(why),
            decision: guard.decision(&call.from, &call.port, request),
            obstacle: Some(Obstacle::certain(to, format!("the discovery chain of {to} does not compile"))),
            has_imports: false,
        },
    };

    // The result is a decision or an obstacle, never both. Only a missing export outranks a refusal.
    if !peer.is_empty() && !view.consumers_of(to).iter().any(|consumer| consumer == peer) {
        obstacle = Some(Obstacle::certain(to, format!("{to} is not exported to the peer {peer}")));
    } else if decision.as_ref().is_some_and(denies) {
        obstacle = None;
    } else if decision.is_some() && request.is_none() && obstacle.is_none() {
        obstacle = asked.other_ports.iter().find_map(|port| obstacle_on_port(mesh, view, question, port));
    }
    if obstacle.is_some() {
        decision = None;
    }

    // The intentions of a name that is only an alias for services elsewhere decide nothing, so they are not listed.
    let is_alias = routes.as_ref().is_ok_and(|routes| is_alias_for_remote_services(routes, to));
    let rules = if request.is_none() && call.uses_chain() && !is_alias {
        guard.written(&call.from, guard.ports.strictest(&call.port)).rules()
    } else {
        Vec::new()
    };
    Explanation { decision, obstacle, rules, upstream, routes, has_imports }
}

/// The part of an [`Explanation`] that follows from the route tables alone.
struct Routing {
    routes: Result<Vec<Route>, String>,
    decision: Option<Decision>,
    obstacle: Option<Obstacle>,
    has_imports: bool,
}

/// Explains the routes of each table, and combines their results.
fn follow_tables(
    mesh: &Mesh,
    calls: &CallView<'_>,
    question: Question<'_>,
    asked: &UpstreamCall,
    tables: &[Rc<Table>],
) -> Routing {
    let Question { from, to, .. } = question;
    let mut routes = Vec::new();
    let mut obstacles = Vec::new();
    for table in tables {
        let (table_routes, obstacle) = Explainer::new(mesh, calls, question, table, asked).routes();
        routes.extend(table_routes);
        obstacles.push(obstacle);
    }

    let obstacle = if tables.is_empty() {
        Some(Obstacle::certain(from, format!("no route of {from} takes the call to {to}")))
    } else {
        first_obstacle(&routes, obstacles)
    };
    let has_imports = tables.iter().any(|table| table.routing.targets.keys().any(|target| !target.peer.is_empty()));
    Routing { decision: common(&routes), routes: Ok(routes), obstacle, has_imports }
}

/// An obstacle unless all calls to this other port of the service are allowed too.
fn obstacle_on_port(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>, port: &str) -> Option<Obstacle> {
    let decision = answer(mesh, view, Question { port: Some(port), ..question }).decision;
    if decision.is_some_and(|decision| !denies(&decision)) {
        return None;
    }

    let to = question.to;
    let port = if port.is_empty() { "the default port".to_owned() } else { format!("the port {port}") };
    let text = format!("calls to {port} of {to} get another result: explain them with their port");
    Some(Obstacle::possible(to, text))
}

/// Whether all calls for `to` end at a peer, or at a service with another name in another datacenter.
fn is_alias_for_remote_services(routes: &[Route], to: &ServiceName) -> bool {
    let ends_elsewhere = |leg: &Leg| {
        let target = &leg.call.target;
        !target.peer.is_empty() || (target.service != *to && leg.remote.contains_key(target))
    };
    legs(routes).next().is_some() && legs(routes).all(ends_elsewhere)
}

fn denies(decision: &Decision) -> bool {
    decision.rule.verdict.action == intention::Action::Deny
}

/// The route tables that can take the call. The host of a request chooses one on each port of a gateway.
fn tables(calls: &CallView<'_>, call: &Call, request: Option<&Request>) -> Result<Vec<Rc<Table>>, String> {
    let host = request.and_then(|request| hosts::parse(&request.authority).ok());
    let mut tables = calls.router.tables(call)?;
    tables.retain(|table| host.as_ref().is_none_or(|host| calls.router.serves(&call.from.service, table, host)));
    Ok(tables)
}

impl Obstacle {
    fn certain(service: &ServiceName, text: String) -> Self {
        Self { service: Some(service.clone()), text, is_certain: true }
    }

    fn possible(service: &ServiceName, text: String) -> Self {
        Self { service: Some(service.clone()), text, is_certain: false }
    }
}

impl Explanation {
    /// Whether the rules refuse all the explained calls.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.decision.as_ref().is_some_and(denies)
    }

    /// The legs of all routes that the calls can take.
    pub fn legs(&self) -> impl Iterator<Item = &Leg> {
        self.routes.iter().flat_map(|routes| legs(routes))
    }
}

fn legs(routes: &[Route]) -> impl Iterator<Item = &Leg> {
    routes.iter().flat_map(|route| match &route.action {
        Ok(Action::Forward { legs, .. }) => legs.as_slice(),
        Ok(Action::Answer { .. }) | Err(_) => &[],
    })
}

/// The first obstacle of the tables, else of the legs. It is certain only if the other tables or legs have one too.
fn first_obstacle(routes: &[Route], of_tables: Vec<Option<Obstacle>>) -> Option<Obstacle> {
    let first = |obstacles: Vec<Option<Obstacle>>| {
        let is_certain = obstacles.iter().all(|obstacle| matches!(obstacle, Some(Obstacle { is_certain: true, .. })));
        Some(Obstacle { is_certain, ..obstacles.into_iter().flatten().next()? })
    };
    first(of_tables).or_else(|| first(legs(routes).map(|leg| leg.obstacle.clone()).collect()))
}

/// The decision about all requests that the routes forward; `None` if some are allowed and others refused.
fn common(routes: &[Route]) -> Option<Decision> {
    let mut decisions = legs(routes).map(|leg| leg.decision.as_ref());
    let first = decisions.next()??;
    let action = first.rule.verdict.action;
    let is_common = decisions.all(|other| other.is_some_and(|other| other.rule.verdict.action == action));
    is_common.then(|| first.clone())
}
