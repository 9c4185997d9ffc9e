//! The decisions about calls at the services to which routes lead them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::slice;

use weft_mesh::authz::Expr;
use weft_mesh::authz::space::{self, Budget, Unknown};
use weft_mesh::call::{self, Basis, Call, CallView, Caller, Disposition, End, Guard, Router, Table};
use weft_mesh::chain::RoutingError;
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
type Tables = Result<Vec<Rc<Table>>, RoutingError>;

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

/// Who decides whether the calls that take one end get the action that a search looks for.
enum Decider<'a> {
    /// The intentions of this target.
    Intentions(&'a Target),
    /// Nobody: the calls cannot get the action.
    Irrelevant,
    /// Something that the proof cannot see. The text completes a sentence about the calls.
    Doubtful(String),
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

    /// Collects everything that decides about the calls from `from` to `to`: the route tables for each caller and port,
    /// and the intentions and mTLS bypasses (openings) of each service that they reach. A wildcard as `from` stands for
    /// all callers.
    pub(super) fn inputs(&self, from: &ServiceName, to: &ServiceName) -> Inputs {
        let callers =
            if from.is_wildcard() { self.calls.router.routing_callers(to) } else { BTreeSet::from([from.clone()]) };
        let guard = self.calls.guard(to);
        let mut tables = BTreeMap::new();
        for caller in &callers {
            for port in guard.ports.names() {
                let call = Caller::own(caller).calling(to, port);
                tables.insert((caller.clone(), port.clone()), self.calls.router.tables(&call));
            }
        }
        let of_peers = self.peer_tables(from, to);

        // Collect the services at which any of these tables lets a call end.
        let mut services = BTreeSet::from([to]);
        for ((caller, _), caller_tables) in &tables {
            for table in caller_tables.iter().flatten() {
                services.extend(reached_services(table, caller, to));
            }
        }
        for table in of_peers.values().flatten() {
            services.extend(table.outcomes(from, to).filter_map(Disposition::service));
        }

        // The rules of the other targets matter only where they decide whether an isolated sidecar refuses all requests.
        let closable = tables.values().flatten().flatten().filter(|table| can_close_if_isolated(table));
        let targets = closable.flat_map(|table| table.routing.targets.keys());
        let unreached = targets.map(|target| &target.service).filter(|name| !services.contains(name));
        let unreached = unreached.map(|name| (name.clone(), self.calls.guard(name))).collect();

        let rules = |name| (self.calls.guard(name), self.openings(name));
        let services = services.into_iter().map(|name| (name.clone(), rules(name))).collect();
        Inputs { tables, of_peers, services, unreached }
    }

    /// The tables of each peer to which `to` is exported. Only a wildcard covers the services of peers.
    fn peer_tables(&self, from: &ServiceName, to: &ServiceName) -> BTreeMap<String, Vec<Rc<Table>>> {
        let peers = self.view.consumers_of(to);
        let mut tables = BTreeMap::new();
        if from.is_wildcard() {
            for peer in peers {
                let call = Caller { peer: peer.clone(), service: from.clone() }.calling(to, "");
                tables.insert(peer, self.calls.router.tables(&call).unwrap_or_default());
            }
        }
        tables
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
        let mut ends = Vec::new();
        for table in tables {
            let is_closed = LazyCell::new(|| self.is_closed_if_isolated(&call.from, table, &|_| true));
            ends.extend(self.calls.ends(call, slice::from_ref(table)).into_iter().map(|end| {
                let is_replaced =
                    matches!(end.outcome(), Disposition::Answer(status) if status != REFUSED) && *is_closed;
                (end, is_replaced)
            }));
        }
        ends
    }

    /// A request that takes an end.
    pub(super) fn request(&self, call: &Call, end: &End, budget: &mut Budget) -> Result<Option<Request>, Unknown> {
        let guard_paths = self.calls.guard(&call.to).guard_paths;
        let example = space::request(&conditions::sent(end), Action::Deny, guard_paths, budget)?;
        Ok(example.map(|request| conditions::completed(end, request)))
    }

    /// Searches the requests that `calls` describes for one that takes `end` (a route with one of its targets, or with
    /// a direct response) and gets `action` there. An error response of the caller's proxy counts as a refusal.
    /// `NoCall` means that none takes this end, `NoExample` that none of those gets the action, and `Doubt` that some
    /// may.
    pub(super) fn find(
        &self,
        call: &Call,
        end: &End,
        action: Action,
        calls: &Calls,
        budget: &mut Budget,
    ) -> Result<Found, Unknown> {
        let caller = &call.from;
        // Whether authorization checks for ambiguous paths, which applications may interpret differently.
        let guard_paths = self.calls.guard(&call.to).guard_paths;

        // Does any of the calls take this end? On TCP, all do.
        let within = Expr::All(vec![space::matching(calls, action, guard_paths), conditions::sent(end)]);
        let mut sent = None;
        if end.table.is_http {
            let Some(request) = space::request(&within, action, guard_paths, budget)? else { return Ok(Found::NoCall) };
            sent = Some(request);
        }
        let doubt = |what: String| doubt(call, end, sent.as_ref(), &what);

        let target = match self.decider(call, end, action) {
            Decider::Intentions(target) => target,
            Decider::Irrelevant => return Ok(Found::NoExample),
            Decider::Doubtful(what) => return Ok(doubt(what)),
        };

        // The target's intentions see the request after the route has rewritten it.
        let guard = self.calls.guard(&target.service);
        let edited = Edited::by(end);
        let matters = edited.matters_to(&guard.applying(caller));
        let within = if matters { edited.received(end, &within, calls) } else { within };

        for protocol in guard.ports.protocols(end.port()) {
            let Some(mut example) = search::within(&guard, protocol, caller, action, &within, budget)? else {
                continue;
            };

            // The search only approximates routes. Turn its example back into a request that the caller sends, and
            // confirm that this one takes the route and gets the action.
            if let Some(sent) = &sent {
                let received = example.request.take();
                // An example without a request is a TCP connection, whose requests the target does not inspect.
                let is_judged = received.is_some();
                let request = received.map(|request| if matters { edited.undone(request, sent) } else { request });
                let request = conditions::completed(end, request.unwrap_or_else(|| sent.clone()));
                let policy = guard.policy(caller, if is_judged { Protocol::Http } else { protocol });

                let rule = policy.rule(Some(&end.received(&request)));
                let Some(rule) = rule.filter(|rule| rule.verdict.action == action && end.takes(&request)) else {
                    let verb = if action == Action::Allow { "allow" } else { "refuse" };
                    return Ok(doubt(format!("are routed to {}, which may {verb} some of them", target.service)));
                };
                example.request = Some(request);
                example.rule = rule;
            }

            let routed = (target.service != call.to).then(|| (end.way(), target.service.clone()));
            let example = Counterexample { destination: call.to.clone(), port: call.port.clone(), routed, ..example };
            return Ok(Found::Example(Box::new(example)));
        }

        // A gateway can still refuse a request for its client's address, or because it lacks a JWT.
        if action == Action::Deny && end.has_address_lists() {
            return Ok(doubt("need a client address that the gateway allows".to_owned()));
        }
        if action == Action::Deny
            && let Some(service) = end.authorizer()
        {
            return Ok(doubt(format!("need the approval of {service} on the route {}", end.route().name)));
        }
        if action == Action::Deny
            && let Some(required) = end.tokens().first()
        {
            return Ok(doubt(format!("need a {required} on the route {}", end.route().name)));
        }
        Ok(Found::NoExample)
    }

    /// Says who decides whether the calls that take an end get `action`.
    fn decider<'e>(&self, call: &Call, end: &'e End, action: Action) -> Decider<'e> {
        let (target, leg) = match end.outcome() {
            Disposition::Target { target, leg, .. } => (target, leg),
            Disposition::Answer(status) if action == Action::Deny => return self.refusal_by_proxy(call, end, status),
            Disposition::Answer(_) => return Decider::Irrelevant,
        };

        if !target.peer.is_empty() {
            return Decider::Doubtful(format!("can end at the peer {}, whose intentions are not known", target.peer));
        }
        if target.is_plain() {
            if action == Action::Deny || target.selection.iter().all(|selection| selection.backend.endpoints.is_empty())
            {
                return Decider::Irrelevant;
            }
            return Decider::Doubtful(format!("can end at endpoints of {} that have no sidecar", target.service));
        }

        // Proxies skip a failover target in an unknown datacenter, so only a leg's first target fails calls that way.
        if action == Action::Deny && *target == leg.target && call::is_unknown(self.view, &target.datacenter) {
            return Decider::Doubtful(format!("are sent to the unknown datacenter {}", target.datacenter));
        }
        Decider::Intentions(target)
    }

    /// Whether a route that answers with `status` may amount to a refusal.
    fn refusal_by_proxy(&self, call: &Call, end: &End, status: u32) -> Decider<'static> {
        if call::is_error(status) {
            return Decider::Doubtful(format!("get status {status} from the route {}", end.route().name));
        }

        // A proof is repeated only after a change of its inputs, so it relies on no other service.
        let is_input = |service: &ServiceName| {
            *service == call.to
                || end.table.outcomes(&call.from.service, &call.to).any(|other| other.service() == Some(service))
        };
        if self.is_closed_if_isolated(&call.from, &end.table, &is_input) {
            return Decider::Doubtful(format!("get status {REFUSED} from an isolated proxy"));
        }
        Decider::Irrelevant
    }
}

/// A doubt about the calls that take an end. `sent` is one of them, and `what` says what happens to them.
fn doubt(call: &Call, end: &End, sent: Option<&Request>, what: &str) -> Found {
    let example = sent.map(|request| conditions::completed(end, request.clone()));
    let example = text::call(example.as_ref());
    Found::Doubt(format!("calls of {} for {}, such as {example}, {what}", call.from, call.to))
}

/// The services at which a caller's table lets the calls for `to` end.
fn reached_services<'t>(table: &'t Table, caller: &ServiceName, to: &ServiceName) -> Vec<&'t ServiceName> {
    let mut callers = BTreeSet::from([caller]);
    // The table of `*` is also that of the callers that its routes name.
    if *caller == WILDCARD {
        callers.extend(table.routing.routes.iter().flat_map(|route| &route.callers));
    }
    callers.into_iter().flat_map(|from| table.outcomes(from, to)).filter_map(Disposition::service).collect()
}

/// Whether a sidecar's table answers some requests itself, which an isolated sidecar may refuse instead.
fn can_close_if_isolated(table: &Table) -> bool {
    let any = ServiceName::from(WILDCARD);
    let answers = |route: &Route| !matches!(&route.action, routing::Action::Forward(to) if to.fault.is_none());
    table.listener.is_none()
        && closed_service(&table.routing, &|target| can_be_hidden(&any, target)).is_some()
        && table.routing.routes.iter().any(answers)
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
        let mut callers: BTreeSet<_> = of_routes.map(Caller::own).collect();

        let mut guards: Vec<_> = self.services.values().map(|(guard, _)| guard).collect();
        if with_unreached {
            guards.extend(self.unreached.values());
        }
        for guard in guards {
            let is_readable = shows(&guard.service);
            let is_shown = |Caller { peer, service }: &Caller| {
                is_readable || *service == WILDCARD || *service == ALL || (peer.is_empty() && shows(service))
            };
            let can_call = |caller: &Caller| caller.peer.is_empty() || self.of_peers.contains_key(&caller.peer);
            callers.extend(guard.callers().filter(can_call).filter(is_shown));
        }
        callers
    }

    pub(super) fn has_routes_of(&self, other: &Self) -> bool {
        self.tables == other.tables && self.of_peers == other.of_peers
    }
}
