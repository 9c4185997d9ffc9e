//! The filters of the called sidecar besides intentions: its authorization service, JWTs and the checks of requests.

use weft_mesh::plan::{self, ListenerForm};
use weft_model::ServiceName;
use weft_model::acl::permission;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::Target;
use weft_model::intention::Rule;

use super::fix::{Document, Field};
use super::{Case, id, instances, intentions};
use crate::diagnosis::report::{Cause, Step, StepStatus};
use crate::explain::{Leg, Question, answer};

/// Reports a filter that refuses, or may refuse, the calls of a leg. Outages are reported with the instances instead.
pub(super) fn check(case: &Case<'_>, leg: &Leg) -> Option<Step> {
    if leg.outage.is_some() {
        return None;
    }
    let from = case.question.from;
    let target = &leg.call.target;
    let obstacle = leg.obstacle.as_ref()?;

    if let Some(step) = authorizer_fault(case, target) {
        return Some(step);
    }
    if !obstacle.is_certain {
        return Some(Step::note(format!(
            "Whether {from} may call {} is not known from the rules: {}",
            target.service, obstacle.text
        )));
    }

    let advice = match closed_listener(case, target) {
        Some(why) => format!("Correct this: {why}."),
        None => "Change the request, or the setting that refuses it.".to_owned(),
    };
    Some(Step::failed(Cause::Filter, format!("Calls to {} fail: {}", case.name(target), obstacle.text), advice))
}

/// Why a sidecar has no public listener.
fn closed_listener(case: &Case<'_>, target: &Target) -> Option<String> {
    let may_read = (case.allows)(&permission::service(&target.service, weft_model::acl::AccessLevel::Write));
    let sidecar = id(case.sidecars(target).first()?);
    if !may_read {
        return None;
    }
    plan::plan(case.mesh, case.view, &sidecar, ListenerForm::default())?.closed.map(|notice| notice.reason)
}

/// The field that names the authorization service of a target.
pub(super) fn authorizer<'a>(case: &Case<'_>, target: &'a Target) -> Option<Field<'a>> {
    let field = case.field(Document::Entry(Kind::ServiceDefaults, &target.service), "/ExtAuthz/Service")?;
    target.peer.is_empty().then_some(field)
}

/// Reports why the target's sidecar cannot call its ExtAuthz service. `None` if no failure is found, the filter fails
/// open, the target is remote, or the token may not read that service. No proposed fix removes or bypasses the service.
fn authorizer_fault(case: &Case<'_>, target: &Target) -> Option<Step> {
    let settings = case.view.service_defaults(target.service.as_str())?.ext_authz?;
    let name = ServiceName::from(settings.service.as_str());
    if settings.fail_open || !case.reads(&name) || !case.is_local(target) {
        return None;
    }

    // Diagnose that call like any other, and take its first failure.
    let question = Question::new(&target.service, &name);
    let explanation = answer(case.mesh, case.view, question);
    let inner = Case { question, explanation: &explanation, proxy: None, ..*case };
    let legs = inner.legs().into_iter().filter(|leg| inner.shows(&leg.call.target));
    let mut steps =
        legs.flat_map(|leg| instances::of_leg(&inner, leg).into_iter().chain(intentions::of_leg(&inner, leg)));
    let cause = steps.find(|step| step.outcome == StepStatus::Failed)?;

    let message = format!("{} cannot ask its ExtAuthz service: {}", target.service, cause.message);
    let step = Step { code: Cause::ExtAuthz.code().to_owned(), message, ..cause };
    // If there is no other fix and the name looks like a misspelling of a known service, propose that service.
    match (case.meant(name.as_str()), authorizer(case, target)) {
        (Some(meant), Some(field)) if step.commands.is_empty() => {
            Some(case.changed(step.advising("Or correct the name."), &field, meant.into()))
        }
        _ => Some(step),
    }
}

/// What to check if the sidecar of a target refuses JWTs; `None` if its intentions name no provider.
pub(super) fn jwt_advice(case: &Case<'_>, target: &Target) -> Option<String> {
    if !case.reads_entry(Kind::ServiceIntentions, &target.service) {
        return None;
    }

    let guard = case.guard(&target.service);
    let mut requirements = Vec::new();
    for intention in guard.intentions(case.question.peer) {
        requirements.extend(&intention.jwt);
        if let Rule::Permissions(permissions) = &intention.rule {
            requirements.extend(permissions.iter().flat_map(|permission| &permission.jwt));
        }
    }
    let providers: std::collections::BTreeSet<_> =
        requirements.into_iter().flat_map(|jwt| &jwt.providers).map(|provider| provider.name.as_str()).collect();
    if providers.is_empty() {
        return None;
    }

    for &name in &providers {
        if case.reads_entry(Kind::JwtProvider, &name.into())
            && let Some(keys) = case.view.jwt_keys(name)
            && !keys.error.is_empty()
        {
            return Some(format!("The servers cannot fetch the keys of the jwt-provider {name}: {}", keys.error));
        }
    }

    let names = Vec::from_iter(providers).join(" or ");
    Some(format!("Send a JWT that has not expired, with the issuer, audience and key of the jwt-provider {names}."))
}
