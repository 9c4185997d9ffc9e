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
mod obstacles;
mod outage;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub use arrival::{Arrival, RoutedCall, arrival};
use obstacles::Filters;
pub use outage::Outage;
use weft_mesh::authz::ListedRule;
use weft_mesh::call::{
    self, Basis, Call, CallView, Caller, Decision, Guard, Hidden, Lookup, Ports, Table, Taken, TargetStates,
    UpstreamSettings,
};
use weft_mesh::effective::{self, protocol_in};
use weft_mesh::endpoints::{self, InstanceCount};
use weft_mesh::gateway::hosts;
use weft_mesh::mesh_gateways::{GatewayMode, origin};
use weft_mesh::plan::{REFUSED, closed_service, hidden_from};
use weft_mesh::request::Request;
use weft_mesh::routing::{self, DefaultTimeout, Forward, MILLION, Retries, Timeouts};
use weft_mesh::{Mesh, peers};
use weft_model::catalog::{DestinationType, Service, ServiceKind, Upstream};
use weft_model::config_entry::{EnvoyExtension, ExtensionSettings, Protocol};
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
            && self.terminated.is_none_or(|behind| behind.healthy == 0)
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

/// The call that the sidecars of the caller make, with their settings.
struct Asked {
    call: Call,
    protocol: Protocol,
    gateway: Option<GatewayMode>,
    /// The other ports that the sidecars can call.
    other_ports: BTreeSet<String>,
}

/// Explains calls from one service to another: one HTTP request, or all calls without a request.
#[must_use]
pub fn answer(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> Explanation {
    let Question { from, peer, to, request, .. } = question;
    let calls = CallView::of(mesh, view, question.now);
    let (upstream, asked) = match peer {
        "" => upstream(mesh, view, question),
        _ => (UpstreamCount::default(), Asked::of_peer(&calls, question)),
    };
    let call = &asked.call;
    let guard = calls.guard(to);
    let tables = tables(&calls, &asked.call, request);
    let explainers = tables.iter().flatten().map(|table| Explainer::new(mesh, &calls, question, table, &asked));
    let (routes, obstacles): (Vec<_>, Vec<_>) = explainers.map(|explainer| explainer.routes()).unzip();
    let no_route =
        routes.is_empty().then(|| Obstacle::certain(from, format!("no route of {from} takes the call to {to}")));
    let has_imports = tables.iter().flatten().any(|table| table.routing.targets.keys().any(|to| !to.peer.is_empty()));
    let routes = tables.map(|_| routes.concat());
    let (decision, obstacle) = match &routes {
        Ok(routes) => (common(routes), no_route.or_else(|| first_obstacle(routes, obstacles))),
        Err(_) => {
            let obstacle = Obstacle::certain(to, format!("the discovery chain of {to} does not compile"));
            (guard.decision(&call.from, &call.port, request), Some(obstacle))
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
        _ if !peer.is_empty() && !view.consumers_of(to).iter().any(|consumer| consumer == peer) => {
            Some(Obstacle::certain(to, format!("{to} is not exported to the peer {peer}")))
        }
        Some(decision) if is_refused(decision) => None,
        Some(_) if request.is_none() => obstacle.or_else(|| asked.other_ports.iter().find_map(on_other_port)),
        Some(_) | None => obstacle,
    };
    // The intentions of a name that only stands for services elsewhere decide nothing.
    let stands_for_other = |Leg { call: RoutedCall { target, .. }, remote, .. }: &Leg| {
        !target.peer.is_empty() || (target.service != *to && remote.contains_key(target))
    };
    let ends: BTreeSet<_> = routes.iter().flat_map(|all| legs(all)).map(stands_for_other).collect();
    let has_rules = call.uses_chain() && ends != BTreeSet::from([true]);
    Explanation {
        decision: decision.filter(|_| obstacle.is_none()),
        obstacle,
        rules: if request.is_none() && has_rules {
            guard.written(&call.from, guard.ports.strictest(&call.port)).rules()
        } else {
            Vec::new()
        },
        upstream,
        routes,
        has_imports,
    }
}

impl Asked {
    fn of_peer(calls: &CallView<'_>, Question { from, peer, to, port, .. }: Question<'_>) -> Self {
        let call = Call {
            upstream: Some(UpstreamSettings { protocol: None, lookup: Lookup::Chain(Datacenter::default()) }),
            ..Caller { peer: peer.to_owned(), service: from.clone() }.calling(to, port.unwrap_or_default())
        };
        Self { protocol: calls.router.protocol(&call), call, gateway: None, other_ports: BTreeSet::new() }
    }
}

/// The route tables that can take the call. The host of a request chooses one on each port of a gateway.
fn tables(calls: &CallView<'_>, call: &Call, request: Option<&Request>) -> Result<Vec<Rc<Table>>, String> {
    let host = request.and_then(|request| hosts::parse(&request.authority).ok());
    let mut tables = calls.router.tables(call)?;
    tables.retain(|table| host.as_ref().is_none_or(|host| calls.router.serves(&call.from.service, table, host)));
    Ok(tables)
}

/// Counts the sidecars of the caller. Also returns the settings with which they call the service `to`. A sidecar's
/// upstream in another datacenter or at a peer counts if the sidecar does not call the service in its own.
fn upstream(mesh: &Mesh, view: &StateView<'_>, question: Question<'_>) -> (UpstreamCount, Asked) {
    let Question { from, to, port, request, place, .. } = question;
    let local = &mesh.scope().datacenter;
    let place_of = |upstream: &Upstream| match (upstream.destination_peer.as_str(), upstream.datacenter.is_empty()) {
        ("", true) => Origin::Datacenter(local.clone()),
        ("", false) => Origin::Datacenter(upstream.datacenter.clone()),
        (peer, _) => Origin::Peer(peer.to_owned()),
    };
    let is_wanted = |upstream: &&Upstream| {
        upstream.destination_type == DestinationType::Service
            && upstream.destination_name == *to
            && place.is_none_or(|place| *place == place_of(upstream))
            && port.is_none_or(|port| upstream.destination_port.eq_ignore_ascii_case(port))
    };
    let is_local = |upstream: &Upstream| place_of(upstream) == Origin::Datacenter(local.clone());
    let rank = |upstream: &&Upstream| {
        let lacks_requests = request.is_some() && !protocol_in(&upstream.config).is_http();
        let is_at_peer = !upstream.destination_peer.is_empty();
        (is_at_peer, !is_local(upstream), lacks_requests, !upstream.destination_port.is_empty())
    };
    let unregistered = |caller: &Service| {
        let mut upstream = effective::unregistered_upstream(view, caller, to, port.unwrap_or_default());
        match place {
            Some(Origin::Datacenter(name)) => upstream.datacenter = name.clone(),
            Some(Origin::Peer(name)) => {
                upstream.destination_peer = name.clone();
                let protocol = peers::protocol(view, &upstream).unwrap_or_default();
                upstream.config.insert("protocol".to_owned(), protocol.into());
            }
            None => {}
        }
        upstream
    };
    let mut count = UpstreamCount::default();
    let mut chosen = None;
    let mut ports = BTreeSet::new();
    for gateway in view.instances(from).into_iter().map(|instance| instance.service.value) {
        if matches!(gateway.kind, ServiceKind::ApiGateway | ServiceKind::IngressGateway) {
            (count.sidecars, count.configured) = (count.sidecars + 1, count.configured + 1);
            let upstream = unregistered(&gateway);
            chosen.get_or_insert((effective::chosen_gateway_mode(view, &gateway, &upstream), upstream));
        }
    }
    for instance in view.connect_instances(from) {
        let service = &instance.service.value;
        if service.kind != ServiceKind::ConnectProxy || service.proxy.is_none() {
            continue;
        }
        count.sidecars += 1;
        let effective = effective::proxy(view, service);
        let wanted = effective.upstreams.iter().filter(is_wanted);
        let upstream = wanted
            .clone()
            .filter(|one| place.is_some() || is_local(one) || !effective.is_transparent())
            .min_by_key(rank);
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
    let protocol = protocol_in(&upstream.config);
    let lookup = if upstream.destination_peer.is_empty() {
        Lookup::Chain(upstream.datacenter)
    } else {
        Lookup::Peer(upstream.destination_peer)
    };
    let call = Call {
        upstream: Some(UpstreamSettings { protocol: Some(protocol), lookup }),
        ..Caller::own(from).calling(to, &upstream.destination_port)
    };
    (count, Asked { call, protocol, gateway, other_ports: ports })
}

impl Obstacle {
    fn certain(service: &ServiceName, text: String) -> Self {
        Self { service: Some(service.clone()), text, is_certain: true }
    }

    fn possible(service: &ServiceName, text: String) -> Self {
        Self { service: Some(service.clone()), text, is_certain: false }
    }
}

/// Everything on which the explanation of the routes depends.
struct Explainer<'a> {
    call: &'a Call,
    table: &'a Table,
    protocol: Protocol,
    default_timeout: DefaultTimeout,
    /// The request as the routes see it.
    request: Option<Request>,
    /// What the caller's proxy does to the request before it routes.
    before_routes: Option<Obstacle>,
    /// The number of instances of all targets.
    counts: BTreeMap<Target, InstanceCount>,
    /// The proxies of the caller that do not get the endpoints of each target, because they are isolated.
    hidden: BTreeMap<Target, Hidden>,
    remote: BTreeMap<Target, Reach>,
    /// The intentions and the other filters of the targets' services and ports.
    guards: BTreeMap<(ServiceName, String), (Rc<Guard>, Filters)>,
    /// The instances behind those targets of this datacenter whose endpoints are terminating gateways.
    terminated: BTreeMap<Target, InstanceCount>,
    /// What keeps all calls of the caller's cluster from this one.
    entry_outage: Option<Outage>,
    arrivals: &'a [(RoutedCall, Result<Arrival, String>)],
    /// Whether the caller's own proxy has a filter that may refuse its calls.
    has_outbound_filter: bool,
}

impl<'a> Explainer<'a> {
    fn new(mesh: &Mesh, calls: &CallView<'_>, question: Question<'a>, table: &'a Table, asked: &'a Asked) -> Self {
        let Question { from, peer, to, request, arrivals, .. } = question;
        let view = calls.router.view;
        let local = &mesh.scope().datacenter;
        let targets: BTreeSet<&Target> = table.routing.all_targets().collect();
        let services: BTreeSet<_> = targets.iter().map(|target| (&target.service, &target.port)).collect();
        // A gateway has the routes of many services, of which only those for the called one are explained.
        let outcomes = table.listener.as_ref().map(|_| Vec::from_iter(table.outcomes(from, to)));
        let is_called = |(service, _): &(&ServiceName, &String)| {
            outcomes.as_ref().is_none_or(|all| all.iter().any(|outcome| outcome.service() == Some(*service)))
        };
        let guarded = |(service, port): (&ServiceName, &String)| {
            let guard = calls.guard(service);
            let filters = Filters::of(mesh, view, &guard, port);
            ((service.clone(), port.clone()), (guard, filters))
        };
        let guards = services.into_iter().filter(is_called).map(guarded).collect();
        let reach = |target: &Target| {
            let mode = GatewayMode::of(view, local, target, asked.gateway);
            // The datacenter of a peer's target means nothing here.
            let is_named = |_: &Datacenter| {
                target.peer.is_empty() || (mode == GatewayMode::Local && mesh.gateways(view, None).value.is_empty())
            };
            let lacks_gateway = endpoints::lacks_gateway(mesh, view, target, mode).filter(is_named);
            (target.clone(), Reach { mode, lacks_gateway, outage: Outage::on_way(mesh, view, target, mode) })
        };
        let remote = targets.iter().copied().filter(|target| origin(target, local).is_some()).map(reach).collect();
        let here = targets.iter().copied().filter(|target| origin(target, local).is_none());
        let terminated =
            here.filter_map(|target| Some((target.clone(), endpoints::terminated(view, target)?))).collect();
        let sidecars = view.connect_instances(from).into_iter().map(|instance| Service::clone(&instance.service.value));
        let callers = sidecars.chain([Service { name: from.clone(), ..Service::default() }]);
        let has_outbound_filter = table.listener.is_none()
            && peer.is_empty()
            && callers.flat_map(|caller| effective::proxy(view, &caller).envoy_extensions).any(|item| {
                let decides = |it: EnvoyExtension| {
                    !it.is_for_api_gateways && !matches!(it.settings, Some(ExtensionSettings::AccessLog(_)))
                };
                EnvoyExtension::names_outbound(&item)
                    && EnvoyExtension::must_run(&item)
                    && EnvoyExtension::read(&item).ok().is_none_or(decides)
            });
        let hidden = hidden_from(mesh, view, &asked.call.from);
        let hidden = targets.iter().map(|&to| (to.clone(), hidden(to))).collect();
        let counts =
            targets.into_iter().map(|target| (target.clone(), endpoints::count(view, local, target))).collect();
        let mut request = request.cloned();
        let before_routes = request.as_mut().and_then(|request| obstacles::at_caller(mesh, view, from, table, request));
        Self {
            call: &asked.call,
            table,
            protocol: asked.protocol,
            default_timeout: DefaultTimeout::of(view),
            request,
            before_routes,
            counts,
            hidden,
            remote,
            guards,
            terminated,
            entry_outage: (!peer.is_empty()).then(|| Outage::for_peer(mesh, view, peer)).flatten(),
            arrivals,
            has_outbound_filter,
        }
    }

    /// The routes, and the first obstacle that the caller's own proxy has for their requests.
    fn routes(&self) -> (Vec<Route>, Option<Obstacle>) {
        let mut routes = Vec::new();
        let mut obstacle = self.before_routes.clone();
        let from = &self.call.from.service;
        if obstacle.as_ref().is_some_and(|obstacle| obstacle.is_certain) {
            return (routes, obstacle);
        }
        for (position, route) in self.table.routing.routes.iter().enumerate() {
            let unmet = self.unmet(route);
            if !self.table.is_for(position, &self.call.to) {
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
        let from = &self.call.from.service;
        let name = &route.name;
        let error = match &route.action {
            routing::Action::Respond(_) | routing::Action::Redirect(_) if self.is_closed(Hidden::FromAll) => {
                Some((REFUSED, MILLION))
            }
            routing::Action::Respond(_) | routing::Action::Redirect(_) if self.is_closed(Hidden::FromSome) => {
                let text = format!("only some proxies of {from} are isolated, and these answer {REFUSED}");
                return Some(Obstacle::possible(from, text));
            }
            routing::Action::Forward(forward) => forward.fault.and_then(|fault| fault.abort),
            routing::Action::Respond(respond) => {
                Some((respond.status, MILLION)).filter(|_| call::is_error(respond.status))
            }
            routing::Action::Redirect(_) => None,
        };
        if let Some((status, share)) = error.filter(|(_, share)| *share > 0) {
            let is_certain = self.request.is_some() && share == MILLION && route.criteria.share == MILLION;
            let some = if is_certain { "" } else { " to some requests" };
            let text = format!("the proxy of {from} answers {status}{some}, by the route {name}");
            return Some(Obstacle { service: Some(self.call.to.clone()), text, is_certain });
        }
        if self.has_outbound_filter {
            return Some(Obstacle::possible(from, format!("an outbound extension of {from} decides about its calls")));
        }
        let rule = self.table.listener.as_ref()?.rules.get(position)?;
        (!rule.tokens.is_empty())
            .then(|| Obstacle::possible(from, format!("the route {name} of {from} requires a JWT")))
    }

    fn hidden(&self, target: &Target) -> Hidden {
        self.hidden.get(target).copied().unwrap_or(Hidden::FromNone)
    }

    /// Whether these sidecars of the caller refuse all requests themselves.
    fn is_closed(&self, sidecars: Hidden) -> bool {
        let is_hidden = |target: &Target| self.hidden(target) == sidecars;
        self.table.listener.is_none() && closed_service(&self.table.routing, &is_hidden).is_some()
    }

    /// The first condition of the route that the caller or its request does not meet.
    fn unmet(&self, route: &routing::Route) -> Option<String> {
        if !route.is_for(&self.call.from.service) {
            return Some("another caller".to_owned());
        }
        if route.criteria.share == 0 {
            return Some("a share above 0 %".to_owned());
        }
        route.criteria.unmet(self.request.as_ref()?).map(|condition| condition.to_string())
    }

    fn action(&self, route: &routing::Route) -> Action {
        let forward = match &route.action {
            routing::Action::Forward(forward) => forward,
            routing::Action::Respond(_) | routing::Action::Redirect(_) if self.is_closed(Hidden::FromAll) => {
                return Action::Answer { status: REFUSED };
            }
            routing::Action::Redirect(redirect) => return Action::Answer { status: redirect.status },
            routing::Action::Respond(respond) => return Action::Answer { status: respond.status },
        };
        Action::Forward {
            legs: forward.legs.iter().map(|leg| self.leg(route, forward, leg)).collect(),
            timeouts: in_force(forward, self.protocol, self.default_timeout),
            retries: forward.retries.clone(),
        }
    }

    fn leg(&self, route: &routing::Route, forward: &Forward, leg: &routing::Leg) -> Leg {
        let received = self.request.as_ref().map(|request| routing::received(&route.criteria, forward, leg, request));
        let counted = |target: &Target| (target.clone(), self.counts.get(target).copied().unwrap_or_default());
        let mut targets: Vec<_> = self.table.targets_of(leg).map(counted).collect();
        let remote: BTreeMap<Target, Reach> =
            targets.iter().filter_map(|(target, _)| Some((target.clone(), self.remote.get(target)?.clone()))).collect();
        let is_up = |target: &Target| {
            counted(target).1.healthy > 0 && remote.get(target).is_none_or(|reach| reach.outage.is_none())
        };
        let refuses = |target: &Target| {
            let guard = self.guards.get(&(target.service.clone(), target.port.clone()));
            target.is_guarded()
                && guard.is_some_and(|(guard, _)| guard.refuses_handshake(&self.call.from, &target.port))
        };
        let states = TargetStates { is_up: &is_up, refuses: &refuses, hidden: &|to| self.hidden(to) };
        let Taken { targets: all, depends_on_proxy } = call::taken(&Vec::from_iter(self.table.targets_of(leg)), states);
        let taken = targets.iter().position(|(target, _)| all.first() == Some(&target)).unwrap_or(0);
        let ejection = all.last().is_some_and(|last| all.len() > 1 && !refuses(last)).then(|| {
            let service = &targets[taken].0.service;
            let from = &self.call.from.service;
            let text = format!(
                "{service} refuses the connections of {from}, whose proxy may then eject its instances and fail over"
            );
            Obstacle::possible(service, text)
        });
        let by_proxy = depends_on_proxy.then(|| {
            let from = &self.call.from.service;
            Obstacle::possible(
                from,
                format!("only some proxies of {from} are isolated, and these fail over differently"),
            )
        });
        let (target, count) = &mut targets[taken];
        let call = RoutedCall { target: target.clone(), request: received };
        let Arrival { count: at_target, terminated, outage, decision, obstacle } = self.arrival(&call, *count);
        // Servers copy only the instances that some proxy calls.
        if count.all == 0 {
            *count = at_target;
        }
        let on_way = remote.get(target).and_then(|reach| reach.outage.clone());
        let outage = self.entry_outage.clone().or(on_way).or(outage);
        let service = target.peer.is_empty().then(|| target.service.clone());
        let failure = outage.as_ref().map(|outage| Obstacle { service, text: outage.reason.clone(), is_certain: true });
        let decision = decision.filter(|_| ejection.is_none() && by_proxy.is_none());
        let obstacle = by_proxy.or(failure).or(ejection).or(obstacle);
        Leg { share: leg.share, targets, remote, call, terminated, outage, decision, obstacle }
    }

    /// The end of a call: as its datacenter has told it, else as far as this state shows it.
    fn arrival(&self, call: &RoutedCall, count: InstanceCount) -> Arrival {
        let target @ Target { service, datacenter, peer, .. } = &call.target;
        let terminated = self.terminated.get(target).copied();
        let is_remote = self.remote.contains_key(target);
        let mut own =
            Arrival { count, terminated, outage: Outage::at_end(target, count, terminated), ..Arrival::default() };
        if !peer.is_empty() {
            let text = format!("{service} is a service of the peer {peer}, whose intentions are not known here");
            return Arrival { obstacle: Some(Obstacle { service: None, text, is_certain: false }), ..own };
        }
        if target.is_plain() {
            let text = format!("the endpoints of {service} have no sidecar, so no intention applies");
            return Arrival { obstacle: Some(Obstacle::possible(service, text)), ..own };
        }
        // Between the sidecars of one datacenter, the rules are explained also before the service runs.
        let is_judged = if is_remote { count.all > 0 } else { !self.call.from.peer.is_empty() || terminated.is_some() };
        own.outage = own.outage.filter(|_| is_judged);
        if let Some((guard, filters)) = self.guards.get(&(service.clone(), target.port.clone())) {
            let (received, obstacle) = filters.receive(call.request.as_ref());
            let from = &self.call.from;
            let port = &target.port;
            let is_refused = |one: &Decision| one.rule.verdict.action == intention::Action::Deny;
            own.decision = guard.decision(from, port, received.as_ref());
            let closed = (!guard.accepts(from) && !own.decision.as_ref().is_some_and(is_refused))
                .then(|| Obstacle::certain(service, format!("{service} is not exported to the peer {}", from.peer)));
            own.obstacle = closed.or(obstacle);
        }
        match self.arrivals.iter().find(|(known, _)| known == call).map(|(_, answer)| answer) {
            None => own,
            // The caller's proxy has the copies of this datacenter, which can lag behind.
            Some(Ok(told)) if is_remote => Arrival { outage: told.outage.clone().or(own.outage), ..told.clone() },
            Some(Ok(told)) => Arrival { outage: told.outage.clone(), ..own },
            Some(Err(why)) => {
                let action = own.decision.as_ref().map(|decision| decision.rule.verdict.action.as_str());
                let here = action.map(|action| format!("; the intentions here {action} the call")).unwrap_or_default();
                let text = format!("{datacenter} has not told how {service} decides ({why}){here}");
                Arrival { decision: None, obstacle: Some(Obstacle::possible(service, text)), ..own }
            }
        }
    }
}

/// The time limits of a route with the defaults.
fn in_force(forward: &Forward, protocol: Protocol, default: DefaultTimeout) -> Timeouts {
    if !protocol.is_http() {
        return Timeouts::default();
    }
    let timeouts = default.for_route(forward, protocol);
    Timeouts { request_ms: timeouts.request_ms.or(Some(DefaultTimeout::MS)), ..timeouts }
}

impl Explanation {
    /// Whether the rules refuse all the explained calls.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        self.decision.as_ref().is_some_and(|decision| decision.rule.verdict.action == intention::Action::Deny)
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
