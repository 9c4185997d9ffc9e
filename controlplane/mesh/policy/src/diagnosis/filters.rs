//! The filters of the called sidecar besides intentions: its authorization service, JWTs and the checks of requests.

use weft_mesh::plan::{self, ListenerForm};
use weft_model::ServiceName;
use weft_model::acl::permission;
use weft_model::config_entry::Kind;
use weft_model::discovery_chain::Target;
use weft_model::intention::Rule;

use super::fix::{Document, Field};
use super::{Case, id, instances, intentions};
use crate::diagnosis::report::{Outcome, Step};
use crate::explain::{Leg, Question, answer};

pub(super) fn check(case: &Case<'_>, leg: &Leg) -> Option<Step> {
    let from = case.question.from;
    let target = &leg.call.target;
    let obstacle = leg.obstacle.as_ref().filter(|_| leg.outage.is_none())?;
    if let Some(step) = authorizer_fault(case, target) {
        return Some(step);
    }
    if !obstacle.is_certain {
        return Some(Step::note(format!(
            "Whether {from} may call {} is not known from the rules: {}",
            target.service, obstacle.text
        )));
    }
    let advice = closed_listener(case, target).map_or_else(
        || "Change the request, or the setting that refuses it.".to_owned(),
        |why| format!("Correct this: {why}."),
    );
    Some(Step::failed("filter", format!("Calls to {} fail: {}", case.name(target), obstacle.text), advice))
}

/// Why a sidecar has no public listener.
fn closed_listener(case: &Case<'_>, target: &Target) -> Option<String> {
    let may_read = (case.allows)(&permission::service(&target.service, weft_model::acl::AccessLevel::Write));
    let sidecar = id(case.sidecars(target).first().filter(|_| may_read)?);
    plan::plan(case.mesh, case.view, &sidecar, ListenerForm::default())?.closed.map(|notice| notice.reason)
}

/// The field that names the authorization service of a target.
pub(super) fn authorizer<'a>(case: &Case<'_>, target: &'a Target) -> Option<Field<'a>> {
    case.field(Document::Entry(Kind::ServiceDefaults, &target.service), "/ExtAuthz/Service")
        .filter(|_| target.peer.is_empty())
}

/// Follows the call of the target's sidecar to its authorization service. No fix removes or bypasses that service.
fn authorizer_fault(case: &Case<'_>, target: &Target) -> Option<Step> {
    let settings = case.view.service_defaults(target.service.as_str())?.ext_authz.filter(|it| !it.fail_open)?;
    let name =
        Some(ServiceName::from(settings.service.as_str())).filter(|name| case.reads(name) && case.is_local(target))?;
    let question = Question::new(&target.service, &name);
    let explanation = answer(case.mesh, case.view, question);
    let inner = Case { question, explanation: &explanation, proxy: None, ..*case };
    let legs = inner.legs().into_iter().filter(|leg| inner.shows(&leg.call.target));
    let mut steps =
        legs.flat_map(|leg| instances::of_leg(&inner, leg).into_iter().chain(intentions::of_leg(&inner, leg)));
    let cause = steps.find(|step| step.outcome == Outcome::Failed)?;
    let message = format!("{} cannot ask its ExtAuthz service: {}", target.service, cause.message);
    let step = Step { code: "ext-authz".to_owned(), message, ..cause };
    Some(match case.meant(name.as_str()).zip(authorizer(case, target)).filter(|_| step.commands.is_empty()) {
        Some((meant, field)) => case.changed(step.advising("Or correct the name."), &field, meant.into()),
        None => step,
    })
}

/// What to check if the sidecar of a target refuses JWTs; `None` if its intentions name no provider.
pub(super) fn jwt_advice(case: &Case<'_>, target: &Target) -> Option<String> {
    let guard = case.reads_entry(Kind::ServiceIntentions, &target.service).then(|| case.guard(&target.service))?;
    let requirements = guard.intentions(case.question.peer).iter().flat_map(|one| {
        let permissions = if let Rule::Permissions(all) = &one.rule { all.as_slice() } else { &[] };
        one.jwt.iter().chain(permissions.iter().flat_map(|permission| &permission.jwt))
    });
    let names: std::collections::BTreeSet<_> =
        requirements.flat_map(|jwt| &jwt.providers).map(|it| it.name.as_str()).collect();
    let unfetched =
        names.iter().filter(|name| case.reads_entry(Kind::JwtProvider, &(**name).into())).find_map(|name| {
            let keys = case.view.jwt_keys(name).filter(|keys| !keys.error.is_empty())?;
            Some(format!("The servers cannot fetch the keys of the jwt-provider {name}: {}", keys.error))
        });
    let names = Some(Vec::from_iter(names).join(" or ")).filter(|names| !names.is_empty())?;
    unfetched.or_else(|| {
        Some(format!("Send a JWT that has not expired, with the issuer, audience and key of the jwt-provider {names}."))
    })
}
