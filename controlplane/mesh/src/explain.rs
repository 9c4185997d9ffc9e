//! Explains calls from one service to another: which routes and instances they get, and which rule allows or refuses
//! them.
//!
//! ```text
//! request ─routes of the called service─> leg, request as its target receives it ─intentions of the target─> decision
//! ```
//!
//! The sidecar of the target decides about the request that it receives. A route can change the path and the headers
//! before, or lead to another service, which has its own intentions.

mod obstacles;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use serde_json::{Map, Value};
use weft_model::catalog::{DestinationType, Service, ServiceKind, Upstream};
use weft_model::config_entry::{EnvoyExtension, ExtensionSettings, Protocol};
use weft_model::discovery_chain::Target;
use weft_model::intention::{self, Intention};
use weft_model::{Datacenter, ServiceName};
use weft_state::StateView;

use crate::authz::{self, ListedRule, Terms};
use crate::delivery::{self, Router, Table};
use crate::endpoints::{self, InstanceCount};
use crate::gateway::hosts;
use crate::mesh_gateways::{GatewayMode, origin};
use crate::opaque::Opaque;
use crate::ports::{Basis, Ports};
use crate::request::Request;
use crate::routing::{self, Forward, MILLION, Retries, Timeouts};
use crate::{Mesh, effective, peers};
use obstacles::Filters;

/// The time limit of HTTP requests, in milliseconds, if neither route nor resolver sets one.
const REQUEST_TIMEOUT_MS: u64 = 15_000;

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
}

/// The reason why a call fails or may fail, although no intention of this mesh is known to refuse it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The service whose settings the text tells about.
    pub service: ServiceName,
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
    pub remote: BTreeMap<Target, Reach>,
    /// The path that the target receives; `None` without a request.
    pub path: Option<String>,
    /// The decision of the service that gets the requests. `None` if it depends on the request, or on the intentions of
    /// a cluster peer.
    pub decision: Option<Decision>,
    pub obstacle: Option<Obstacle>,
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
    /// The name of the port; empty for the default one.
    port: String,
    /// The other ports that the sidecars can call.
    other_ports: BTreeSet<String>,
    /// The upstream, if the sidecars call only a peer's service of this name.
    at_peer: Option<Upstream>,
}

/// Explains calls from one service to another: one HTTP request, or all calls without a request.
#[must_use]
pub fn answer(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> Explanation {
    if !question.peer.is_empty() {
        return of_peer(mesh, view, question);
    }
    let Question { from, to, request, .. } = question;
    let (upstream, call) = upstream(mesh, view, question);
    let guard = Guard::at_port(mesh, view, to, &call.port);
    let tables = tables(view, question, &call);
    let explainers = tables.iter().flatten().map(|table| Explainer::new(mesh, view, question, table, &call));
    let (routes, obstacles): (Vec<_>, Vec<_>) = explainers.map(|explainer| explainer.routes()).unzip();
    let no_route =
        routes.is_empty().then(|| Obstacle::certain(from, format!("no route of {from} takes the call to {to}")));
    let routes = tables.map(|_| routes.concat());
    let (decision, obstacle) = match &routes {
        Ok(routes) => (common(routes), no_route.or_else(|| first_obstacle(routes, obstacles))),
        Err(_) => {
            let obstacle = Obstacle::certain(to, format!("the discovery chain of {to} does not compile"));
            (guard.decision(from, request), Some(obstacle))
        }
    };
    let is_refused = |decision: &Decision| decision.rule.verdict.action == intention::Action::Deny;
    let on_other_port = |port: &String| {
        let other = answer(mesh, view, Question { port: Some(port), ..question }).decision;
        let port = if port.is_empty() { "the default port".to_owned() } else { format!("the port {port}") };
        let text = format!("calls to {port} of {to} get another result: explain them with their port");
        other.is_none_or(|other| is_refused(&other)).then(|| Obstacle::possible(to, text))
    };
    let obstacle = match &decision {
        Some(decision) if is_refused(decision) => None,
        Some(_) if request.is_none() => obstacle.or_else(|| call.other_ports.iter().find_map(on_other_port)),
        Some(_) | None => obstacle,
    };
    Explanation {
        decision: decision.filter(|_| obstacle.is_none()),
        obstacle,
        rules: if request.is_none() && call.at_peer.is_none() { guard.rules(from) } else { Vec::new() },
        upstream,
        routes,
    }
}

/// A caller at a peer has the routes of its own cluster, so only the decision of the exported service is known.
fn of_peer(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> Explanation {
    let Question { from, peer, to, request, .. } = question;
    let port = question.port.unwrap_or_default();
    let mut guard = Guard::at_port(mesh, view, to, port);
    let all: Vec<_> = view.intentions_to(to).into_iter().filter(Intention::is_enforced).collect();
    guard.intentions = authz::intentions_of_peer(&all, peer);
    let filters = Filters::of(mesh, view, to, port, guard.terms);
    let received = request.map(|request| filters.normalized(request.clone()));
    let decision = guard.decision(from, received.as_ref());
    let is_refused = decision.as_ref().is_some_and(|one| one.rule.verdict.action == intention::Action::Deny);
    let obstacle = match view.consumers_of(to).iter().any(|consumer| consumer == peer) {
        true => filters.obstacle(received.as_ref()).filter(|_| !is_refused),
        false => Some(Obstacle::certain(to, format!("{to} is not exported to the peer {peer}"))),
    };
    Explanation {
        decision: decision.filter(|_| obstacle.is_none()),
        obstacle,
        rules: if request.is_none() { guard.rules(from) } else { Vec::new() },
        upstream: UpstreamCount::default(),
        routes: Err(format!("the peer {peer} routes the calls of {from}")),
    }
}

/// The route tables that can take the call. The host of a request chooses one on each port of a gateway.
fn tables(view: &StateView<'_>, question: Question<'_>, call: &Call) -> Result<Vec<Rc<Table>>, String> {
    let Question { from, to, request, .. } = question;
    // Clients choose the name, so [`Mesh::chain`] would cache chains of services that do not exist.
    let router = Router::in_datacenter(view, call.datacenter.clone());
    if router.is_gateway(from) {
        let host = request.and_then(|request| hosts::parse(&request.authority).ok());
        let mut tables = router.tables(from, to, &call.port)?;
        tables.retain(|table| host.as_ref().is_none_or(|host| router.serves(from, table, host)));
        return Ok(tables);
    }
    let is_http = call.protocol.is_http();
    let routing = match &call.at_peer {
        Some(upstream) => peers::chain(view, &call.datacenter, upstream).requests?,
        None => Arc::clone(&router.of_upstream(to, is_http)?.routing),
    };
    let routing = if call.port.is_empty() { routing } else { Arc::new(routing.at_port(&call.port)) };
    Ok(vec![Rc::new(Table { is_http, routing, listener: None })])
}

/// Counts the sidecars of the caller. Also returns the settings with which they call the service `to`. A sidecar's
/// upstream in another datacenter or at a peer counts if the sidecar does not call the service in its own.
fn upstream(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> (UpstreamCount, Call) {
    let Question { from, to, port, request, .. } = question;
    let local = &mesh.scope().datacenter;
    let is_wanted = |upstream: &&Upstream| {
        upstream.destination_type == DestinationType::Service
            && upstream.destination_name == *to
            && port.is_none_or(|port| upstream.destination_port.eq_ignore_ascii_case(port))
    };
    let is_local = |upstream: &Upstream| {
        upstream.destination_peer.is_empty() && (upstream.datacenter.is_empty() || upstream.datacenter == *local)
    };
    let rank = |upstream: &&Upstream| {
        let lacks_requests = request.is_some() && !protocol_in(&upstream.config).is_http();
        let is_at_peer = !upstream.destination_peer.is_empty();
        (is_at_peer, !is_local(upstream), lacks_requests, !upstream.destination_port.is_empty())
    };
    let unregistered = |caller: &Service| effective::unregistered_upstream(view, caller, to, port.unwrap_or_default());
    let (mut count, mut chosen, mut ports) = (UpstreamCount::default(), None, BTreeSet::new());
    for instance in view.connect_instances(from) {
        let service = &instance.service.value;
        if service.kind != ServiceKind::ConnectProxy || service.proxy.is_none() {
            continue;
        }
        count.sidecars += 1;
        let effective = effective::proxy(view, service);
        let wanted = effective.upstreams.iter().filter(is_wanted);
        let upstream = wanted.clone().filter(|one| is_local(one) || !effective.is_transparent()).min_by_key(rank);
        if upstream.is_none() && !effective.is_transparent() {
            continue;
        }
        count.configured += 1;
        ports.extend(wanted.filter(|one| one.destination_peer.is_empty()).map(|one| one.destination_port.clone()));
        if effective.is_transparent() && port.is_none() {
            ports.extend(Ports::of(view, to, Basis::Entries).names().cloned());
        }
        if chosen.is_none() {
            let upstream = upstream.cloned().unwrap_or_else(|| unregistered(service));
            chosen = Some((effective::chosen_gateway_mode(view, service, &upstream), upstream));
        }
    }
    let (gateway, upstream) =
        chosen.unwrap_or_else(|| (None, unregistered(&Service { name: from.clone(), ..Service::default() })));
    ports.retain(|other| port.is_none() && *other != upstream.destination_port);
    let call = Call {
        protocol: protocol_in(&upstream.config),
        datacenter: if upstream.datacenter.is_empty() { local.clone() } else { upstream.datacenter.clone() },
        gateway,
        port: upstream.destination_port.clone(),
        other_ports: ports,
        at_peer: Some(upstream).filter(|upstream| !upstream.destination_peer.is_empty()),
    };
    (count, call)
}

/// The protocol in the effective configuration of a proxy or an upstream.
pub(crate) fn protocol_in(config: &Map<String, Value>) -> Protocol {
    Opaque::new("", [config]).text("protocol", &mut Vec::new()).map_or(Protocol::Tcp, Protocol::parse)
}

impl Obstacle {
    fn certain(service: &ServiceName, text: String) -> Self {
        Self { service: service.clone(), text, is_certain: true }
    }

    fn possible(service: &ServiceName, text: String) -> Self {
        Self { service: service.clone(), text, is_certain: false }
    }
}

/// The intentions of a service, which its sidecars enforce on one port.
pub(crate) struct Guard {
    service: ServiceName,
    intentions: Vec<Intention>,
    /// If the sidecars have different protocols, TCP counts: it refuses all that HTTP refuses.
    terms: Terms,
}

impl Guard {
    /// The guard of the default port.
    pub(crate) fn of(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName) -> Self {
        Self::at_port(mesh, view, service, "")
    }

    fn at_port(mesh: &Mesh, view: &StateView<'_>, service: &ServiceName, port: &str) -> Self {
        let protocols = Ports::of(view, service, Basis::Registrations).protocols(port);
        let protocol = protocols.into_iter().min_by_key(|protocol| protocol.is_http()).unwrap_or(Protocol::Tcp);
        let guard_paths = mesh.settings(view).value.http.guard_paths;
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
    to: &'a ServiceName,
    table: &'a Table,
    protocol: Protocol,
    request: Option<&'a Request>,
    /// The number of instances of all targets.
    counts: BTreeMap<Target, InstanceCount>,
    remote: BTreeMap<Target, Reach>,
    /// The intentions and the other filters of the targets' services.
    guards: BTreeMap<ServiceName, (Guard, Filters)>,
    unknown_datacenters: BTreeSet<Datacenter>,
    /// Whether the caller's own proxy has a filter that may refuse its calls.
    has_outbound_filter: bool,
}

impl<'a> Explainer<'a> {
    fn new(mesh: &Mesh, view: &StateView<'_>, question: Question<'a>, table: &'a Table, call: &Call) -> Self {
        let Question { from, to, request, .. } = question;
        let local = &mesh.scope().datacenter;
        let targets: BTreeSet<&Target> = table.routing.all_targets().collect();
        let services: BTreeSet<&ServiceName> = targets.iter().map(|target| &target.service).collect();
        // A gateway has the routes of many services, of which only those for the called one are explained.
        let deliveries = table.listener.as_ref().map(|_| table.deliveries(from, to));
        let is_called = |service: &&ServiceName| {
            deliveries.as_ref().is_none_or(|all| all.iter().any(|delivery| delivery.service() == Some(*service)))
        };
        let guarded = |service: &ServiceName| {
            let guard = Guard::at_port(mesh, view, service, &call.port);
            let filters = Filters::of(mesh, view, service, &call.port, guard.terms);
            (service.clone(), (guard, filters))
        };
        let guards = services.into_iter().filter(is_called).map(guarded).collect();
        let reach = |target: &Target| {
            let mode = GatewayMode::of(view, local, target, call.gateway);
            (target.clone(), Reach { mode, lacks_gateway: endpoints::lacks_gateway(mesh, view, target, mode) })
        };
        let remote = targets.iter().copied().filter(|target| origin(target, local).is_some()).map(reach).collect();
        let datacenters = targets.iter().map(|target| &target.datacenter);
        let unknown_datacenters = datacenters.filter(|name| delivery::is_unknown(view, name)).cloned().collect();
        let sidecars = view.connect_instances(from).into_iter().map(|instance| Service::clone(&instance.service.value));
        let callers = sidecars.chain([Service { name: from.clone(), ..Service::default() }]);
        let has_outbound_filter = table.listener.is_none()
            && callers.flat_map(|caller| effective::proxy(view, &caller).envoy_extensions).any(|item| {
                let decides = |it: EnvoyExtension| {
                    !it.is_for_api_gateways && !matches!(it.settings, Some(ExtensionSettings::AccessLog(_)))
                };
                EnvoyExtension::names_outbound(&item)
                    && EnvoyExtension::must_run(&item)
                    && EnvoyExtension::read(&item).ok().is_none_or(decides)
            });
        let counts =
            targets.into_iter().map(|target| (target.clone(), endpoints::count(view, local, target))).collect();
        Self {
            from,
            to,
            table,
            protocol: call.protocol,
            request,
            counts,
            remote,
            guards,
            unknown_datacenters,
            has_outbound_filter,
        }
    }

    /// The routes, and the first obstacle that the caller's own proxy has for their requests.
    fn routes(&self) -> (Vec<Route>, Option<Obstacle>) {
        let (mut routes, mut obstacle, from) = (Vec::new(), None, self.from);
        for (position, route) in self.table.routing.routes.iter().enumerate() {
            let unmet = self.unmet(route);
            if !self.table.is_for(position, self.to) {
                if self.request.is_some() && unmet.is_none() && route.criteria.share == MILLION {
                    let text = format!("the route {} of {from} takes the request to another service", route.name);
                    return (routes, Some(Obstacle::possible(from, text)));
                }
                continue;
            }
            obstacle = obstacle.or_else(|| self.obstacle(position, route).filter(|_| unmet.is_none()));
            let action = unmet.map_or_else(|| Ok(self.action(route)), Err);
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
                return (routes, obstacle);
            }
        }
        let is_unmatched = routes.iter().all(|route| route.action.is_err());
        (
            routes,
            obstacle.or_else(|| is_unmatched.then(|| Obstacle::certain(from, format!("no route of {from} matches")))),
        )
    }

    /// What a route does to requests besides forwarding them.
    fn obstacle(&self, position: usize, route: &routing::Route) -> Option<Obstacle> {
        let (from, name) = (self.from, &route.name);
        let error = match &route.action {
            routing::Action::Forward(forward) => forward.fault.and_then(|fault| fault.abort),
            routing::Action::Respond(respond) => {
                Some((respond.status, MILLION)).filter(|_| delivery::is_error(respond.status))
            }
            routing::Action::Redirect(_) => None,
        };
        if let Some((status, share)) = error.filter(|(_, share)| *share > 0) {
            let is_certain = self.request.is_some() && share == MILLION && route.criteria.share == MILLION;
            let some = if is_certain { "" } else { " to some requests" };
            let text = format!("the proxy of {from} answers {status}{some}, by the route {name}");
            return Some(Obstacle { service: self.to.clone(), text, is_certain });
        }
        if let routing::Action::Forward(forward) = &route.action {
            let mut datacenters = forward.legs.iter().map(|leg| &leg.target.datacenter);
            if let Some(unknown) = datacenters.find(|name| self.unknown_datacenters.contains(*name)) {
                let text = format!("calls are sent to the unknown datacenter {unknown}");
                let is_certain = self.table.routing.targets.len() == 1;
                return Some(Obstacle { service: self.to.clone(), text, is_certain });
            }
        }
        if self.has_outbound_filter {
            return Some(Obstacle::possible(from, format!("an outbound extension of {from} decides about its calls")));
        }
        let rule = self.table.listener.as_ref()?.rules.get(position)?;
        (!rule.tokens.is_empty())
            .then(|| Obstacle::possible(from, format!("the route {name} of {from} requires a JWT")))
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
        let destination = self.table.routing.targets.get(&leg.target);
        let failover = destination.into_iter().flat_map(|destination| &destination.failover).map(|(target, _)| target);
        let counted = |target: &Target| (target.clone(), self.counts.get(target).copied().unwrap_or_default());
        let targets: Vec<_> = std::iter::once(&leg.target).chain(failover).map(counted).collect();
        let remote: BTreeMap<Target, Reach> =
            targets.iter().filter_map(|(target, _)| Some((target.clone(), self.remote.get(target)?.clone()))).collect();
        let is_reached = |target| remote.get(target).is_none_or(|reach: &Reach| reach.lacks_gateway.is_none());
        let healthy = targets.iter().find(|(target, count)| count.healthy > 0 && is_reached(target));
        let receiver = healthy.map_or(&leg.target, |(target, _)| target);
        let guard = self.guards.get(&receiver.service).filter(|_| receiver.peer.is_empty());
        let path = received.as_ref().map(|request| request.path.clone());
        let (decision, obstacle) = match guard {
            Some((guard, filters)) => {
                let received = received.map(|request| filters.normalized(request));
                (guard.decision(self.from, received.as_ref()), filters.obstacle(received.as_ref()))
            }
            None => {
                let Target { service, peer, .. } = receiver;
                let text = format!("{service} is a service of the peer {peer}, whose intentions are not known here");
                (None, (!peer.is_empty()).then(|| Obstacle::possible(service, text)))
            }
        };
        Leg { share: leg.share, targets, remote, path, decision, obstacle }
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
    Timeouts { request_ms: request_ms.or(Some(default_ms)), try_ms, idle_ms }
}

fn legs(routes: &[Route]) -> impl Iterator<Item = &Leg> {
    routes.iter().flat_map(|route| match &route.action {
        Ok(Action::Forward { legs, .. }) => legs.as_slice(),
        Ok(Action::Answer { .. }) | Err(_) => &[],
    })
}

/// The first obstacle of the tables, else of the legs. It is certain only if the other tables or legs have one too.
fn first_obstacle(routes: &[Route], of_tables: Vec<Option<Obstacle>>) -> Option<Obstacle> {
    let first = |all: Vec<Option<Obstacle>>| {
        let is_certain = all.iter().all(|one| one.as_ref().is_some_and(|one| one.is_certain));
        Some(Obstacle { is_certain, ..all.into_iter().flatten().next()? })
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
