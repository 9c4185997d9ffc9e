//! What a change of policy newly allows or refuses, for the plan of a dry run.

use std::collections::BTreeSet;
use std::rc::Rc;

use weft_mesh::authz::space::{self, Budget, Policy, Unknown};
use weft_mesh::call::{Basis, Call, Caller, End, Outcome, Table};
use weft_model::ServiceName;
use weft_model::config_entry::{Calls, Grant, Kind};
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::{ALL, WILDCARD};
use weft_state::{State, StateView};

use super::access::{self, Access};
use super::conditions::Edited;
use super::grants::{self, Ignored};
use super::routed::{Found, Routed};
use super::text;
use crate::affected::Affected;
use crate::openings::Opening;

/// The number of ends of each state in which examples for a change of routes are searched.
const SEARCHED_MAX: usize = 32;

/// A caller and a service between which some call gets another decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessChange {
    pub from: Caller,
    /// `*` stands for any service without config entries of its own.
    pub to: ServiceName,
    /// The name of the port, which is empty for the default one; `None`: all ports.
    pub port: Option<String>,
    pub way: Way,
    /// Whether this holds only until the end of a grant that the change keeps.
    pub while_granted: bool,
    /// The allowed calls before and after the change: `everything`, `nothing`, or the rules in their order.
    pub was: String,
    pub is: String,
    pub examples: Examples,
}

impl AccessChange {
    fn new(from: &Caller, to: &ServiceName, way: Way, (was, is, examples): (String, String, Examples)) -> Self {
        Self { from: from.clone(), to: to.clone(), port: None, way, while_granted: false, was, is, examples }
    }

    /// Whether this change includes the calls of another one.
    fn is_about(&self, other: &Self) -> bool {
        (&self.from, &self.to) == (&other.from, &other.to) && (self.port.is_none() || self.port == other.port)
    }

    /// Whether this change already tells that those calls are newly allowed or newly refused.
    fn covers(&self, other: &Self) -> bool {
        let lacks = |at: usize| match (&self.examples, &other.examples) {
            (Ok(own), Ok(others)) => own[at].is_none() && others[at].is_some(),
            (Err(_), _) | (_, Err(_)) => false,
        };
        self.is_about(other) && !lacks(0) && !lacks(1)
    }
}

/// The calls that a change of access is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Way {
    /// Those that arrive at the sidecars of the service.
    Direct,
    /// Those for the service, wherever routes lead them. After the change, these services can get them.
    Routed(BTreeSet<ServiceName>),
    /// Those of clients without a certificate.
    WithoutTls,
}

/// One of the calls that only the new rules allow, and one of those that only the former rules allow.
type Examples = Result<[Option<String>; 2], Unknown>;

/// The states before and after a change. All searches share one budget.
pub(super) struct Comparison<'a> {
    pub(super) states: [Routed<'a>; 2],
    pub(super) shows: &'a dyn Fn(&ServiceName) -> bool,
    pub(super) budget: Budget,
}

/// The first `count_max` changes of access to the services for which `shows` is true. Rules that are written in another
/// way and decide alike are no change.
#[must_use]
pub fn access_changes(
    (before, after): (&State, &State),
    default: DefaultPolicy,
    shows: impl Fn(&ServiceName) -> bool,
    count_max: usize,
) -> Vec<AccessChange> {
    let views = [before, after].map(StateView::untracked);
    let mut all = Vec::<AccessChange>::new();
    let variants = grants::variants(&views);
    let mut after_grants = None;
    for (position, ignored) in variants.iter().enumerate() {
        let found = compare(Comparison::new(&views, default, &shows, ignored), count_max);
        // The direct and the routed change of a port are true only together.
        for of_port in found.chunk_by(|one, next| one.is_about(next) && one.port == next.port) {
            if !of_port.iter().all(|new| all.iter().any(|known| known.covers(new))) {
                for new in Vec::from_iter(of_port.iter().filter(|new| !all.contains(new))) {
                    let compared = || Comparison::new(&views, default, &shows, &variants[0]);
                    let while_granted = position > 0 && !after_grants.get_or_insert_with(compared).has(new);
                    all.push(AccessChange { while_granted, ..new.clone() });
                }
            }
        }
    }
    all.truncate(count_max);
    all
}

fn compare(mut comparison: Comparison<'_>, count_max: usize) -> Vec<AccessChange> {
    let views = comparison.states.each_ref().map(|state| state.view);
    let shows = comparison.shows;
    let kinds = [Kind::ServiceIntentions, Kind::ServiceDefaults];
    let granted: BTreeSet<_> = views.iter().flat_map(|view| view.documents::<Grant>()).map(|it| &it.to).collect();
    let is_guarded = |name: &ServiceName| {
        name.is_wildcard()
            || granted.contains(name)
            || views.iter().any(|view| kinds.iter().any(|kind| view.config_entry(*kind, name.as_str()).is_some()))
    };
    let routed = comparison.routed_names();
    let affected = Affected::by(views[0].state(), views[1].state());
    let mut names = affected.services;
    names.extend(comparison.states.iter().flat_map(|state| state.calls.router.gateway_calls()).map(|call| call.to));
    if affected.is_general {
        let entries = views.iter().flat_map(|view| kinds.into_iter().flat_map(move |kind| view.config_entries(kind)));
        names.extend(
            entries
                .map(|entry| ServiceName::from(entry.value.name()))
                .chain([WILDCARD.into()])
                .chain(comparison.other_namespaces())
                .chain(routed.iter().cloned()),
        );
        names.extend(views[0].registered_services().filter_map(|service| service.mesh_destination().cloned()));
    }
    let mut changes = Vec::new();
    for name in names.iter().filter(|name| shows(name)) {
        changes.extend(comparison.without_tls(name));
        let is_routed = routed.contains(name);
        if is_routed || is_guarded(name) {
            for caller in comparison.callers(name, is_routed) {
                if changes.len() >= count_max {
                    break;
                }
                changes.extend(comparison.of_caller(&caller, name, is_routed));
            }
        }
        if changes.len() >= count_max {
            break;
        }
    }
    changes
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        views: &'a [StateView<'a>; 2],
        default: DefaultPolicy,
        shows: &'a dyn Fn(&ServiceName) -> bool,
        ignored: &Ignored,
    ) -> Self {
        let states = views.each_ref().map(|view| Routed::new(view, default, Basis::Registrations, ignored.clone()));
        Self { states, shows, budget: Budget::default() }
    }

    /// The wildcard for the namespaces that no intention names, if the cluster uses namespaces.
    fn other_namespaces(&self) -> Option<ServiceName> {
        self.states[1].view.state().uses_namespaces().then(|| ALL.into())
    }

    pub(super) fn routed_names(&self) -> BTreeSet<ServiceName> {
        self.states.iter().flat_map(|state| state.calls.router.routed_names()).collect()
    }

    pub(super) fn ports(&self, to: &ServiceName) -> BTreeSet<String> {
        self.states.iter().flat_map(|state| Vec::from_iter(state.calls.guard(to).ports.names().cloned())).collect()
    }

    /// The tables of a call in both states. A gateway has none in the state without its config entry.
    pub(super) fn tables(&self, call: &Call) -> [Vec<Rc<Table>>; 2] {
        let is_gateway = self.states.iter().any(|state| state.calls.router.is_gateway(&call.from.service));
        self.states.each_ref().map(|state| {
            if !call.from.peer.is_empty() || state.calls.router.is_gateway(&call.from.service) == is_gateway {
                state.calls.router.tables(call).unwrap_or_default()
            } else {
                Vec::new()
            }
        })
    }

    /// The callers whose access to a service may differ.
    fn callers(&self, to: &ServiceName, is_routed: bool) -> BTreeSet<Caller> {
        let [was, is] = self.states.each_ref().map(|state| state.calls.guard(to));
        let others = self.other_namespaces().as_ref().map(Caller::own);
        let mut callers: BTreeSet<_> = was.callers().chain(is.callers()).chain(others).filter(|_| was != is).collect();
        if is_routed {
            let [was, is] = self.states.each_ref().map(|state| state.inputs(&WILDCARD.into(), to));
            if was != is {
                callers.extend(was.compared_callers(&is, self.shows));
            }
        }
        callers
    }

    /// Whether these states also have this change, even if they list its caller only as `*`.
    fn has(&mut self, change: &AccessChange) -> bool {
        let own = self.of_caller(&change.from, &change.to, matches!(change.way, Way::Routed(_)));
        own.iter().any(|it| it.is_about(change) && it.way == change.way && it.was == change.was && it.is == change.is)
    }

    /// The changes for one pair of services. They name ports only if these differ.
    fn of_caller(&mut self, caller: &Caller, to: &ServiceName, is_routed: bool) -> Vec<AccessChange> {
        let mut by_port = Vec::new();
        for port in self.ports(to) {
            let mut changes = self.direct(caller, to, &port);
            if is_routed {
                let call = caller.calling(to, &port);
                changes.extend(self.routed(&call, &changes));
            }
            by_port.push((port, changes));
        }
        let texts = |changes: &[AccessChange]| -> Vec<_> {
            changes.iter().map(|change| (change.way.clone(), change.was.clone(), change.is.clone())).collect()
        };
        if by_port.iter().all(|(_, changes)| texts(changes) == texts(&by_port[0].1)) {
            return by_port.into_iter().take(1).flat_map(|(_, changes)| changes).collect();
        }
        let named = |(port, changes): (String, Vec<AccessChange>)| {
            changes.into_iter().map(move |change| AccessChange { port: Some(port.clone()), ..change })
        };
        by_port.into_iter().flat_map(named).collect()
    }

    /// The changes at the sidecars of a service: one, unless the sidecars have different protocols on the port.
    fn direct(&mut self, caller: &Caller, to: &ServiceName, port: &str) -> Vec<AccessChange> {
        let [was, is] = self.states.each_ref().map(|state| state.calls.guard(to));
        let protocols: BTreeSet<_> = was.ports.of_sidecars(port).iter().zip(is.ports.of_sidecars(port)).collect();
        let changes = protocols.into_iter().filter_map(|(before, after)| {
            let change = change(was.policy(caller, *before), is.policy(caller, *after), &mut self.budget)?;
            Some(AccessChange::new(caller, to, Way::Direct, change))
        });
        changes.collect()
    }

    /// The change for the calls that follow the routes, if it is not among the `direct` ones. Beside a direct change it
    /// is also listed if nothing changes, because callers then do not get what the direct one says.
    fn routed(&mut self, call: &Call, direct: &[AccessChange]) -> Option<AccessChange> {
        let tables = self.tables(call);
        let is_direct = |end: End| end.service() == Some(&call.to) && Edited::by(&end) == Edited::default();
        let mut ends = self.states.iter().zip(&tables).flat_map(|(state, tables)| state.calls.ends(call, tables));
        if tables.iter().flatten().all(|table| table.listener.is_none()) && ends.all(is_direct) {
            return None;
        }
        let [was, is] = [0, 1].map(|at| self.states[at].access(call, &tables[at], self.shows, &mut self.budget));
        let is_same = was == is;
        let was = was.to_string();
        let is = is.to_string();
        if (is_same && direct.is_empty()) || direct.iter().any(|change| change.was == was && change.is == is) {
            return None;
        }
        let examples = if is_same { Ok([None, None]) } else { self.examples(call, &tables) };
        let way =
            Way::Routed(access::targets(call, &tables[1]).into_iter().filter(|name| (self.shows)(name)).collect());
        Some(AccessChange::new(&call.from, &call.to, way, (was, is, examples)))
    }

    /// Tries the examples of the ends of both states in both states. Unlike the search between two intentions, this
    /// can miss an example.
    fn examples(&mut self, call: &Call, tables: &[Vec<Rc<Table>>; 2]) -> Examples {
        let mut candidates = Vec::new();
        let mut answered = Vec::new();
        for (state, tables) in self.states.iter().zip(tables) {
            let readable =
                state.calls.ends(call, tables).into_iter().filter(|end| end.service().is_none_or(self.shows));
            for end in readable.take(SEARCHED_MAX) {
                if end.table.is_http && matches!(end.outcome(), Outcome::Answer(_)) {
                    answered.extend(state.request(call, &end, &mut self.budget)?.map(Some));
                    continue;
                }
                for action in [Action::Allow, Action::Deny] {
                    let found = state.find((call, &end), action, &Calls::default(), &mut self.budget)?;
                    if let Found::Example(example) = found {
                        candidates.push(example.request);
                    }
                }
            }
        }
        Ok([Action::Allow, Action::Deny].map(|action| {
            let example = candidates.iter().chain(&answered).map(Option::as_ref).find(|request| {
                [false, true].into_iter().any(|is_isolated| {
                    let [was, is] =
                        [0, 1].map(|at| self.states[at].actions((call, is_isolated), &tables[at], *request));
                    is.contains(&action) && !was.contains(&action)
                })
            });
            example.map(text::call)
        }))
    }

    /// The change for clients without a certificate.
    fn without_tls(&self, to: &ServiceName) -> Option<AccessChange> {
        let [was, is] = self.states.each_ref().map(|state| state.openings(to));
        let text = |openings: &BTreeSet<Opening>| {
            if openings.is_empty() {
                "nothing".to_owned()
            } else {
                openings.iter().map(Opening::to_string).collect::<Vec<_>>().join("; ")
            }
        };
        (was != is).then(|| {
            let change = (text(&was), text(&is), Ok([None, None]));
            AccessChange::new(&Caller::own(&WILDCARD.into()), to, Way::WithoutTls, change)
        })
    }
}

fn change(was: Policy<'_>, is: Policy<'_>, budget: &mut Budget) -> Option<(String, String, Examples)> {
    if was.terms == is.terms && was.contents() == is.contents() {
        return None;
    }
    let has_requests = was.terms.protocol.is_http() || is.terms.protocol.is_http();
    let mut example = |allowing, denying| {
        let found = space::difference(allowing, denying, budget)?;
        Ok(found.map(|request| text::call(Some(&request).filter(|_| has_requests))))
    };
    let examples: Examples = example(is, was).and_then(|allowed| Ok([allowed, example(was, is)?]));
    let mut access = |policy| Access::of(policy, budget).to_string();
    (examples != Ok([None, None])).then(|| (access(was), access(is), examples))
}
