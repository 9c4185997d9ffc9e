//! The decisions about calls at the services to which routes lead them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::slice;

use weft_mesh::authz::Expr;
use weft_mesh::authz::space::{self, Budget, Unknown};
use weft_mesh::call::{self, Basis, Call, CallView, Caller, End, Guard, Outcome, Router, Table};
use weft_mesh::plan::{REFUSED, can_be_hidden, closed_service};
use weft_mesh::request::Request;
use weft_mesh::routing::{self, Route};
use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Grant, Protocol};
use weft_model::discovery_chain::Target;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::{ALL, WILDCARD};
use weft_state::StateView;

use super::conditions::{self, Edited};
use super::grants::Ignored;
use super::{Counterexample, search, text};
use crate::openings::{self, Opening};

/// One state of a proof.
pub(super) struct Routed<'a> {
    pub(super) view: &'a StateView<'a>,
    pub(super) calls: CallView<'a>,
}

/// The result of [`Router::tables`].
type Tables = Result<Vec<Rc<Table>>, String>;

/// All that decides about the calls for one name. Equal inputs give equal decisions.
#[derive(PartialEq)]
pub(super) struct Inputs {
    /// The tables by caller and port.
    tables: BTreeMap<(ServiceName, String), Tables>,
    /// The tables of the peers to which the name is exported.
    of_peers: BTreeMap<String, Vec<Rc<Table>>>,
    /// The service of the name, and all targets in this mesh.
    pub(super) services: BTreeMap<ServiceName, (Rc<Guard>, BTreeSet<Opening>)>,
    /// The targets that no call reaches, if their rules decide whether an isolated sidecar refuses what a route answers.
    unreached: BTreeMap<ServiceName, Rc<Guard>>,
}

/// The result of a search among the calls that take one end.
pub(super) enum Found {
    /// None of the calls takes it.
    NoCall,
    /// None of the calls that take it gets the action.
    NoExample,
    Example(Box<Counterexample>),
    /// Some calls may get the action, or end where no intention of this mesh decides.
    Doubt(String),
}

impl<'a> Routed<'a> {
    pub(super) fn new(view: &'a StateView<'a>, default: DefaultPolicy, basis: Basis, ignored: Ignored) -> Self {
        Self { view, calls: CallView::new(Router::new(view), default, basis, ignored) }
    }

    /// The grants that count.
    pub(super) fn grants(&self) -> impl Iterator<Item = &'a Grant> {
        self.view.documents::<Grant>().filter(|grant| !self.calls.ignored_grants.contains(&grant.name))
    }

    pub(super) fn openings(&self, service: &ServiceName) -> BTreeSet<Opening> {
        openings::of(self.view, service, self.calls.basis)
    }

    /// The inputs for the calls of one service; with `*`, for those of all.
    pub(super) fn inputs(&self, from: &ServiceName, to: &ServiceName) -> Inputs {
        let callers =
            if from.is_wildcard() { self.calls.router.routing_callers(to) } else { BTreeSet::from([from.clone()]) };
        let own = self.calls.guard(to);
        let calls = callers.iter().flat_map(|from| own.ports.names().map(move |port| (from, port)));
        let tables = calls.map(|(from, port)| {
            ((from.clone(), port.clone()), self.calls.router.tables(&Caller::own(from).calling(to, port)))
        });
        let tables: BTreeMap<_, _> = tables.collect();
        let mut services = BTreeSet::from([to]);
        let own_tables =
            tables.iter().flat_map(|((caller, _), own)| own.iter().flatten().map(move |one| (caller, one)));
        for (caller, table) in own_tables {
            // The table of `*` is also that of the callers that its routes name.
            let named = table.routing.routes.iter().flat_map(|route| &route.callers).filter(|_| *caller == WILDCARD);
            let callers = named.chain([caller]);
            let outcomes = callers.collect::<BTreeSet<_>>().into_iter().flat_map(|from| table.outcomes(from, to));
            services.extend(outcomes.filter_map(Outcome::service));
        }
        let peers = self.view.consumers_of(to).into_iter().filter(|_| from.is_wildcard());
        let of_peer = |peer| self.calls.router.tables(&Caller { peer, service: from.clone() }.calling(to, ""));
        let of_peers: BTreeMap<_, _> = peers.map(|peer| (peer.clone(), of_peer(peer).unwrap_or_default())).collect();
        let outcomes = of_peers.values().flatten().flat_map(|table| table.outcomes(from, to));
        services.extend(outcomes.filter_map(Outcome::service));
        let any = ServiceName::from(WILDCARD);
        let can_close = |table: &&Rc<Table>| {
            let answers = |route: &Route| !matches!(&route.action, routing::Action::Forward(to) if to.fault.is_none());
            table.listener.is_none()
                && closed_service(&table.routing, &|target| can_be_hidden(&any, target)).is_some()
                && table.routing.routes.iter().any(answers)
        };
        let targets = tables.values().flatten().flatten().filter(can_close).flat_map(|it| it.routing.targets.keys());
        let unreached = targets.map(|target| &target.service).filter(|name| !services.contains(name));
        let unreached = unreached.map(|name| (name.clone(), self.calls.guard(name))).collect();
        let rules = |name| (self.calls.guard(name), self.openings(name));
        let services = services.into_iter().map(|name| (name.clone(), rules(name))).collect();
        Inputs { tables, of_peers, services, unreached }
    }

    /// Whether an isolated sidecar refuses all requests of a table. Such a sidecar can register at any time. A service that
    /// is not `known` counts as denied.
    fn is_closed_if_isolated(&self, from: &Caller, table: &Table, known: &dyn Fn(&ServiceName) -> bool) -> bool {
        let is_hidden = |target @ Target { service, .. }: &Target| {
            can_be_hidden(&from.service, target)
                && !(known(service) && self.calls.guard(service).allows_some(&from.service))
        };
        from.peer.is_empty() && table.listener.is_none() && closed_service(&table.routing, &is_hidden).is_some()
    }

    /// The ends of a call, each with whether it is an answer that an isolated sidecar replaces with a refusal.
    pub(super) fn ends(&self, call: &Call, tables: &[Rc<Table>]) -> Vec<(End, bool)> {
        let mut all = Vec::new();
        for table in tables {
            let is_closed = LazyCell::new(|| self.is_closed_if_isolated(&call.from, table, &|_| true));
            all.extend(self.calls.ends(call, slice::from_ref(table)).into_iter().map(|end| {
                let is_replaced = matches!(end.outcome(), Outcome::Answer(status) if status != REFUSED) && *is_closed;
                (end, is_replaced)
            }));
        }
        all
    }

    /// A request that takes an end.
    pub(super) fn request(&self, call: &Call, end: &End, budget: &mut Budget) -> Result<Option<Request>, Unknown> {
        let guard_paths = self.calls.guard(&call.to).guard_paths;
        let found = space::request(&conditions::sent(end), Action::Deny, guard_paths, budget)?;
        Ok(found.map(|request| conditions::completed(end, request)))
    }

    /// Finds a call among `calls` that takes an end, and for which the target decides on `action`. An error of the
    /// caller's own proxy counts as a refusal.
    pub(super) fn find(
        &self,
        (call, end): (&Call, &End),
        action: Action,
        calls: &Calls,
        budget: &mut Budget,
    ) -> Result<Found, Unknown> {
        let caller = &call.from;
        let guard_paths = self.calls.guard(&call.to).guard_paths;
        let within = Expr::All(vec![space::matching(calls, action, guard_paths), conditions::sent(end)]);
        let mut sent = None;
        if end.table.is_http {
            let Some(request) = space::request(&within, action, guard_paths, budget)? else { return Ok(Found::NoCall) };
            sent = Some(request);
        }
        let doubt = |what: String| {
            let example = sent.clone().map(|request| conditions::completed(end, request));
            let example = text::call(example.as_ref());
            Ok(Found::Doubt(format!("calls of {caller} for {}, such as {example}, {what}", call.to)))
        };
        // A proof is repeated only after a change of its inputs, so it relies on no other service.
        let is_input = |service: &ServiceName| {
            *service == call.to || end.table.outcomes(&caller.service, &call.to).any(|it| it.service() == Some(service))
        };
        let target = match end.outcome() {
            Outcome::Answer(status) if action == Action::Deny && call::is_error(status) => {
                return doubt(format!("get status {status} from the route {}", end.route().name));
            }
            Outcome::Answer(_)
                if action == Action::Deny && self.is_closed_if_isolated(caller, &end.table, &is_input) =>
            {
                return doubt(format!("get status {REFUSED} from an isolated proxy"));
            }
            Outcome::Answer(_) => return Ok(Found::NoExample),
            Outcome::Target { target, .. } if !target.peer.is_empty() => {
                return doubt(format!("can end at the peer {}, whose intentions are not known", target.peer));
            }
            Outcome::Target { target, .. } if target.is_plain() => {
                if action == Action::Deny || target.selection.iter().all(|it| it.backend.endpoints.is_empty()) {
                    return Ok(Found::NoExample);
                }
                return doubt(format!("can end at endpoints of {} that have no sidecar", target.service));
            }
            // Proxies skip a failover target in an unknown datacenter.
            Outcome::Target { target, leg, .. }
                if action == Action::Deny
                    && *target == leg.target
                    && call::is_unknown(self.view, &target.datacenter) =>
            {
                return doubt(format!("are sent to the unknown datacenter {}", target.datacenter));
            }
            Outcome::Target { target, .. } => target,
        };
        let guard = self.calls.guard(&target.service);
        let edited = Edited::by(end);
        let matters = edited.matters_to(&guard.applying(caller));
        let within = if matters { edited.received(end, &within, calls) } else { within };
        for protocol in guard.ports.protocols(end.port()) {
            let Some(mut example) = search::within((&guard, protocol), caller, action, &within, budget)? else {
                continue;
            };
            if let Some(sent) = &sent {
                let received = example.request.take();
                let is_judged = received.is_some();
                let request = received.map(|request| if matters { edited.undone(request, sent) } else { request });
                let request = conditions::completed(end, request.unwrap_or_else(|| sent.clone()));
                let policy = guard.policy(caller, if is_judged { Protocol::Http } else { protocol });
                match policy
                    .rule(Some(&end.received(&request)))
                    .filter(|rule| rule.verdict.action == action && end.takes(&request))
                {
                    Some(rule) => (example.request, example.rule) = (Some(request), rule),
                    None => {
                        let verb = if action == Action::Allow { "allow" } else { "refuse" };
                        return doubt(format!("are routed to {}, which may {verb} some of them", target.service));
                    }
                }
            }
            let routed = (target.service != call.to).then(|| (end.way(), target.service.clone()));
            let example = Counterexample { destination: call.to.clone(), port: call.port.clone(), routed, ..example };
            return Ok(Found::Example(Box::new(example)));
        }
        if let Some(required) = end.tokens().first().filter(|_| action == Action::Deny) {
            return doubt(format!("need a {required} on the route {}", end.route().name));
        }
        Ok(Found::NoExample)
    }

    /// The actions that a call can get from the targets of its tables; `None` is a TCP connection.
    pub(super) fn actions(
        &self,
        (call, is_isolated): (&Call, bool),
        tables: &[Rc<Table>],
        request: Option<&Request>,
    ) -> Vec<Action> {
        let mut ends = self.ends(call, tables);
        ends.retain(|(end, _)| request.is_none_or(|request| !end.table.is_http || end.takes(request)));
        let actions = |(end, is_replaced): &(End, bool)| {
            if is_isolated && *is_replaced { vec![Action::Deny] } else { end.actions(request) }
        };
        ends.iter().flat_map(actions).collect()
    }
}

impl Inputs {
    /// The callers that the routes and the intentions of their targets distinguish, with `*` for all others.
    pub(super) fn all_callers(&self) -> BTreeSet<Caller> {
        self.callers(false, &|_| true)
    }

    /// The callers for which two states are compared. The intentions of a target name a caller only if the reader may see
    /// those of the target or of the caller.
    pub(super) fn compared_callers(&self, other: &Self, shows: &dyn Fn(&ServiceName) -> bool) -> BTreeSet<Caller> {
        &self.callers(true, shows) | &other.callers(true, shows)
    }

    fn callers(&self, with_unreached: bool, shows: &dyn Fn(&ServiceName) -> bool) -> BTreeSet<Caller> {
        let routes = self.tables.values().flatten().flatten().flat_map(|table| &table.routing.routes);
        let of_routes = routes.flat_map(|route| &route.callers).chain(self.tables.keys().map(|(from, _)| from));
        let mut all: BTreeSet<_> = of_routes.map(Caller::own).collect();
        let unreached = self.unreached.values().filter(|_| with_unreached);
        for guard in self.services.values().map(|(guard, _)| guard).chain(unreached) {
            let is_readable = shows(&guard.service);
            let is_shown = |Caller { peer, service }: &Caller| {
                is_readable || *service == WILDCARD || *service == ALL || (peer.is_empty() && shows(service))
            };
            let can_call = |caller: &Caller| caller.peer.is_empty() || self.of_peers.contains_key(&caller.peer);
            all.extend(guard.callers().filter(can_call).filter(is_shown));
        }
        all
    }

    pub(super) fn has_routes_of(&self, other: &Self) -> bool {
        self.tables == other.tables && self.of_peers == other.of_peers
    }
}
