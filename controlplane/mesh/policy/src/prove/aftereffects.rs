//! What recent revisions have done besides what they name: the accidents that no proxy can report as failed calls.

use std::collections::BTreeMap;

use weft_mesh::call::{Call, Caller, GATEWAY_KINDS};
use weft_mesh::gateway::route_services;
use weft_model::config_entry::Kind;
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::WILDCARD;
use weft_model::{ServiceName, Timestamp};
use weft_state::history::{Revision, Setting, Subject};
use weft_state::{State, StateView};

use super::access::Access;
use super::changes::{AccessChange, Comparison};
use super::grants;

/// The most changed objects that are compared, the newest first.
const SUBJECTS_MAX: usize = 200;
/// The most calls of gateways whose routes are compared.
const GATEWAY_CALLS_MAX: usize = 64;

/// A difference between the state before a revision and the current one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aftereffect {
    pub revision: u64,
    pub at: Timestamp,
    pub from: Caller,
    /// `*` stands for the services without intentions of their own.
    pub to: ServiceName,
    pub effect: Effect,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// All calls are allowed now.
    Opened,
    /// More calls are allowed now, such as this one.
    Widened(String),
    /// The calls no longer need a JWT.
    LostJwt,
    /// The service no longer depends on the decision of its authorization service.
    LostAuthorization,
    /// The gateway no longer has one of its routes to the service.
    LostRoute,
}

/// An effect, with its caller and its called service.
type Found = (Caller, ServiceName, Effect);

/// The effects of the revisions after `since` that are still in force. `default` applies unless the state has a default policy.
#[must_use]
pub fn aftereffects(state: &State, default: DefaultPolicy, since: Timestamp) -> Vec<Aftereffect> {
    let mut all = BTreeMap::new();
    let mut subjects_left = SUBJECTS_MAX;
    let mut gateway_calls_left = GATEWAY_CALLS_MAX;
    let mut before = state.clone();

    for revision in state.revisions().take_while(|revision| revision.at > since) {
        let subjects = Vec::from_iter(revision.subjects().take(subjects_left));
        if subjects.is_empty() {
            break;
        }
        subjects_left -= subjects.len();

        let Some(earlier) = before.as_of(revision.index - 1) else { break };
        before = earlier;

        let views = [&before, state].map(StateView::untracked);
        let mut comparison = Comparison::new(&views, default, &|_| true, &grants::unchanged(&views[0], &views[1]));
        for subject in subjects {
            let mut found = openings(&mut comparison, subject, revision);
            for call in gateway_calls(&comparison, subject, revision).into_iter().take(gateway_calls_left) {
                gateway_calls_left -= 1;
                let opened = lost_route_authorization(&comparison, &call);
                found.extend(opened.or_else(|| lost_route(&mut comparison, call)));
            }

            for (from, to, effect) in found {
                let key = (to.clone(), from.clone(), effect == Effect::LostAuthorization);
                all.entry(key).or_insert(Aftereffect { revision: revision.index, at: revision.at, from, to, effect });
            }
        }
    }
    all.into_values().collect()
}

fn openings(comparison: &mut Comparison<'_>, subject: &Subject, revision: &Revision) -> Vec<Found> {
    let (name, is_about_intentions) = match subject {
        Subject::Entry(Kind::ServiceIntentions, name) => (name.as_str().into(), true),
        Subject::DefaultPolicy => (WILDCARD.into(), true),
        Subject::Entry(Kind::ServiceDefaults, name) => (name.as_str().into(), false),
        Subject::Entry(..) | Subject::CaConfig | Subject::CaRoot => return Vec::new(),
    };

    if !was_running(comparison.states[1].view, &name, revision) {
        Vec::new()
    } else if is_about_intentions {
        widenings(comparison, &name)
    } else {
        Vec::from_iter(lost_authorization(comparison, name))
    }
}

/// Whether a service has an instance that is older than a revision. The first intentions of a new service open nothing.
fn was_running(view: &StateView<'_>, name: &ServiceName, revision: &Revision) -> bool {
    let is_older = |node, id| view.own_service(node, id).is_some_and(|stored| stored.create_index < revision.index);
    if name.is_wildcard() {
        let mut in_mesh = view.registrations().filter(|(_, service)| service.mesh_destination().is_some());
        return in_mesh.any(|(node, service)| is_older(node, &service.id));
    }
    view.mesh_registrations(name).any(|(node, service)| is_older(node, &service.id))
}

fn widenings(comparison: &mut Comparison<'_>, to: &ServiceName) -> Vec<Found> {
    let guards = comparison.states.each_ref().map(|state| state.calls.guard(to));
    let mut found = Vec::new();

    for from in comparison.callers(to, false) {
        let [was, is] = guards.each_ref().map(|guard| guard.deciding(&from));
        if !from.service.is_wildcard() && !lifts_restriction(&from, was, is) {
            continue;
        }

        let mut changes = comparison.ports(to).into_iter().flat_map(|port| comparison.direct(&from, to, &port));
        let Some(mut effect) = changes.find_map(newly_allowed) else { continue };
        if was.is_some_and(|was| was.jwt.is_some()) && is.is_none_or(|is| is.jwt.is_none()) {
            effect = Effect::LostJwt;
        }
        found.push((from, to.clone(), effect));
    }
    found
}

/// Whether new access of a named caller would be more than the change has asked for by name.
fn lifts_restriction(caller: &Caller, was: Option<&Intention>, is: Option<&Intention>) -> bool {
    let is_own = |intention: &&Intention| intention.source == caller.service;

    // Without an intention of its own before, the caller has gained no more than the wildcard, or what the change names.
    let Some(was) = was.filter(is_own) else { return false };
    let Some(is) = is.filter(is_own) else { return true };
    if was.jwt.is_some() && was.jwt != is.jwt {
        return true;
    }

    match (&was.rule, &is.rule) {
        (Rule::Action(_), _) => false,
        (Rule::Permissions(_), Rule::Action(_)) => true,
        (Rule::Permissions(former), Rule::Permissions(current)) => former.iter().any(|permission| {
            permission.action == Some(Action::Deny) || (permission.jwt.is_some() && !current.contains(permission))
        }),
    }
}

fn newly_allowed(change: AccessChange) -> Option<Effect> {
    let [example, _] = change.examples.ok()?;
    let example = example?;
    Some(if change.is == Access::Everything.to_string() { Effect::Opened } else { Effect::Widened(example) })
}

fn lost_authorization(comparison: &Comparison<'_>, service: ServiceName) -> Option<Found> {
    let [was_enforced, is_enforced] = comparison.states.each_ref().map(|state| {
        let settings = state.view.service_defaults(service.as_str()).and_then(|defaults| defaults.ext_authz);
        settings.is_some_and(|settings| !settings.fail_open)
    });
    (was_enforced && !is_enforced).then(|| (Caller::own(&WILDCARD.into()), service, Effect::LostAuthorization))
}

/// The calls that gateways made by the former value of a subject.
fn gateway_calls(comparison: &Comparison<'_>, subject: &Subject, revision: &Revision) -> Vec<Call> {
    let Some(Some(Setting::Entry(former))) = revision.before(subject) else { return Vec::new() };
    let is_gateway = GATEWAY_KINDS.contains(&former.value.kind());
    let services = Vec::from_iter(route_services(&former.value));
    if !is_gateway && services.is_empty() {
        return Vec::new();
    }

    let is_concerned = |call: &Call| services.contains(&call.to) || call.from.service.as_str() == former.value.name();
    comparison.states[0].calls.router.gateway_calls().into_iter().filter(is_concerned).collect()
}

/// Whether a gateway still calls a service, and no longer asks an authorization service for any of those calls.
fn lost_route_authorization(comparison: &Comparison<'_>, call: &Call) -> Option<Found> {
    let [was, is] = comparison.tables(call).map(|tables| {
        let rules = tables.iter().flat_map(|table| &table.listener).flat_map(|listener| &listener.rules);
        Vec::from_iter(rules.filter(|rule| rule.services.contains(&call.to)).map(|rule| rule.authorizer.is_some()))
    });
    let is_lost = was.contains(&true) && !is.is_empty() && !is.contains(&true);
    is_lost.then(|| (call.from.clone(), call.to.clone(), Effect::LostAuthorization))
}

fn lost_route(comparison: &mut Comparison<'_>, call: Call) -> Option<Found> {
    let tables = comparison.tables(&call);
    let Comparison { states, shows, budget } = comparison;
    let [was, is] = [0, 1].map(|at| states[at].access(&call, &tables[at], *shows, budget));
    is.lacks_route_of(&was).then_some((call.from, call.to, Effect::LostRoute))
}
