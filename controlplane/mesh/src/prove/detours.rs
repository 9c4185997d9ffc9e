//! Routes that lead callers to a refusal, for lint and for trials.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::ServiceName;
use weft_model::config_entry::Calls;
use weft_model::intention::{Action, DefaultPolicy};
use weft_model::names::WILDCARD;
use weft_state::{State, StateView};

use super::Caller;
use super::access::Access;
use super::changes::Comparison;
use super::routed::{Found, Routed};
use crate::authz::space::Budget;
use crate::call::Basis;
use crate::call::Declared;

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
    let (state, mut found) = (Routed::new(view, default, Basis::Registrations, BTreeSet::new()), BTreeSet::new());
    let mut declared = BTreeMap::<_, BTreeSet<_>>::new();
    for call in state.router.declared() {
        declared.entry(call.to.clone()).or_default().insert(call);
    }
    for to in state.router.routed_names().into_iter().filter(|name| shows(name)) {
        let (own, mut budget) = (state.destination(&to), Budget::default());
        let mut calls = declared.remove(&to).unwrap_or_default();
        for caller in state.inputs(&WILDCARD.into(), &to).all_callers() {
            let allows = |protocol| Access::of(own.policy(&caller, protocol), &mut budget) != Access::Nothing;
            if own.ports.protocols("").into_iter().any(allows) {
                calls.insert(caller.calling(&to, String::new()));
            }
        }
        for call in calls.iter().filter(|call| call.from.is_wildcard() || shows(&call.from)) {
            let texts = refusals(&state, call, shows, &mut budget).into_iter();
            found.extend(texts.map(|text| RefusedRoute { from: call.from.clone(), to: to.clone(), text }));
        }
    }
    found
}

fn refusals(
    state: &Routed<'_>,
    call: &Declared,
    shows: &dyn Fn(&ServiceName) -> bool,
    budget: &mut Budget,
) -> Vec<String> {
    let (caller, mut texts) = (Caller::of(call), Vec::new());
    let mut access = |service: &ServiceName| -> Vec<Access> {
        let destination = state.destination(service);
        let protocols = destination.ports.protocols(&call.port).into_iter();
        protocols.map(|protocol| Access::of(destination.policy(&caller, protocol), budget)).collect()
    };
    let (own, tables) = (access(&call.to), state.router.tables_of(call).unwrap_or_default());
    let mut suspects = Vec::new();
    for delivery in tables.iter().flat_map(|table| table.deliveries(&call.from, &call.to)) {
        let Some(target) = delivery.service().filter(|target| shows(target)) else { continue };
        let theirs = access(target);
        let refuses_all = theirs.contains(&Access::Nothing);
        let is_detour = *target != call.to || (refuses_all && delivery.table.listener.is_some());
        if is_detour && (refuses_all || (theirs != own && theirs != [Access::Everything])) {
            suspects.push((delivery, target, refuses_all));
        }
    }
    for (delivery, target, refuses_all) in suspects {
        let what = match state.find((call, &delivery), Action::Deny, &Calls::default(), budget) {
            Ok(Found::NoCall | Found::NoExample) => continue,
            _ if refuses_all => "refuses it".to_owned(),
            Ok(Found::Example(example)) => {
                let direct = state.destination(&call.to);
                if !direct.allows(&caller, &call.port, example.request.as_ref()) {
                    continue;
                }
                format!("refuses {}", super::text::call(example.request.as_ref()))
            }
            Ok(Found::Doubt(_)) | Err(_) => "may refuse some of its requests".to_owned(),
        };
        let way = delivery.way();
        let verb = if way.starts_with("failover") { "fails over to".to_owned() } else { format!("is sent {way}") };
        let route =
            if *target == call.to { "has a route to".to_owned() } else { format!("calls {} and {verb}", call.to) };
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
    let (mut comparison, mut texts) = (Comparison::new(&views, default, shows), Vec::new());
    for to in comparison.routed_names() {
        let [was, is] = comparison.states.each_ref().map(|state| state.inputs(&WILDCARD.into(), &to));
        if was.has_routes_of(&is) {
            continue;
        }
        for caller in was.all_callers().union(&is.all_callers()) {
            for port in comparison.ports(&to) {
                let call = caller.calling(&to, port);
                texts.extend(comparison.rerouted(&call));
            }
        }
    }
    texts.dedup();
    texts
}

impl Comparison<'_> {
    fn rerouted(&mut self, call: &Declared) -> Option<String> {
        let [former, tables] = self.tables(call);
        if former == tables {
            return None;
        }
        let ([before, after], budget) = (&self.states, &mut self.budget);
        let is = after.access(call, &tables, self.shows, budget);
        let was = before.access(call, &former, self.shows, budget);
        // The sidecars judge the new intentions for the calls that take the former routes.
        let tried = after.access(call, &former, self.shows, budget);
        // A new route of a gateway takes requests that another service has got so far.
        let is_gateway = former.iter().chain(&tables).any(|table| table.listener.is_some());
        let is_worse = match is_gateway {
            true => is.may_refuse() || is.lacks_route_of(&was),
            false => is.may_refuse() && was.may_allow(),
        };
        let (from, to) = (Caller::of(call), &call.to);
        (is_worse && is != tried).then(|| match (self.shows)(to) {
            true => format!("a trial cannot judge the new routes of {from} for {to}, which allow {is}"),
            false => "a trial cannot judge the new routes for a service that the token may not read".to_owned(),
        })
    }
}
