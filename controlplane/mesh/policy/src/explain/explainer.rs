//! Explains one route table: which routes a call takes, which targets get it, and how they decide.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use weft_mesh::call::{self, Call, CallView, Guard, Hidden, Table, Taken, TargetStates};
use weft_mesh::endpoints::{self, InstanceCount};
use weft_mesh::mesh_gateways::{GatewayMode, origin};
use weft_mesh::plan::{REFUSED, closed_service, hidden_from};
use weft_mesh::request::Request;
use weft_mesh::routing::{self, DefaultTimeout, Forward, MILLION, Timeouts};
use weft_mesh::{Mesh, effective};
use weft_model::ServiceName;
use weft_model::catalog::Service;
use weft_model::config_entry::{EnvoyExtension, ExtensionSettings, Protocol};
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::obstacles::{self, Filters};
use super::upstream::UpstreamCall;
use super::{Action, Arrival, Leg, Obstacle, Outage, Question, Reach, Route, RoutedCall, denies};

/// Everything on which the explanation of the routes depends.
pub(super) struct Explainer<'a> {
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
    last_resorts: BTreeSet<Target>,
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
    /// Collects what is needed to explain a call through one route table: for each target its instance counts, its
    /// intentions and filters (`guards`), and whether it is remote or behind a terminating gateway.
    pub(super) fn new(
        mesh: &Mesh,
        calls: &CallView<'_>,
        question: Question<'a>,
        table: &'a Table,
        asked: &'a UpstreamCall,
    ) -> Self {
        let Question { from, peer, request, arrivals, .. } = question;
        let view = calls.router.view;
        let local = &mesh.scope().datacenter;
        // This is not about ACLs: an isolated proxy gets no endpoints for a target in another namespace whose
        // intentions deny it. Such a target is hidden from it.
        let hidden_from_caller = hidden_from(mesh, view, &asked.call.from);

        let mut counts = BTreeMap::new();
        let mut last_resorts = BTreeSet::new();
        let mut hidden = BTreeMap::new();
        let mut remote = BTreeMap::new();
        let mut terminated = BTreeMap::new();
        for target in BTreeSet::from_iter(table.routing.all_targets()) {
            counts.insert(target.clone(), endpoints::count(view, local, target));
            hidden.insert(target.clone(), hidden_from_caller(target));
            if origin(target, local).is_some() {
                remote.insert(target.clone(), reach(mesh, view, target, asked.gateway));
            } else if let Some(behind_gateway) = endpoints::terminated(view, target) {
                terminated.insert(target.clone(), behind_gateway);
            }

            let mode = remote.get(target).map_or(GatewayMode::None, |reach| reach.mode);
            if mesh.endpoints_through(view, target, mode).value.is_last_resort {
                last_resorts.insert(target.clone());
            }
        }

        let is_local_sidecar = table.listener.is_none() && peer.is_empty();
        let mut request = request.cloned();
        // Normalize the request in place as the caller's proxy would, which may reject it before routing.
        let before_routes = request.as_mut().and_then(|request| obstacles::at_caller(mesh, view, from, table, request));

        Self {
            call: &asked.call,
            table,
            protocol: asked.protocol,
            default_timeout: DefaultTimeout::of(view),
            request,
            before_routes,
            counts,
            last_resorts,
            hidden,
            remote,
            guards: guards(mesh, calls, question, table),
            terminated,
            entry_outage: if peer.is_empty() { None } else { Outage::for_peer(mesh, view, peer) },
            arrivals,
            has_outbound_filter: is_local_sidecar && has_outbound_filter(view, from),
        }
    }

    /// Explains the routes in order, up to one that certainly takes the request. Also returns the first obstacle in the
    /// caller's own proxy.
    ///
    /// An obstacle is a reason other than an intention why the call fails or may fail.
    pub(super) fn routes(&self) -> (Vec<Route>, Option<Obstacle>) {
        let mut routes = Vec::new();
        let mut obstacle = self.before_routes.clone();
        let from = &self.call.from.service;
        if obstacle.as_ref().is_some_and(|obstacle| obstacle.is_certain) {
            return (routes, obstacle);
        }

        for (position, route) in self.table.routing.routes.iter().enumerate() {
            // `unmet` is the first match condition that fails. A route's share is in millionths, so `MILLION` is all.
            let unmet = self.unmet(route);
            let takes_request = self.request.is_some() && unmet.is_none() && route.criteria.share == MILLION;

            // A gateway's routes for other services are not listed, but they can take the request away.
            if !self.table.is_for(position, &self.call.to) {
                if takes_request {
                    let text = format!("the route {} of {from} takes the request to another service", route.name);
                    return (routes, Some(Obstacle::possible(from, text)));
                }
                continue;
            }

            if obstacle.is_none() && unmet.is_none() {
                obstacle = self.obstacle(position, route);
            }
            routes.push(self.route(position, route, unmet));
            if takes_request {
                return (routes, obstacle);
            }
        }

        // The action of a listed route is an error if the route does not match.
        if obstacle.is_none() && routes.iter().all(|route| route.action.is_err()) {
            obstacle = Some(Obstacle::certain(from, format!("no route of {from} matches")));
        }
        (routes, obstacle)
    }

    fn route(&self, position: usize, route: &routing::Route, unmet: Option<String>) -> Route {
        let action = match unmet {
            Some(condition) => Err(condition),
            None => Ok(self.action(route)),
        };

        // On TCP the only route takes all connections.
        let conditions = if self.protocol.is_http() {
            let named = self.table.listener.iter().filter(|listener| listener.host != weft_model::names::WILDCARD);
            let host = named.map(|listener| format!("host {}", listener.host));
            host.chain(route.criteria.conditions().map(|condition| condition.to_string())).collect()
        } else {
            Vec::new()
        };
        Route { position, name: route.name.clone(), conditions, share: self.table.routing.own_share(position), action }
    }

    /// Why the caller's proxy may not forward a route's requests: it answers with an error, has an extension that decides,
    /// or requires a JWT.
    fn obstacle(&self, position: usize, route: &routing::Route) -> Option<Obstacle> {
        let from = &self.call.from.service;
        let name = &route.name;

        // The error status with which the proxy answers, and the share of the requests that get it, in millionths.
        let error = match &route.action {
            // An isolated sidecar gets no endpoints for targets in other namespaces that deny it. If that is true of
            // all targets, it answers 403 even in place of a direct response or a redirect.
            routing::Action::Respond(_) | routing::Action::Redirect(_) if self.is_closed(Hidden::FromAll) => {
                Some((REFUSED, MILLION))
            }
            routing::Action::Respond(_) | routing::Action::Redirect(_) if self.is_closed(Hidden::FromSome) => {
                let text = format!("only some proxies of {from} are isolated, and these answer {REFUSED}");
                return Some(Obstacle::possible(from, text));
            }
            routing::Action::Forward(forward) => forward.fault.and_then(|fault| fault.abort),
            routing::Action::Respond(respond) if call::is_error(respond.status) => Some((respond.status, MILLION)),
            routing::Action::Respond(_) | routing::Action::Redirect(_) => None,
        };
        if let Some((status, share)) = error
            && share > 0
        {
            let is_certain = self.request.is_some() && share == MILLION && route.criteria.share == MILLION;
            let some = if is_certain { "" } else { " to some requests" };
            let text = format!("the proxy of {from} answers {status}{some}, by the route {name}");
            return Some(Obstacle { service: Some(self.call.to.clone()), text, is_certain });
        }

        if self.has_outbound_filter {
            return Some(Obstacle::possible(from, format!("an outbound extension of {from} decides about its calls")));
        }

        let rule = self.table.listener.as_ref()?.rules.get(position)?;
        if rule.has_address_lists {
            return Some(Obstacle::possible(from, format!("{from} accepts only some client addresses for this call")));
        }
        if let Some(service) = &rule.authorizer {
            return Some(Obstacle::possible(from, format!("{service} decides too, by ExtAuthz of the route {name}")));
        }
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

    /// Explains one leg of a split: which of its failover targets gets the calls, and what happens to them there.
    fn leg(&self, route: &routing::Route, forward: &Forward, leg: &routing::Leg) -> Leg {
        let received = self.request.as_ref().map(|request| routing::received(&route.criteria, forward, leg, request));
        let counted = |target: &Target| (target.clone(), self.counts.get(target).copied().unwrap_or_default());
        let mut targets: Vec<_> = self.table.targets_of(leg).map(counted).collect();
        let remote: BTreeMap<Target, Reach> =
            targets.iter().filter_map(|(target, _)| Some((target.clone(), self.remote.get(target)?.clone()))).collect();

        // `ejection` is set if the proxy may eject the chosen target, and `by_proxy` if the caller's proxies choose
        // different targets.
        let Failover { position, ejection, by_proxy } = self.failover(leg);
        let (target, count) = &mut targets[position];
        let call = RoutedCall { target: target.clone(), request: received };
        let Arrival { count: at_target, terminated, outage, decision, obstacle } = self.arrival(&call, *count);
        // Servers copy only the remote instances that some proxy calls, so the target's datacenter may know more.
        if count.all == 0 {
            *count = at_target;
        }

        // The first outage along the way is the one that the call meets.
        let on_way = remote.get(target).and_then(|reach| reach.outage.clone());
        let outage = self.entry_outage.clone().or(on_way).or(outage);
        let service = target.peer.is_empty().then(|| target.service.clone());
        let failure = outage.as_ref().map(|outage| Obstacle { service, text: outage.reason.clone(), is_certain: true });

        // If another target may get the calls, this one's decision is not the whole answer.
        let decision = if ejection.is_some() || by_proxy.is_some() { None } else { decision };
        let obstacle = by_proxy.or(failure).or(ejection).or(obstacle);
        Leg { share: leg.share, targets, remote, call, terminated, outage, decision, obstacle }
    }

    /// Chooses the failover target that gets the calls of a leg (one branch of a split) now, or the first one if none
    /// can. The result also says why another target may get them instead.
    fn failover(&self, leg: &routing::Leg) -> Failover {
        let is_up = |target: &Target| {
            let takes_calls = self.counts.get(target).is_some_and(|count| count.takes_calls());
            takes_calls && self.remote.get(target).is_none_or(|reach| reach.outage.is_none())
        };
        // A target is guarded if the intentions of this mesh apply to it: it has sidecars and is not at a peer.
        let refuses = |target: &Target| {
            let guard = self.guards.get(&(target.service.clone(), target.port.clone()));
            target.is_guarded()
                && guard.is_some_and(|(guard, _)| guard.refuses_handshake(&self.call.from, &target.port))
        };
        // A target is hidden from isolated proxies, which get none of its endpoints, if it is in another namespace and
        // its intentions deny the caller.
        let states = TargetStates {
            is_up: &is_up,
            is_last_resort: &|to| self.last_resorts.contains(to),
            refuses: &refuses,
            hidden: &|to| self.hidden(to),
        };

        let targets = Vec::from_iter(self.table.targets_of(leg));
        let Taken { targets: tried, depends_on_proxy } = call::taken(&targets, states);
        let position = targets.iter().position(|target| tried.first() == Some(target)).unwrap_or(0);

        let from = &self.call.from.service;
        let mut failover = Failover { position, ejection: None, by_proxy: None };
        // `tried` continues past each target that refuses connections, so the last one may take over.
        if let [_, .., last] = tried[..]
            && !refuses(last)
        {
            let service = &targets[position].service;
            let text = format!(
                "{service} refuses the connections of {from}, whose proxy may then eject its instances and fail over"
            );
            failover.ejection = Some(Obstacle::possible(service, text));
        }
        if depends_on_proxy {
            let text = format!("only some proxies of {from} are isolated, and these fail over differently");
            failover.by_proxy = Some(Obstacle::possible(from, text));
        }
        failover
    }

    /// What happens to a call at its target: what the target's datacenter has reported, or else what this state shows.
    fn arrival(&self, call: &RoutedCall, count: InstanceCount) -> Arrival {
        let target @ Target { service, datacenter, peer, .. } = &call.target;
        let terminated = self.terminated.get(target).copied();
        let is_remote = self.remote.contains_key(target);
        let mut local =
            Arrival { count, terminated, outage: Outage::at_end(target, count, terminated), ..Arrival::default() };

        if !peer.is_empty() {
            let text = format!("{service} is a service of the peer {peer}, whose intentions are not known here");
            return Arrival { obstacle: Some(Obstacle { service: None, text, is_certain: false }), ..local };
        }
        if target.is_plain() {
            let text = format!("the endpoints of {service} have no sidecar, so no intention applies");
            return Arrival { obstacle: Some(Obstacle::possible(service, text)), ..local };
        }

        // Missing instances are no outage between the sidecars of one datacenter, so that rules can be explained before a
        // service runs. Nor are they for a remote target whose instances have not been copied.
        let needs_instances =
            if is_remote { count.all > 0 } else { !self.call.from.peer.is_empty() || terminated.is_some() };
        if !needs_instances {
            local.outage = None;
        }
        // Fill in the decision of the target's intentions, and any obstacle from its other filters.
        self.apply_rules(call, &mut local);

        match self.arrivals.iter().find(|(known, _)| known == call).map(|(_, answer)| answer) {
            None => local,
            // The caller's proxy uses this datacenter's copies of the instances, which can lag behind.
            Some(Ok(reported)) if is_remote => {
                Arrival { outage: reported.outage.clone().or(local.outage), ..reported.clone() }
            }
            Some(Ok(reported)) => Arrival { outage: reported.outage.clone(), ..local },
            Some(Err(why)) => {
                let action = local.decision.as_ref().map(|decision| decision.rule.verdict.action.as_str());
                let here = action.map(|action| format!("; the intentions here {action} the call")).unwrap_or_default();
                let text = format!("{datacenter} has not told how {service} decides ({why}){here}");
                Arrival { decision: None, obstacle: Some(Obstacle::possible(service, text)), ..local }
            }
        }
    }

    /// Fills in the decision of the target's intentions, and the obstacle of its other filters.
    fn apply_rules(&self, call: &RoutedCall, arrival: &mut Arrival) {
        let Target { service, port, .. } = &call.target;
        let Some((guard, filters)) = self.guards.get(&(service.clone(), port.clone())) else { return };

        let (received, obstacle) = filters.receive(call.request.as_ref());
        let from = &self.call.from;
        arrival.decision = guard.decision(from, port, received.as_ref());
        arrival.obstacle = if guard.accepts(from) || arrival.decision.as_ref().is_some_and(denies) {
            obstacle
        } else {
            Some(Obstacle::certain(service, format!("{service} is not exported to the peer {}", from.peer)))
        };
    }
}

/// The target of a leg that gets its calls, and the reasons why another one may get them instead.
struct Failover {
    /// The position among the targets of the leg.
    position: usize,
    /// The target refuses connections, so the proxy may eject it.
    ejection: Option<Obstacle>,
    /// The proxies of the caller choose different targets.
    by_proxy: Option<Obstacle>,
}

/// The intentions and filters of each service and port to which a table can send the call.
fn guards(
    mesh: &Mesh,
    calls: &CallView<'_>,
    question: Question<'_>,
    table: &Table,
) -> BTreeMap<(ServiceName, String), (Rc<Guard>, Filters)> {
    let Question { from, to, .. } = question;
    let mut ports: BTreeSet<_> = table.routing.all_targets().map(|target| (&target.service, &target.port)).collect();

    // A gateway has the routes of many services, of which only those for the called one are explained.
    if table.listener.is_some() {
        let called: BTreeSet<_> = table.outcomes(from, to).filter_map(|end| end.service()).collect();
        ports.retain(|(service, _)| called.contains(service));
    }

    let mut guards = BTreeMap::new();
    for (service, port) in ports {
        let guard = calls.guard(service);
        let filters = Filters::of(mesh, calls.router.view, &guard, port);
        guards.insert((service.clone(), port.clone()), (guard, filters));
    }
    guards
}

/// How a caller whose upstream has the gateway mode `chosen` reaches a remote target.
fn reach(mesh: &Mesh, view: &StateView<'_>, target: &Target, chosen: Option<GatewayMode>) -> Reach {
    let mode = GatewayMode::of(view, &mesh.scope().datacenter, target, chosen);
    let mut lacks_gateway = endpoints::lacks_gateway(mesh, view, target, mode);

    // The name of a peer's datacenter means nothing here, so only a missing local gateway is named.
    if lacks_gateway.is_some() && !target.peer.is_empty() {
        let lacks_local_gateway = mode == GatewayMode::Local && mesh.gateways(view, None).value.is_empty();
        if !lacks_local_gateway {
            lacks_gateway = None;
        }
    }
    Reach { mode, lacks_gateway, outage: Outage::on_way(mesh, view, target, mode) }
}

/// Whether a registered or future sidecar of a service has an extension that may refuse its outgoing calls.
fn has_outbound_filter(view: &StateView<'_>, from: &ServiceName) -> bool {
    let sidecars = view.connect_instances(from).into_iter().map(|instance| Service::clone(&instance.service.value));
    let callers = sidecars.chain([Service { name: from.clone(), ..Service::default() }]);
    let decides = |extension: EnvoyExtension| {
        !extension.is_for_api_gateways && !matches!(extension.settings, Some(ExtensionSettings::AccessLog(_)))
    };

    callers.flat_map(|caller| effective::proxy(view, &caller).envoy_extensions).any(|item| {
        EnvoyExtension::names_outbound(&item)
            && EnvoyExtension::must_run(&item)
            && EnvoyExtension::read(&item).ok().is_none_or(decides)
    })
}

/// The time limits of a route with the defaults.
fn in_force(forward: &Forward, protocol: Protocol, default: DefaultTimeout) -> Timeouts {
    if !protocol.is_http() {
        return Timeouts::default();
    }
    let timeouts = default.for_route(forward, protocol);
    Timeouts { request_ms: timeouts.request_ms.or(Some(DefaultTimeout::MS)), ..timeouts }
}
