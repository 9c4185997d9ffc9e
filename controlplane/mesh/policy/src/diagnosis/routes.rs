//! The routes of the caller's proxy: those that answer with an error, and those that lead to no instance.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weft_mesh::Mesh;
use weft_mesh::routing::Criteria;
use weft_model::config_entry::{Kind, ServiceRouter};
use weft_model::decode::spelling_hint;
use weft_model::discovery_chain::Target;
use weft_state::StateView;

use super::fix::{Document, Field};
use super::{Case, caller};
use crate::diagnosis::report::{Outcome, Step};
use crate::explain::{Action, Explanation, Leg, Question, Route, answer};
use crate::patch::Patch;

/// The number of changes that are tried for a target without instances.
const TRIES_MAX: usize = 24;

/// The routes that calls can take.
fn taken(explanation: &Explanation) -> impl Iterator<Item = &Route> {
    // Each listener of a gateway has a table of its own.
    let tables = explanation.routes.iter().flat_map(|all| all.chunk_by(|one, next| one.position < next.position));
    let ends_table = |route: &Route| route.action.is_ok() && route.share == Criteria::any().share && is_for_all(route);
    tables
        .filter_map(move |table| table.split_inclusive(ends_table).next())
        .flatten()
        .filter(|route| route.action.is_ok())
}

fn is_for_all(route: &Route) -> bool {
    route.conditions.iter().all(|own| Criteria::any().conditions().any(|trivial| trivial.to_string() == *own))
}

fn legs_of(route: &Route) -> &[Leg] {
    if let Ok(Action::Forward { legs, .. }) = &route.action { legs } else { &[] }
}

pub(super) fn legs(explanation: &Explanation) -> impl Iterator<Item = &Leg> {
    taken(explanation).flat_map(legs_of).filter(|leg| leg.share > 0)
}

pub(super) fn check(case: &Case<'_>) -> Vec<Step> {
    let to = case.question.to;
    let explanation = case.explanation;
    if case.hides_routes {
        return Vec::new();
    }
    let mut steps: Vec<_> = taken(explanation)
        .filter_map(|route| reply(case, route).or_else(|| fault(case, route)))
        .take(TRIES_MAX)
        .collect();
    let of_leg = |text: &str| explanation.legs().filter_map(|leg| leg.obstacle.as_ref()).any(|one| one.text == text);
    let other = explanation.obstacle.as_ref().filter(|one| steps.is_empty() && !of_leg(&one.text));
    steps.extend(other.filter(|one| one.service.as_ref().is_none_or(|name| case.reads(name))).map(|one| {
        if one.is_certain {
            Step::failed(
                "no-route",
                format!("Calls to {to} fail: {}", one.text),
                "Correct the config entries. \"weft explain\" lists the routes.",
            )
        } else {
            Step::note(format!("On the way to {to}, {}", one.text))
        }
    }));
    steps
}

/// A field of a route in the `service-router`.
pub(super) fn field<'a>(case: &Case<'a>, route: &Route, name: &str) -> Option<Field<'a>> {
    let to = case.question.to;
    let mut routes = case.view.document::<ServiceRouter>(to.as_str())?.routes.iter().enumerate();
    let (at, _) = routes
        .find(|(at, one)| route.name == format!("{to}[{at}]") || (!one.name.is_empty() && one.name == route.name))?;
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

/// A route with which the proxy answers by itself.
fn reply(case: &Case<'_>, route: &Route) -> Option<Step> {
    let (Ok(Action::Answer { status }), Question { from, request, .. }) = (&route.action, case.question) else {
        return None;
    };
    let message = format!("The proxy of {from} answers {status} to {}, by the route {}", requests(route), route.name);
    if *status < 300 || (*status < 400 && !is_for_all(route)) {
        return Some(Step::note(message));
    }
    let step = Step::failed("route-responds", message, "");
    let own = field(case, route, "");
    Some(match (own, request) {
        (Some(own), _) if is_for_all(route) => case.changed(step.advising("Remove the route."), &own, Value::Null),
        (Some(own), Some(request)) => {
            let only = json!({"PathExact": request.bare_path(), "Methods": [request.method], "Callers": [caller::reference(case, from)]});
            let step = step.advising("If this request should pass, put a route for it before that one.");
            case.with_fix(step, own.document, &Patch::insert(own.pointer, json!({"Match": {"HTTP": only}})))
        }
        (_, None) if !is_for_all(route) => Step::unknown(step.message, "Name the request with --method and --path."),
        _ => step.advising("Correct the route."),
    })
}

fn fault(case: &Case<'_>, route: &Route) -> Option<Step> {
    let active = |name: &str| {
        let own = field(case, route, &format!("/Destination/Fault/{name}"))?;
        let percent = own.value["Percent"].as_f64().unwrap_or(100.0);
        (percent > 0.0).then_some((own, percent))
    };
    let (own, percent) = active("Abort").or_else(|| active("Delay"))?;
    let (effect, outcome) = match own.value["Duration"].as_str() {
        Some(duration) => (format!("wait {duration}"), Outcome::Note),
        None => (format!("get the status {}", own.value["Status"]), Outcome::Failed),
    };
    let message = format!("The route {} injects a fault: {percent} % of the {} {effect}", route.name, requests(route));
    let whole =
        field(case, route, "/Destination/Fault").filter(|all| all.value.as_object().is_some_and(|it| it.len() == 1));
    Some(case.changed(
        Step { outcome, ..Step::failed("route-fault", message, "Remove the fault.") },
        &whole.unwrap_or(own),
        Value::Null,
    ))
}

/// Adds the change of one setting after which the calls for a target without instances reach some.
pub(super) fn rerouted(case: &Case<'_>, step: Step, target: &Target) -> Step {
    let before = dead_ends(case.explanation);
    if case.end.is_some() || !before.contains(target) {
        return step;
    }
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

fn of_upstream<'a>(case: &Case<'_>, sidecar: &'a weft_state::Instance, target: &Target) -> Option<(Field<'a>, Patch)> {
    let instances = case.view.connect_instances(&target.service);
    let (name, wrong, value) = match instances.first() {
        None => ("DestinationName", target.service.as_str(), json!(case.meant(target.service.as_str())?)),
        Some(_) if !case.is_local(target) => ("Datacenter", target.datacenter.as_str(), Value::Null),
        Some(one) if one.service.value.ports.is_empty() => ("DestinationPort", target.port.as_str(), Value::Null),
        Some(one) => {
            let names = one.service.value.ports.iter().map(|port| port.name.as_str());
            ("DestinationPort", target.port.as_str(), json!(spelling_hint(&target.port, names)?))
        }
    };
    let field = case.upstream_field(sidecar, name).filter(|field| field.value == wrong && field.value != value)?;
    let patch = field.patch(value);
    Some((field, patch))
}

/// The changes of the fields that can lead to a target, the smaller ones first.
fn changes<'a>(case: &Case<'a>, target: &'a Target) -> Vec<(Field<'a>, Patch)> {
    let [resolver, splitter] =
        [Kind::ServiceResolver, Kind::ServiceSplitter].map(|kind| Document::Entry(kind, case.question.to));
    let own = Document::Entry(Kind::ServiceResolver, &target.service);
    let mut changes = Vec::new();
    // Without its filter, a subset would select all instances.
    if let Some(filter) = case.field(own, &format!("/Subsets/{}/Filter", target.subset)) {
        let patch = case.former(&filter).filter(Value::is_string).map(|former| filter.patch(former));
        changes.extend(patch.map(|patch| (filter, patch)));
    }
    let splits = case.read(splitter)["Splits"].as_array().cloned().unwrap_or_default();
    let is_there =
        |split: &Value| split["Service"] == target.service.as_str() || split["ServiceSubset"] == target.subset.as_str();
    let split = splits
        .iter()
        .rposition(|it| it["ServiceSubset"] == target.subset.as_str())
        .or_else(|| splits.iter().position(is_there));
    let route = leading_to(case, target).first().copied();
    let fields = || {
        let of_route = ["ServiceSubset", "Service"].map(|name| field(case, route?, &format!("/Destination/{name}")));
        let of_redirect =
            ["/Service", "/ServiceSubset", ""].map(|name| case.field(resolver, &format!("/Redirect{name}")));
        let others = [
            case.field(own, "/DefaultSubset"),
            split.and_then(|at| case.field(splitter, &format!("/Splits/{at}/Service"))),
        ];
        of_route.into_iter().chain(of_redirect).chain(others).flatten()
    };
    let mut add = |value: &dyn Fn(&Field<'_>) -> Option<Value>| {
        changes.extend(fields().filter_map(|one| value(&one).map(|value| one.patch(value)).map(|patch| (one, patch))));
    };
    add(&|one| case.former(one).filter(|value| !value.is_null()));
    add(&|one| {
        case.meant(one.value.as_str()?)
            .filter(|name| one.pointer.ends_with("/Service") && name != case.question.to.as_str())
            .map(Value::from)
    });
    add(&|one| (!one.pointer.starts_with("/Splits") && one.pointer != "/Redirect/Service").then_some(Value::Null));
    let weight = |at: usize| splits[at]["Weight"].as_f64().unwrap_or_default();
    let mut others: Vec<_> = (0..splits.len()).filter(|at| Some(*at) != split).collect();
    others.sort_by(|one, other| weight(*other).total_cmp(&weight(*one)));
    changes.extend(others.into_iter().take(TRIES_MAX).filter_map(|other| {
        let own = case.field(splitter, &format!("/Splits/{}/Weight", split?))?;
        let mut patch = own.patch(json!(0));
        patch.set.push((
            format!("/Splits/{other}/Weight"),
            json!(((weight(split?) + weight(other)) * 100.0).round() / 100.0),
        ));
        Some((own, patch))
    }));
    changes
}
