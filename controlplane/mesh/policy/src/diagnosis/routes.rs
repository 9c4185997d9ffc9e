//! The routes of the caller's proxy: those that answer with an error, and those that lead to no instance.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_mesh::Mesh;
use weft_mesh::routing::Criteria;
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::{Kind, ServiceRouter};
use weft_model::decode::spelling_hint;
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::fix::{Document, Field};
use super::{Case, caller};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::explain::{Action, Explanation, Leg, Question, Route, answer};
use crate::patch::Patch;

/// The number of changes that are tried for a target without instances.
const TRIES_MAX: usize = 24;

/// The routes that calls can take.
fn taken(explanation: &Explanation) -> impl Iterator<Item = &Route> {
    // Each listener of a gateway has a table of its own.
    let tables =
        explanation.routes.iter().flat_map(|routes| routes.chunk_by(|route, next| route.position < next.position));
    let ends_table = |route: &Route| route.action.is_ok() && route.share == Criteria::any().share && is_for_all(route);
    tables
        .filter_map(move |table| table.split_inclusive(ends_table).next())
        .flatten()
        .filter(|route| route.action.is_ok())
}

fn is_for_all(route: &Route) -> bool {
    route
        .conditions
        .iter()
        .all(|condition| Criteria::any().conditions().any(|trivial| trivial.to_string() == *condition))
}

fn legs_of(route: &Route) -> &[Leg] {
    if let Ok(Action::Forward { legs, .. }) = &route.action { legs } else { &[] }
}

pub(super) fn legs(explanation: &Explanation) -> impl Iterator<Item = &Leg> {
    taken(explanation).flat_map(legs_of).filter(|leg| leg.share > 0)
}

/// Reports the routes that answer by themselves or inject faults. Without any, it reports what else stops the calls before
/// they reach a target.
pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let to = case.question.to;
    let explanation = case.explanation;
    // The routes contain something that the token may not read.
    if case.hides_routes {
        return Vec::new();
    }

    let mut steps: Vec<_> = taken(explanation)
        .filter_map(|route| reply(case, route).or_else(|| fault(case, route)))
        .take(TRIES_MAX)
        .collect();
    if !steps.is_empty() {
        return steps;
    }

    // The obstacle of a leg is reported with its target.
    let Some(obstacle) = &explanation.obstacle else { return steps };
    let belongs_to_leg =
        explanation.legs().filter_map(|leg| leg.obstacle.as_ref()).any(|of_leg| of_leg.text == obstacle.text);
    if belongs_to_leg || obstacle.service.as_ref().is_some_and(|name| !case.reads(name)) {
        return steps;
    }

    if obstacle.is_certain {
        let advice = "Correct the config entries. \"weft explain\" lists the routes.";
        steps.push(Step::failed(Cause::NoRoute, format!("Calls to {to} fail: {}", obstacle.text), advice));
    } else {
        steps.push(Step::note(format!("On the way to {to}, {}", obstacle.text)));
    }
    steps
}

/// A field of a route in the `service-router`.
pub(super) fn field<'a>(case: &Case<'a>, route: &Route, name: &str) -> Option<Field<'a>> {
    let to = case.question.to;
    let mut routes = case.view.document::<ServiceRouter>(to.as_str())?.routes.iter().enumerate();
    let (at, _) = routes.find(|(at, written)| {
        route.name == format!("{to}[{at}]") || (!written.name.is_empty() && written.name == route.name)
    })?;
    case.field(Document::Entry(Kind::ServiceRouter, to), &format!("/Routes/{at}{name}"))
}

/// The routes that lead to a target.
pub(super) fn leading_to<'a>(case: &Case<'a>, target: &Target) -> Vec<&'a Route> {
    taken(case.explanation)
        .filter(|route| legs_of(route).iter().any(|leg| leg.call.target == *target))
        .take(TRIES_MAX)
        .collect()
}

/// A setting that changes the path or the host of the requests to a target.
pub(super) fn rewrite<'a>(case: &Case<'a>, target: &Target) -> Option<Field<'a>> {
    let of_route = |route| {
        ["Prefix", "Regex", "Host"].iter().find_map(|kind| field(case, route, &format!("/Destination/{kind}Rewrite")))
    };
    leading_to(case, target).into_iter().find_map(of_route)
}

fn requests(route: &Route) -> String {
    if is_for_all(route) { "requests".to_owned() } else { format!("requests with {}", route.conditions.join(", ")) }
}

/// Reports a route with a direct response or a redirect, and proposes a fix if that fails the call. `None` for other
/// routes.
fn reply(case: &Case<'_>, route: &Route) -> Option<Step> {
    let Question { from, request, .. } = case.question;
    let Ok(Action::Answer { status }) = &route.action else { return None };

    // A success is intended, and so is a redirect of only some requests.
    let message = format!("The proxy of {from} answers {status} to {}, by the route {}", requests(route), route.name);
    if *status < 300 || (*status < 400 && !is_for_all(route)) {
        return Some(Step::note(message));
    }

    let step = Step::failed(Cause::RouteResponds, message, "");
    // The route in its config entry, which a fix would edit.
    let written = field(case, route, "");
    Some(match (written, request) {
        (Some(written), _) if is_for_all(route) => {
            case.changed(step.advising("Remove the route."), &written, Value::Null)
        }
        (Some(written), Some(request)) => {
            // Only gateways normalize a path before they route.
            let is_gateway = case.callers().iter().any(|proxy| proxy.service.value.kind != ServiceKind::ConnectProxy);
            let path = if is_gateway { case.normalized(request.bare_path()) } else { request.bare_path().to_owned() };
            let only =
                json!({"PathExact": path, "Methods": [request.method], "Callers": [caller::reference(case, from)]});
            let step = step.advising("If this request should pass, put a route for it before that one.");
            case.with_fix(step, written.document, &Patch::insert(written.pointer, json!({"Match": {"HTTP": only}})))
        }
        (_, None) if !is_for_all(route) => Step::unknown(step.message, "Name the request with --method and --path."),
        _ => step.advising("Correct the route."),
    })
}

/// A route that injects an abort, which fails calls, or a delay, which is only worth a note.
fn fault(case: &Case<'_>, route: &Route) -> Option<Step> {
    let active = |name: &str| {
        let injected = field(case, route, &format!("/Destination/Fault/{name}"))?;
        let percent = injected.value["Percent"].as_f64().unwrap_or(100.0);
        (percent > 0.0).then_some((injected, percent))
    };
    let (injected, percent) = active("Abort").or_else(|| active("Delay"))?;

    let (effect, outcome) = match injected.value["Duration"].as_str() {
        Some(duration) => (format!("wait {duration}"), StepStatus::Note),
        None => (format!("get the status {}", injected.value["Status"]), StepStatus::Failed),
    };
    let message = format!("The route {} injects a fault: {percent} % of the {} {effect}", route.name, requests(route));

    // Remove the whole `Fault` block if nothing else is in it.
    let whole = field(case, route, "/Destination/Fault")
        .filter(|fault| fault.value.as_object().is_some_and(|kinds| kinds.len() == 1));
    Some(case.changed(
        Step { outcome, ..Step::failed(Cause::RouteFault, message, "Remove the fault.") },
        &whole.unwrap_or(injected),
        Value::Null,
    ))
}

/// For a target without instances, proposes a change of one setting that sends its calls to a working target.
pub(super) fn rerouted(case: &Case<'_>, step: Step, target: &Target) -> Step {
    let before = dead_ends(case.explanation);
    if case.end.is_some() || !before.contains(target) {
        return step;
    }

    // A change helps if calls still go somewhere, no longer to this target, and to no new dead end.
    let helps = |(field, patch): &(Field<'_>, Patch)| {
        let Ok(state) = case.tried(field.document, patch) else { return false };
        let after = answer(&Mesh::new(case.mesh.scope().clone()), &StateView::new(&state), case.question);
        legs(&after).next().is_some() && dead_ends(&after).iter().all(|end| *end != target && before.contains(end))
    };

    let callers = case.callers();
    let of_upstream = || callers.iter().find_map(|sidecar| of_upstream(case, sidecar, target));
    match changes(case, target).into_iter().take(TRIES_MAX).find(helps).or_else(of_upstream) {
        Some((field, patch)) => case.with_fix(
            step.advising(&format!("Or change what sends the calls there: {field}.")),
            field.document,
            &patch,
        ),
        None => step,
    }
}

fn dead_ends(explanation: &Explanation) -> BTreeSet<&Target> {
    let is_dead = |leg: &&Leg| leg.outage.is_some() || leg.targets.iter().all(|(_, count)| count.healthy == 0);
    legs(explanation).filter(is_dead).map(|leg| &leg.call.target).collect()
}

/// Corrects the field of a registered upstream that leads to a dead target: its name, datacenter or port.
fn of_upstream<'a>(case: &Case<'_>, sidecar: &'a weft_state::Instance, target: &Target) -> Option<(Field<'a>, Patch)> {
    let instances = case.view.connect_instances(&target.service);
    let (name, wrong, value) = match instances.first() {
        None => ("DestinationName", target.service.as_str(), json!(case.meant(target.service.as_str())?)),
        Some(_) if !case.is_local(target) => ("Datacenter", target.datacenter.as_str(), Value::Null),
        Some(instance) if instance.service.value.ports.is_empty() => {
            ("DestinationPort", target.port.as_str(), Value::Null)
        }
        Some(instance) => {
            let names = instance.service.value.ports.iter().map(|port| port.name.as_str());
            ("DestinationPort", target.port.as_str(), json!(spelling_hint(&target.port, names)?))
        }
    };

    let field = case.upstream_field(sidecar, name).filter(|field| field.value == wrong && field.value != value)?;
    let patch = field.patch(value);
    Some((field, patch))
}

/// The candidate changes that may route calls away from a target, the least invasive first.
fn changes<'a>(case: &Case<'a>, target: &'a Target) -> Vec<(Field<'a>, Patch)> {
    let mut changes = Vec::new();

    // Restore the previous filter of the subset. Removing it would select all instances.
    let resolver = Document::Entry(Kind::ServiceResolver, &target.service);
    if let Some(filter) = case.field(resolver, &format!("/Subsets/{}/Filter", target.subset))
        && let Some(former) = case.former(&filter)
        && former.is_string()
    {
        changes.push(change(filter, former));
    }

    let splitter = Document::Entry(Kind::ServiceSplitter, case.question.to);
    let splits = case.read(splitter)["Splits"].as_array().cloned().unwrap_or_default();
    let split = split_to(&splits, target);

    // For the fields that choose the target, try the previous value, then a corrected spelling, then removal.
    for field in choosing_fields(case, target, split) {
        if let Some(former) = case.former(&field)
            && !former.is_null()
        {
            changes.push(change(field, former));
        }
    }
    for field in choosing_fields(case, target, split) {
        if let Some(meant) = field.value.as_str().and_then(|name| case.meant(name))
            && field.pointer.ends_with("/Service")
            && meant != case.question.to.as_str()
        {
            changes.push(change(field, meant.into()));
        }
    }
    for field in choosing_fields(case, target, split) {
        if !field.pointer.starts_with("/Splits") && field.pointer != "/Redirect/Service" {
            changes.push(change(field, Value::Null));
        }
    }

    if let Some(split) = split {
        changes.extend(weight_moves(case, &splits, split));
    }
    changes
}

fn change(field: Field<'_>, value: Value) -> (Field<'_>, Patch) {
    let patch = field.patch(value);
    (field, patch)
}

/// The position of the split that names the subset of a target, or else its service.
fn split_to(splits: &[Value], target: &Target) -> Option<usize> {
    let by_subset = splits.iter().rposition(|split| split["ServiceSubset"] == target.subset.as_str());
    by_subset.or_else(|| splits.iter().position(|split| split["Service"] == target.service.as_str()))
}

/// The fields of the router, the resolvers and the splitter that can send calls to a target.
fn choosing_fields<'a>(case: &Case<'a>, target: &'a Target, split: Option<usize>) -> Vec<Field<'a>> {
    let to = case.question.to;
    let mut fields = Vec::new();

    if let Some(route) = leading_to(case, target).first() {
        fields.extend(field(case, route, "/Destination/ServiceSubset"));
        fields.extend(field(case, route, "/Destination/Service"));
    }
    for pointer in ["/Redirect/Service", "/Redirect/ServiceSubset", "/Redirect"] {
        fields.extend(case.field(Document::Entry(Kind::ServiceResolver, to), pointer));
    }
    fields.extend(case.field(Document::Entry(Kind::ServiceResolver, &target.service), "/DefaultSubset"));
    if let Some(at) = split {
        fields.extend(case.field(Document::Entry(Kind::ServiceSplitter, to), &format!("/Splits/{at}/Service")));
    }
    fields
}

/// The changes that move the whole weight of the split at position `dead` to another split, the heaviest first.
fn weight_moves<'a>(case: &Case<'a>, splits: &[Value], dead: usize) -> Vec<(Field<'a>, Patch)> {
    let splitter = Document::Entry(Kind::ServiceSplitter, case.question.to);
    let weight = |at: usize| splits[at]["Weight"].as_f64().unwrap_or_default();
    let mut others: Vec<_> = (0..splits.len()).filter(|at| *at != dead).collect();
    others.sort_by(|left, right| weight(*right).total_cmp(&weight(*left)));

    let mut moves = Vec::new();
    for other in others.into_iter().take(TRIES_MAX) {
        let Some(field) = case.field(splitter, &format!("/Splits/{dead}/Weight")) else { continue };
        let sum = ((weight(dead) + weight(other)) * 100.0).round() / 100.0;
        let mut patch = field.patch(json!(0));
        patch.set.push((format!("/Splits/{other}/Weight"), json!(sum)));
        moves.push((field, patch));
    }
    moves
}
