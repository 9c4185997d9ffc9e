//! The timeouts and limits that have failed calls. A fix raises one, or returns to its default.

use serde_json::{Value, json};
use weft_mesh::routing::DefaultTimeout;
use weft_model::GoDuration;
use weft_model::config_entry::{Kind, RateLimits};
use weft_model::discovery_chain::Target;
use weft_state::Instance;

use super::fix::{Document, Field};
use super::{Case, placed, routes};
use crate::diagnosis::report::{Cause, Step};

/// The default of each circuit breaker.
const BREAKER: u64 = 1024;

/// A number, or a duration in milliseconds; `None` for no limit.
fn amount(value: &Value) -> Option<u64> {
    if value == "0s" {
        return None;
    }
    if let Some(number) = value.as_u64() {
        return Some(number);
    }

    let GoDuration(duration) = GoDuration::parse(value.as_str()?).ok()?;
    duration.as_millis().max(1).try_into().ok()
}

/// The field with the lowest limit, among those that set one.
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
    let mut timeouts = Vec::new();
    for route in routes::leading_to(case, target) {
        let [request, attempt, idle] = ["RequestTimeout", "PerTryTimeout", "IdleTimeout"]
            .map(|name| routes::field(case, route, &format!("/Destination/{name}")));
        let resolver = Document::Entry(Kind::ServiceResolver, &target.service);
        timeouts.extend([request.or_else(|| case.field(resolver, "/RequestTimeout")), attempt, idle]);
    }
    timeouts
}

/// Reports that requests time out at the caller, and proposes a longer timeout.
pub(super) fn timeout(case: &Case<'_>, target: &Target, share: &str) -> Step {
    let message = format!("{} has not answered within the timeout ({share})", case.name(target));
    let mut step = Step::failed(Cause::Timeout, message, "Find out why the application is slow.");

    // Raising the shortest timeout helps only up to the second shortest.
    let shortest = request_timeout(case, target);
    let shortest_text = shortest.as_ref().map(Field::to_string);
    let others = request_timeouts(case, target)
        .into_iter()
        .filter(|field| field.as_ref().map(Field::to_string) != shortest_text);
    if let Some(next) = lowest(others) {
        step = step.advising(&format!("The next limit is {next}."));
    }
    if shortest.is_some() || !target.peer.is_empty() {
        // Propose the previous value if it was higher, or else twice the current one and at least the default.
        return raised(case, step, shortest, DefaultTimeout::MS);
    }

    // No timeout is set, so the default one has expired.
    let advice = match DefaultTimeout::of(case.view) {
        DefaultTimeout::Headers => {
            "By default, a response has 15 s to begin. Or set a longer RequestTimeout, which also limits its body."
        }
        DefaultTimeout::Response => {
            "For downloads and event streams, set HTTP.AllowLongResponses in the mesh entry. Or set a longer \
             timeout than the default of 15 s."
        }
    };
    let resolver = Document::Entry(Kind::ServiceResolver, &target.service);
    case.with_fix(step.advising(advice), resolver, &crate::patch::Patch::set("/RequestTimeout", "60s"))
}

pub(super) fn local_timeout(case: &Case<'_>, target: &Target, sidecar: &Instance, message: String) -> Step {
    let step = Step::failed(Cause::Timeout, message, "Find out why the application is slow.");
    let fields = ["LocalRequestTimeoutMs", "LocalIdleTimeoutMs"]
        .map(|name| of_sidecar(case, target, sidecar, name).filter(|field| field.value != 0));
    raised(case, step, lowest(fields.into_iter().chain([request_timeout(case, target)])), DefaultTimeout::MS)
}

pub(super) fn inbound_connections(case: &Case<'_>, target: &Target, sidecar: &Instance, share: &str) -> Step {
    let message = format!("{} has reached its limit of connections ({share})", placed(sidecar));
    raised(
        case,
        Step::failed(Cause::ConnectionLimit, message, "Add instances."),
        connection_limit(case, target, sidecar),
        BREAKER,
    )
}

pub(super) fn connection_limit<'a>(case: &Case<'_>, target: &'a Target, sidecar: &'a Instance) -> Option<Field<'a>> {
    of_sidecar(case, target, sidecar, "MaxInboundConnections").filter(|field| field.value != 0)
}

pub(super) fn circuit_breaker(case: &Case<'_>, caller: &Instance, share: &str) -> Step {
    let message = format!("The circuit breaker of {} refuses calls to {} ({share})", placed(caller), case.question.to);
    let step = Step::failed(Cause::CircuitBreaker, message, "Make fewer calls at a time.");
    let fields = ["MaxConnections", "MaxConcurrentRequests", "MaxPendingRequests"]
        .map(|name| case.upstream_setting(caller, &format!("Limits/{name}")));
    let low: Vec<_> = fields.iter().flatten().filter(|field| amount(&field.value) < Some(BREAKER)).collect();

    // Proxies do not report which limit they have hit, so raise all low limits of the block.
    if let [first, _, ..] = low.as_slice() {
        let parent = |field: &Field<'_>| field.pointer.rsplit_once('/').map(|(parent, _)| parent.to_owned());
        let set = low
            .iter()
            .filter(|field| parent(field) == parent(first))
            .map(|field| (field.pointer.clone(), json!(BREAKER)))
            .collect();
        let step = step.advising(&format!("Or raise {first}, and the limits beside it."));
        return case.with_fix(step, first.document, &crate::patch::Patch { set, ..Default::default() });
    }
    raised(case, step, lowest(fields), BREAKER)
}

/// Blames the lowest rate limit that can apply to the caller, and proposes a higher one. `calls` is the number of calls
/// in the caller's report. `None` if the target has no rate limit.
pub(super) fn rate(case: &Case<'_>, target: &Target, calls: u32, share: &str) -> Option<Step> {
    let limits = case.view.service_defaults(target.service.as_str())?.rate_limits?;
    if !target.peer.is_empty() {
        return None;
    }

    let from = case.question.from;
    let document = Document::Entry(Kind::ServiceDefaults, &target.service);
    let rates = applying_limits(case, &limits).into_iter().map(|place| {
        case.field(document, &format!("/RateLimits/{place}/RequestsPerSecond")).filter(|rate| rate.value != 0)
    });
    let field = lowest(rates)?;
    let message = format!("The rate limit of {} refuses calls of {from} ({share})", target.service);
    let step = Step::failed(Cause::RateLimit, message, format!("Make fewer calls. Or raise {field}."));

    let current = amount(&field.value)?;
    let higher = match case.former(&field).as_ref().and_then(amount) {
        Some(former) if former > current => former,
        // All calls of the report may have come in one second.
        _ => 2 * current.max(calls.into()),
    };

    // Raise a burst size along with the rate.
    let burst = case.field(document, &field.pointer.replace("PerSecond", "MaxBurst"));
    let mut patch = field.patch(json!(higher));
    if let Some(burst) = burst
        && burst.value != 0
        && amount(&burst.value) < Some(higher)
    {
        patch.set.push((burst.pointer, json!(higher)));
    }
    Some(case.with_fix(step, document, &patch))
}

/// The limits that can apply to the call, as JSON pointers relative to `RateLimits`.
fn applying_limits(case: &Case<'_>, limits: &RateLimits) -> Vec<String> {
    let mut places = Vec::new();
    let position_of = |name: &str| limits.callers.iter().position(|caller| caller.name == name);
    if let Some(at) = position_of(case.question.from.as_str()).or_else(|| position_of("*")) {
        places.push(format!("Callers/{at}"));
    }
    places.extend(["InstanceLevel", "Shared"].map(str::to_owned));

    let path = case.question.request.map(|request| case.normalized(request.bare_path()));
    if let Some(instance_level) = &limits.instance_level {
        for (at, route) in instance_level.routes.iter().enumerate() {
            let matches = |path: &str| {
                path.starts_with(&route.path_prefix) && (route.path_exact.is_empty() || route.path_exact == path)
            };
            if path.as_deref().is_none_or(matches) {
                places.push(format!("InstanceLevel/Routes/{at}"));
            }
        }
    }

    places.extend((0..limits.headers.len()).map(|at| format!("Headers/{at}")));
    places
}
