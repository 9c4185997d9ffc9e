//! The timeouts and limits that have failed calls. A fix raises one, or returns to its default.

use serde_json::{Value, json};
use weft_mesh::routing::DefaultTimeout;
use weft_model::GoDuration;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::Target;
use weft_state::Instance;

use super::fix::{Document, Field};
use super::{Case, placed, routes};
use crate::diagnosis::report::Step;

/// The default of each circuit breaker.
const BREAKER: u64 = 1024;

/// A number, or a duration in milliseconds; `None` for no limit.
fn amount(value: &Value) -> Option<u64> {
    let duration = || GoDuration::parse(value.as_str()?).ok()?.0.as_millis().max(1).try_into().ok();
    value.as_u64().or_else(duration).filter(|_| value != "0s")
}

fn lowest<'a>(fields: impl IntoIterator<Item = Option<Field<'a>>>) -> Option<Field<'a>> {
    fields.into_iter().flatten().filter(|field| amount(&field.value).is_some()).min_by_key(|field| amount(&field.value))
}

/// Adds the command that gives a limit its former higher value, or else at least `least`.
fn raised(case: &Case<'_>, step: Step, field: Option<Field<'_>>, least: u64) -> Step {
    let Some(field) = field else { return step };
    let now = amount(&field.value);
    let step = step.advising(&format!("Or raise {field}."));
    let higher = now.unwrap_or_default().saturating_mul(2).max(least);
    let higher = if field.value.is_string() { json!(format!("{}s", higher.div_ceil(1000))) } else { json!(higher) };
    case.changed(step, &field, case.former(&field).filter(|former| amount(former) > now).unwrap_or(higher))
}

fn of_sidecar<'a>(case: &Case<'_>, target: &'a Target, sidecar: &'a Instance, name: &str) -> Option<Field<'a>> {
    let central = || case.field(Document::Entry(Kind::ServiceDefaults, &target.service), &format!("/{name}"));
    case.field(Document::Registration(sidecar), &format!("/Proxy/Config/{name}")).or_else(central)
}

/// The shortest timeout that is set for the requests to a target.
pub(super) fn request_timeout<'a>(case: &Case<'a>, target: &'a Target) -> Option<Field<'a>> {
    lowest(request_timeouts(case, target))
}

fn request_timeouts<'a>(case: &Case<'a>, target: &'a Target) -> Vec<Option<Field<'a>>> {
    Vec::from_iter(routes::leading_to(case, target).into_iter().flat_map(|route| {
        let [request, attempt, idle] = ["RequestTimeout", "PerTryTimeout", "IdleTimeout"]
            .map(|name| routes::field(case, route, &format!("/Destination/{name}")));
        [
            request.or_else(|| case.field(Document::Entry(Kind::ServiceResolver, &target.service), "/RequestTimeout")),
            attempt,
            idle,
        ]
    }))
}

pub(super) fn timeout(case: &Case<'_>, target: &Target, share: &str) -> Step {
    let message = format!("{} has not answered within the timeout ({share})", case.name(target));
    let step = Step::failed("timeout", message, "Find out why the application is slow.");
    let shortest = request_timeout(case, target).map(|field| field.to_string());
    let others = request_timeouts(case, target).into_iter().filter(|it| it.as_ref().map(Field::to_string) != shortest);
    let step = lowest(others).iter().fold(step, |step, next| step.advising(&format!("The next limit is {next}.")));
    match request_timeout(case, target) {
        None if target.peer.is_empty() => {
            let step = step.advising(match DefaultTimeout::of(case.view) {
                DefaultTimeout::Headers => {
                    "By default, a response has 15 s to begin. Or set a longer RequestTimeout, which also limits its body."
                }
                DefaultTimeout::Response => {
                    "For downloads and event streams, set HTTP.AllowLongResponses in the mesh entry. Or set a longer \
                     timeout than the default of 15 s."
                }
            });
            case.with_fix(
                step,
                Document::Entry(Kind::ServiceResolver, &target.service),
                &crate::patch::Patch::set("/RequestTimeout", "60s"),
            )
        }
        field => raised(case, step, field, DefaultTimeout::MS),
    }
}

pub(super) fn local_timeout(case: &Case<'_>, target: &Target, sidecar: &Instance, message: String) -> Step {
    let step = Step::failed("timeout", message, "Find out why the application is slow.");
    let fields = ["LocalRequestTimeoutMs", "LocalIdleTimeoutMs"]
        .map(|name| of_sidecar(case, target, sidecar, name).filter(|it| it.value != 0));
    raised(case, step, lowest(fields.into_iter().chain([request_timeout(case, target)])), DefaultTimeout::MS)
}

pub(super) fn inbound_connections(case: &Case<'_>, target: &Target, sidecar: &Instance, share: &str) -> Step {
    let message = format!("{} has reached its limit of connections ({share})", placed(sidecar));
    raised(
        case,
        Step::failed("connection-limit", message, "Add instances."),
        connection_limit(case, target, sidecar),
        BREAKER,
    )
}

pub(super) fn connection_limit<'a>(case: &Case<'_>, target: &'a Target, sidecar: &'a Instance) -> Option<Field<'a>> {
    of_sidecar(case, target, sidecar, "MaxInboundConnections").filter(|field| field.value != 0)
}

pub(super) fn circuit_breaker(case: &Case<'_>, caller: &Instance, share: &str) -> Step {
    let message = format!("The circuit breaker of {} refuses calls to {} ({share})", placed(caller), case.question.to);
    let step = Step::failed("circuit-breaker", message, "Make fewer calls at a time.");
    let fields = ["MaxConnections", "MaxConcurrentRequests", "MaxPendingRequests"]
        .map(|name| case.upstream_setting(caller, &format!("Limits/{name}")));
    let low: Vec<_> = fields.iter().flatten().filter(|field| amount(&field.value) < Some(BREAKER)).collect();
    // The proxies do not tell which of the limits it was.
    if let [first, _, ..] = low.as_slice() {
        let parent = |field: &Field<'_>| field.pointer.rsplit_once('/').map(|(parent, _)| parent.to_owned());
        let set = low
            .iter()
            .filter(|it| parent(it) == parent(first))
            .map(|it| (it.pointer.clone(), json!(BREAKER)))
            .collect();
        let step = step.advising(&format!("Or raise {first}, and the limits beside it."));
        return case.with_fix(step, first.document, &crate::patch::Patch { set, ..Default::default() });
    }
    raised(case, step, lowest(fields), BREAKER)
}

/// The lowest rate limit that can apply to the caller, which has made so many calls in a report; `None` without one.
pub(super) fn rate(case: &Case<'_>, target: &Target, calls: u32, share: &str) -> Option<Step> {
    let limits = case.view.service_defaults(target.service.as_str())?.rate_limits.filter(|_| target.peer.is_empty())?;
    let from = case.question.from;
    let document = Document::Entry(Kind::ServiceDefaults, &target.service);
    let own = [from.as_str(), "*"].into_iter().find_map(|name| limits.callers.iter().position(|one| one.name == name));
    let path = case.question.request.map(|request| request.bare_path());
    let of_paths = limits.instance_level.iter().flat_map(|all| all.routes.iter().enumerate()).filter(|(_, one)| {
        path.is_none_or(|path| {
            path.starts_with(&one.path_prefix) && (one.path_exact.is_empty() || one.path_exact == path)
        })
    });
    let places =
        own.map(|at| format!("Callers/{at}")).into_iter().chain(["InstanceLevel", "Shared"].map(str::to_owned));
    let places = places
        .chain(of_paths.map(|(at, _)| format!("InstanceLevel/Routes/{at}")))
        .chain((0..limits.headers.len()).map(|at| format!("Headers/{at}")));
    let field = lowest(places.map(|place| {
        case.field(document, &format!("/RateLimits/{place}/RequestsPerSecond")).filter(|it| it.value != 0)
    }))?;
    let message = format!("The rate limit of {} refuses calls of {from} ({share})", target.service);
    let step = Step::failed("rate-limit", message, format!("Make fewer calls. Or raise {field}."));
    let now = amount(&field.value)?;
    // All calls of the report may have come in one second.
    let higher = case
        .former(&field)
        .as_ref()
        .and_then(amount)
        .filter(|former| *former > now)
        .unwrap_or(2 * now.max(calls.into()));
    let burst = case.field(document, &field.pointer.replace("PerSecond", "MaxBurst"));
    let mut patch = field.patch(json!(higher));
    patch.set.extend(
        burst.filter(|it| it.value != 0 && amount(&it.value) < Some(higher)).map(|it| (it.pointer, json!(higher))),
    );
    Some(case.with_fix(step, document, &patch))
}
