//! `/v1/agent/health/service`: the aggregated health of this agent's service instances, as an HTTP status for load
//! balancers.

use std::sync::Arc;

use http::StatusCode;
use http::header::HeaderName;
use weft_endpoints::agent::HealthForm;
use weft_model::ServiceId;
use weft_model::acl::AccessLevel;
use weft_model::catalog::{Indexed, Service};
use weft_model::health::{Check, CheckStatus};
use weft_state::StateView;

use super::local;
use crate::access;
use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::agent::{ServiceHealth, Verdict};

const REASON: HeaderName = HeaderName::from_static("x-consul-reason");

/// Returns the aggregated health of one service instance.
pub(crate) fn health_by_id(call: &ApiCall, view: &StateView<'_>, form: &HealthForm) -> ApiResult {
    let id = ServiceId::from(name(call, "Bad request: Missing serviceID")?);
    call.mark_authorized();
    let Some(service) = local::service(call, view, &id) else {
        let reason = format!("ServiceId {id} not found");
        return Ok(not_found(call, form, &reason, Answer::json(Verdict::NOT_FOUND)));
    };
    call.require(view.state(), &access::service(service.value.name.as_str(), AccessLevel::Read))?;
    let health = health(service, &local::checks(call, view));
    let verdict = health.aggregated_status;
    Ok(answer(call, form, verdict, Answer::json(health)))
}

/// Returns the health of all instances with a service name. The HTTP status is that of the worst instance.
pub(crate) fn health_by_name(call: &ApiCall, view: &StateView<'_>, form: &HealthForm) -> ApiResult {
    let name = name(call, "Bad request: Missing service Name")?;
    call.require(view.state(), &access::service(name, AccessLevel::Read))?;

    let checks = local::checks(call, view);
    let services = local::services(call, view).into_iter().filter(|service| service.value.name == name);
    let healths: Vec<_> = services.map(|service| health(service, &checks)).collect();

    let worst = healths.iter().map(|health| health.aggregated_status).max_by_key(|verdict| status(verdict));
    let Some(worst) = worst else {
        let reason = format!("ServiceName {name} Not Found");
        return Ok(not_found(call, form, &reason, Answer::json(healths)));
    };
    Ok(answer(call, form, worst, Answer::json(healths)))
}

fn name<'a>(call: &'a ApiCall, missing: &str) -> Result<&'a str, ApiError> {
    call.path_name("").map_err(|_| ApiError::invalid(call.path_field(), missing))
}

fn health(service: Indexed<Service>, checks: &[Indexed<Check>]) -> ServiceHealth {
    let id = &service.value.id;
    let concerns = |check: &&Indexed<Check>| check.value.service_id.is_empty() || check.value.service_id == *id;
    let checks: Vec<_> = checks.iter().filter(concerns).map(|check| Arc::clone(&check.value)).collect();
    ServiceHealth { aggregated_status: verdict(&checks), service: service.value, checks }
}

/// The worst status of several health checks. Maintenance mode takes precedence over critical.
fn verdict(checks: &[Arc<Check>]) -> &'static str {
    if checks.iter().any(|check| check.is_maintenance()) {
        return "maintenance";
    }
    checks.iter().map(|check| check.status).max().unwrap_or(CheckStatus::Passing).as_str()
}

/// Maps an aggregated status to an HTTP status. A higher HTTP status means worse health, so they can be compared.
fn status(verdict: &str) -> StatusCode {
    match verdict {
        "passing" => StatusCode::OK,
        "warning" => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn answer(call: &ApiCall, form: &HealthForm, verdict: &'static str, json: Answer) -> Answer {
    as_text_if_asked(call, form, verdict, json).status(status(verdict)).header(REASON, verdict)
}

fn not_found(call: &ApiCall, form: &HealthForm, reason: &str, json: Answer) -> Answer {
    as_text_if_asked(call, form, reason, json).failing(ApiError::not_found(reason)).header(REASON, reason)
}

fn as_text_if_asked(call: &ApiCall, form: &HealthForm, text: &str, json: Answer) -> Answer {
    let as_text = call.accept.prefers("text/plain") || form.format == "text";
    if as_text { Answer::bytes("text/plain", text.to_owned()) } else { json }
}
