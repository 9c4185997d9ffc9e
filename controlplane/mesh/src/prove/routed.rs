//! The decisions about calls at the services to which routes lead them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Grant, Protocol};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::WILDCARD;
use weft_ordered::{CollectOrdered as _, btree_set};
use weft_state::StateView;

use super::conditions::{self, Edited};
use super::destination::Destination;
use super::grants::Ignored;
use super::{Caller, Counterexample, text};
use crate::authz::space::{self, Budget, Policy, Unknown};
use crate::authz::{self, Expr, ListedRule};
use crate::call::Basis;
use crate::call::{self, Declared, Delivery, End, Router, Table};
use crate::request::Request;

/// The routes and the rules of one state.
pub(super) struct Routed<'a> {
    pub(super) view: &'a StateView<'a>,
    pub(super) router: Router<'a>,
    pub(super) basis: Basis,
    default: DefaultPolicy,
    ignored: Ignored,
    destinations: RefCell<BTreeMap<ServiceName, Rc<Destination>>>,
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
    pub(super) destinations: BTreeMap<ServiceName, Rc<Destination>>,
}

/// The result of a search among the calls that take one delivery.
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
        Self { view, router: Router::new(view), basis, default, ignored, destinations: RefCell::default() }
    }

    /// The grants that count.
    pub(super) fn grants(&self) -> impl Iterator<Item = &'a Grant> {
        self.view.documents::<Grant>().filter(|grant| !self.ignored.contains(&grant.name))
    }

    pub(super) fn destination(&self, name: &ServiceName) -> Rc<Destination> {
        let read = || Rc::new(Destination::of(self.view, self.default, name, self.basis, &self.ignored));
        Rc::clone(self.destinations.borrow_mut().entry(name.clone()).or_insert_with(read))
    }

    /// The inputs for the calls of one service; with `*`, for those of all.
    pub(super) fn inputs(&self, from: &ServiceName, to: &ServiceName) -> Inputs {
        let callers = if from.is_wildcard() { self.router.routing_callers(to) } else { btree_set([from.clone()]) };
        let own = self.destination(to);
        let calls = callers.iter().flat_map(|from| own.ports.names().map(move |port| (from, port)));
        let tables = calls.map(|(from, port)| ((from.clone(), port.clone()), self.router.tables(from, to, port)));
        let tables: BTreeMap<_, _> = tables.collect_ordered();
        let mut services = btree_set([to]);
        let own_tables =
            tables.iter().flat_map(|((caller, _), own)| own.iter().flatten().map(move |one| (caller, one)));
        for (caller, table) in own_tables {
            // The table of `*` is also that of the callers that its routes name.
            let named = table.routing.routes.iter().flat_map(|route| &route.callers).filter(|_| *caller == WILDCARD);
            let callers = named.chain([caller]);
            let deliveries =
                callers.collect_ordered::<BTreeSet<_>>().into_iter().flat_map(|from| table.deliveries(from, to));
            services.extend(deliveries.filter_map(|delivery| delivery.service()));
        }
        let peers = self.view.consumers_of(to).into_iter().filter(|_| from.is_wildcard());
        let of_peers: BTreeMap<_, _> =
            peers.map(|peer| (peer.clone(), self.router.of_peer(&peer, to))).collect_ordered();
        let deliveries = of_peers.values().flatten().flat_map(|table| table.deliveries(from, to));
        services.extend(deliveries.filter_map(|delivery| delivery.service()));
        let destinations = services.into_iter().map(|name| (name.clone(), self.destination(name))).collect_ordered();
        Inputs { tables, of_peers, destinations }
    }

    /// Finds a call among `calls` that takes a delivery, and for which the target decides on `action`. An error of the
    /// caller's own proxy counts as a refusal.
    pub(super) fn find(
        &self,
        (call, delivery): (&Declared, &Delivery<'_>),
        action: Action,
        calls: &Calls,
        budget: &mut Budget,
    ) -> Result<Found, Unknown> {
        let caller = &Caller::of(call);
        let guard_paths = self.destination(&call.to).guards_paths();
        let within = Expr::All(vec![space::matching(calls, action, guard_paths), conditions::sent(delivery)]);
        let mut sent = None;
        if delivery.table.is_http {
            let Some(request) = space::request(&within, action, guard_paths, budget)? else { return Ok(Found::NoCall) };
            sent = Some(request);
        }
        let doubt = |what: String| {
            let example = sent.clone().map(|request| conditions::completed(delivery, request));
            let example = text::call(example.as_ref());
            Ok(Found::Doubt(format!("calls of {caller} for {}, such as {example}, {what}", call.to)))
        };
        let target = match delivery.end {
            End::Answer(status) if action == Action::Deny && call::is_error(status) => {
                return doubt(format!("get status {status} from the route {}", delivery.route().name));
            }
            End::Answer(_) => return Ok(Found::NoExample),
            End::Target { target, .. } if !target.peer.is_empty() => {
                return doubt(format!("can end at the peer {}, whose intentions are not known", target.peer));
            }
            End::Target { target, .. } if target.is_plain() => {
                if action == Action::Deny || target.selection.iter().all(|it| it.backend.endpoints.is_empty()) {
                    return Ok(Found::NoExample);
                }
                return doubt(format!("can end at endpoints of {} that have no sidecar", target.service));
            }
            // Proxies skip a failover target in an unknown datacenter.
            End::Target { target, leg, .. }
                if action == Action::Deny
                    && *target == leg.target
                    && call::is_unknown(self.view, &target.datacenter) =>
            {
                return doubt(format!("are sent to the unknown datacenter {}", target.datacenter));
            }
            End::Target { target, .. } => target,
        };
        let destination = self.destination(&target.service);
        let edited = Edited::by(delivery);
        let matters = edited.matters_to(&destination.applying(caller));
        let within = if matters { edited.received(delivery, &within, calls) } else { within };
        for protocol in destination.ports.protocols(delivery.port(&call.port)) {
            let Some(mut example) = destination.find_within(caller, protocol, action, &within, budget)? else {
                continue;
            };
            if let Some(sent) = &sent {
                let received = example.request.take();
                let is_judged = received.is_some();
                let request = received.map(|request| if matters { edited.undone(request, sent) } else { request });
                let request = conditions::completed(delivery, request.unwrap_or_else(|| sent.clone()));
                let policy = destination.policy(caller, if is_judged { Protocol::Http } else { protocol });
                match confirmed(policy, delivery, &request).filter(|rule| rule.verdict.action == action) {
                    Some(rule) => (example.request, example.rule) = (Some(request), rule),
                    None => {
                        let verb = if action == Action::Allow { "allow" } else { "refuse" };
                        return doubt(format!("are routed to {}, which may {verb} some of them", target.service));
                    }
                }
            }
            let routed = (target.service != call.to).then(|| (delivery.way(), target.service.clone()));
            let example = Counterexample { destination: call.to.clone(), port: call.port.clone(), routed, ..example };
            return Ok(Found::Example(Box::new(example)));
        }
        if let Some(required) = delivery.tokens().first().filter(|_| action == Action::Deny) {
            return doubt(format!("need a {required} on the route {}", delivery.route().name));
        }
        Ok(Found::NoExample)
    }

    /// The actions that a call can get from the targets of its tables; `None` is a TCP connection.
    pub(super) fn actions(&self, call: &Declared, tables: &[Rc<Table>], request: Option<&Request>) -> Vec<Action> {
        let (caller, mut actions) = (Caller::of(call), Vec::new());
        let deliveries = tables.iter().flat_map(|table| table.deliveries(&call.from, &call.to));
        for delivery in deliveries.filter(|one| request.is_none_or(|request| !one.table.is_http || one.takes(request)))
        {
            actions
                .extend(matches!(delivery.end, End::Answer(status) if call::is_error(status)).then_some(Action::Deny));
            let is_plain = matches!(delivery.end, End::Target { target, .. } if target.is_plain());
            actions.extend(is_plain.then_some(Action::Allow));
            let Some(destination) = delivery.service().map(|service| self.destination(service)) else { continue };
            let received = request.map(|request| delivery.received(request));
            for protocol in destination.ports.protocols(delivery.port(&call.port)) {
                let Policy { intentions, terms, source } = destination.policy(&caller, protocol);
                actions.push(authz::decide(intentions, terms, source, received.as_ref()));
            }
        }
        actions
    }
}

/// The rule that decides about a request by the reference implementations; `None` if it does not take the delivery.
fn confirmed(policy: Policy<'_>, delivery: &Delivery<'_>, request: &Request) -> Option<ListedRule> {
    let Policy { intentions, terms, source } = policy;
    let verdict = authz::verdict(intentions, terms, source, Some(&delivery.received(request)));
    authz::rules(intentions, terms, source).into_iter().find(|rule| rule.verdict == verdict && delivery.takes(request))
}

impl Inputs {
    /// The callers that the routes and the intentions of their targets distinguish, with `*` for all others.
    pub(super) fn callers(&self) -> BTreeSet<ServiceName> {
        let of_rules = self.destinations.values().flat_map(|destination| destination.callers());
        let routes = self.tables.values().flatten().flatten().flat_map(|table| &table.routing.routes);
        let of_routes = routes.flat_map(|route| &route.callers).chain(self.tables.keys().map(|(from, _)| from));
        of_rules
            .filter(|caller| caller.peer.is_empty())
            .map(|caller| caller.service)
            .chain(of_routes.cloned())
            .collect_ordered()
    }

    /// Like [`Self::callers`], with those at the peers to which the name is exported.
    pub(super) fn all_callers(&self) -> BTreeSet<Caller> {
        let of_rules = self.destinations.values().flat_map(|destination| destination.callers());
        let at_peers = of_rules.filter(|caller| self.of_peers.contains_key(&caller.peer));
        self.callers().iter().map(Caller::own).chain(at_peers).collect_ordered()
    }

    pub(super) fn has_routes_of(&self, other: &Self) -> bool {
        self.tables == other.tables && self.of_peers == other.of_peers
    }
}
