//! Names the sick instances of a call's targets.

use weft_mesh::call::CallView;
use weft_model::discovery_chain::Target;
use weft_resilience::report::Remedy;
use weft_state::Instance;

use super::report::{Cause, Step};
use super::{Case, routes};
use crate::observed::SymptomReport;
use crate::verdicts::sick::{self, SickRow};

const NOTES_MAX: usize = 10;

/// A note for each sick instance. These decide no verdict, because other instances may answer all calls.
pub(super) fn notes(case: &Case<'_>) -> Vec<Step> {
    let mut rows = seen_by_callers(case);
    for target in case.targets() {
        rows.extend(shedding(case, target));
    }
    rows.into_iter().take(NOTES_MAX).map(|row| Step::note(row.message)).collect()
}

/// Blames an overload for failed calls, if a sidecar of the target sheds requests.
pub(super) fn overload(case: &Case<'_>, target: &Target) -> Option<Step> {
    let row = shedding(case, target).into_iter().next()?;
    let advice = "Add instances, reduce the load, or find out why the application is slow.";
    Some(Step::failed(Cause::Overloaded, row.message, advice))
}

fn seen_by_callers(case: &Case<'_>) -> Vec<SickRow> {
    // Failover targets count too.
    let targets = routes::legs(case.explanation).flat_map(|leg| &leg.targets).map(|(target, _)| target);
    let targets = Vec::from_iter(targets.filter(|target| case.shows(target)));

    let mut reports = reports_of(case, &case.callers());
    for report in &mut reports {
        report.shed = 0;
        report.endpoints.retain(|endpoint| targets.iter().any(|target| target.service == endpoint.target.service));
    }
    sick_rows(case, &reports)
}

fn shedding(case: &Case<'_>, target: &Target) -> Vec<SickRow> {
    let mut reports = reports_of(case, &case.sidecars(target));
    for report in &mut reports {
        report.endpoints.clear();
    }
    sick_rows(case, &reports)
}

/// Whether a proxy of the caller reports that it keeps calls from a target, except for probes.
pub(super) fn avoids(case: &Case<'_>, proxy: &Instance, target: &Target) -> bool {
    let reports = reports_of(case, std::slice::from_ref(proxy));
    reports.iter().flat_map(|report| &report.endpoints).any(|endpoint| {
        endpoint.target.service == target.service && matches!(endpoint.remedy, Remedy::FailedOver | Remedy::Probing)
    })
}

fn sick_rows(case: &Case<'_>, reports: &[SymptomReport]) -> Vec<SickRow> {
    let calls = CallView::of(case.mesh, case.view, case.question.now);
    sick::find(&calls, &case.mesh.scope().datacenter, reports, case.allows)
}

fn reports_of(case: &Case<'_>, proxies: &[Instance]) -> Vec<SymptomReport> {
    let is_wanted = |report: &&SymptomReport| {
        proxies.iter().any(|proxy| report.id == proxy.service.value.id && report.node == proxy.node.value.name)
    };
    case.seen.symptoms.iter().filter(is_wanted).cloned().collect()
}
