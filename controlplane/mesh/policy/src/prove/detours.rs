//! Routes that lead callers to a refusal, for lint and for trials.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::authz::space::Budget;
use weft_mesh::call::{Basis, Call, Guard};
use weft_model::ServiceName;
use weft_model::config_entry::Calls;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::WILDCARD;
use weft_state::{State, StateView};

use super::access::Access;
use super::changes::Comparison;
use super::grants;
use super::routed::{Found, Routed};

/// A route that sends a caller to a service which refuses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RefusedRoute {
    pub(crate) from: ServiceName,
    /// The name that the caller calls.
    pub(crate) to: ServiceName,
    pub(crate) text: String,
}

/// The routes whose target refuses all calls of a caller, or a call that the called service itself would allow. The
/// callers are those with an upstream, the gateways, and those that the called service allows. Only services for which
/// `shows` is true are checked.
pub(crate) fn refused_routes(
    view: &StateView<'_>,
    default: DefaultPolicy,
    shows: &dyn Fn(&ServiceName) -> bool,
) -> BTreeSet<RefusedRoute> {
    let state = Routed::new(view, default, Basis::Registrations, BTreeSet::new());
    let mut found = BTreeSet::new();
    let mut declared = BTreeMap::<_, BTreeSet<_>>::new();
    for call in state.calls.router.declared().into_iter().filter(Call::uses_chain) {
        declared.entry(call.to.clone()).or_default().insert(call);
    }
    for to in state.calls.router.routed_names().into_iter().filter(|name| shows(name)) {
        let own = state.calls.guard(&to);
        let mut budget = Budget::default();
        let mut calls = declared.remove(&to).unwrap_or_default();
        for caller in state.inputs(&WILDCARD.into(), &to).all_callers() {
            if own.policies(&caller, "").any(|policy| Access::of(policy, &mut budget) != Access::Nothing) {
                calls.insert(caller.calling(&to, ""));
            }
        }
        for call in calls.iter().filter(|call| call.from.service.is_wildcard() || shows(&call.from.service)) {
            let texts = refusals(&state, call, shows, &mut budget).into_iter();
            found.extend(texts.map(|text| RefusedRoute { from: call.from.service.clone(), to: to.clone(), text }));
        }
    }
    found
}

fn refusals(state: &Routed<'_>, call: &Call, shows: &dyn Fn(&ServiceName) -> bool, budget: &mut Budget) -> Vec<String> {
    let caller = &call.from;
    let direct = state.calls.guard(&call.to);
    let mut texts = Vec::new();
    let mut access = |guard: &Guard, port: &str| -> Vec<Access> {
        guard.policies(caller, port).map(|policy| Access::of(policy, budget)).collect()
    };
    let own = access(&direct, &call.port);
    let ends = state.calls.follow(call).unwrap_or_default();
    let mut suspects = Vec::new();
    for end in &ends {
        let Some(guard) = end.guard.as_ref().filter(|guard| shows(&guard.service)) else { continue };
        let target = &guard.service;
        let theirs = access(guard, end.port());
        let refuses_all = theirs.contains(&Access::Nothing);
        let is_detour = *target != call.to || (refuses_all && end.table.listener.is_some());
        if is_detour && (refuses_all || (theirs != own && theirs != [Access::Everything])) {
            suspects.push((end, target, refuses_all));
        }
    }
    for (end, target, refuses_all) in suspects {
        let what = match state.find((call, end), Action::Deny, &Calls::default(), budget) {
            Ok(Found::NoCall | Found::NoExample) => continue,
            _ if refuses_all => "refuses it".to_owned(),
            Ok(Found::Example(example)) => {
                if !direct.allows(caller, &call.port, example.request.as_ref()) {
                    continue;
                }
                format!("refuses {}", super::text::call(example.request.as_ref()))
            }
            Ok(Found::Doubt(_)) | Err(_) => "may refuse some of its requests".to_owned(),
        };
        let way = end.way();
        let verb = if way.starts_with("failover") { "fails over to".to_owned() } else { format!("is sent {way}") };
        let port = if call.port.is_empty() { String::new() } else { format!("the port {} of ", call.port) };
        let route = if *target == call.to {
            "has a route to".to_owned()
        } else {
            format!("calls {port}{} and {verb}", call.to)
        };
        texts.push(format!("{caller} {route} {target}, which {what}"));
    }
    texts
}

/// The calls that other routes would lead to a possible refusal, each as text. Sidecars can try intentions beside those in
/// force, but no routes.
pub(crate) fn rerouted_to_refusals(
    (before, after): (&State, &State),
    default: DefaultPolicy,
    shows: &dyn Fn(&ServiceName) -> bool,
) -> Vec<String> {
    let views = [before, after].map(StateView::untracked);
    let mut found =
        grants::variants(&views).into_iter().map(|ignored| rerouted(Comparison::new(&views, default, shows, &ignored)));
    found.find(|texts| !texts.is_empty()).unwrap_or_default()
}

fn rerouted(mut comparison: Comparison<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    for to in comparison.routed_names() {
        let [was, is] = comparison.states.each_ref().map(|state| state.inputs(&WILDCARD.into(), &to));
        if was.has_routes_of(&is) {
            continue;
        }
        let shown = was.compared_callers(&is, comparison.shows);
        for caller in was.compared_callers(&is, &|_| true) {
            for port in comparison.ports(&to) {
                let call = caller.calling(&to, &port);
                texts.extend(comparison.rerouted(&call, shown.contains(&caller)));
            }
        }
    }
    texts.dedup();
    texts
}

impl Comparison<'_> {
    fn rerouted(&mut self, call: &Call, shows_caller: bool) -> Option<String> {
        let [former, tables] = self.tables(call);
        if former == tables {
            return None;
        }
        let [before, after] = &self.states;
        let budget = &mut self.budget;
        let is = after.access(call, &tables, self.shows, budget);
        let was = before.access(call, &former, self.shows, budget);
        // The sidecars judge the new intentions for the calls that take the former routes.
        let tried = after.access(call, &former, self.shows, budget);
        // A new route of a gateway takes requests that another service has got so far.
        let is_gateway = former.iter().chain(&tables).any(|table| table.listener.is_some());
        let closes = is.is_closed_if_isolated() && !tried.is_closed_if_isolated();
        let is_worse = if is_gateway {
            is.may_refuse() || is.lacks_route_of(&was)
        } else {
            (is.may_refuse() || closes) && was.may_allow()
        };
        let from = call.from.clone();
        let to = &call.to;
        (is_worse && is != tried).then(|| {
            if shows_caller && (self.shows)(to) {
                format!("a trial cannot judge the new routes of {from} for {to}, which allow {is}")
            } else {
                "a trial cannot judge the new routes for a service that the token may not read".to_owned()
            }
        })
    }
}
