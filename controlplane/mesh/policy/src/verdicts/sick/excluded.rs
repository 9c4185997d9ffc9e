//! The instances that a failed check or a silent agent has removed from load balancing. Proxies cannot report these.

use std::collections::{BTreeMap, BTreeSet};

use weft_mesh::endpoints::{self, OUTBOUND_ONLY, TERMINATING};
use weft_mesh::last_resort;
use weft_model::acl::{AccessLevel, Permission, permission};
use weft_model::catalog::ServiceKind;
use weft_model::discovery_chain::Target;
use weft_model::health::{Check, CheckStatus, NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};
use weft_model::{Datacenter, NodeName, ServiceId, ServiceName};
use weft_state::{Instance, StateView};

use super::{InstanceRemedy, InstanceSymptom, SickRow, locate, text};

const ROWS_MAX: usize = 50;

/// Keeps one large service from hiding the others.
const ROWS_PER_SERVICE_MAX: usize = 5;

/// Returns a note for each excluded instance of the selected services, if the reader may read its service and its node.
pub fn excluded(
    view: &StateView<'_>,
    local: &Datacenter,
    is_selected: &dyn Fn(&ServiceName) -> bool,
    allows: &dyn Fn(&Permission) -> bool,
) -> Vec<SickRow> {
    let mut by_service = BTreeMap::<ServiceName, Vec<Instance>>::new();
    for (node, id) in with_critical_check(view) {
        let Some(instance) = view.instance(&node, &id) else { continue };
        let registration = &instance.service.value;
        let service = registration.proxy_identity().unwrap_or(&registration.name).clone();
        let has_room = by_service.get(&service).is_none_or(|listed| listed.len() < ROWS_PER_SERVICE_MAX);

        if has_room
            && is_selected(&service)
            && should_get_calls(view, &instance)
            && allows(&permission::service(&service, AccessLevel::Read))
            && allows(&permission::node(&node, AccessLevel::Read))
        {
            by_service.entry(service).or_default().push(instance);
        }
    }

    let rows = by_service.iter().flat_map(|(service, instances)| rows_of(view, local, service, instances));
    rows.take(ROWS_MAX).collect()
}

/// The registrations that have a critical check, or whose node has one.
fn with_critical_check(view: &StateView<'_>) -> BTreeSet<(NodeName, ServiceId)> {
    let mut found = BTreeSet::new();
    for check in view.checks().iter().filter(|check| check.value.status == CheckStatus::Critical) {
        let node = &check.value.node;
        if check.value.service_id.is_empty() {
            found.extend(view.node_services(node).iter().map(|service| (node.clone(), service.value.id.clone())));
        } else {
            found.insert((node.clone(), check.value.service_id.clone()));
        }
    }
    found
}

/// Whether an instance is an endpoint in the mesh that nobody has taken out of service on purpose.
fn should_get_calls(view: &StateView<'_>, instance: &Instance) -> bool {
    let service = &instance.service.value;
    let is_in_mesh = service.kind == ServiceKind::ConnectProxy || service.native;
    let only_calls = service.meta.get(OUTBOUND_ONLY).is_some_and(|value| value == "true");
    if !is_in_mesh || only_calls || service.meta.contains_key(TERMINATING) {
        return false;
    }

    // The maintenance of an application reaches its sidecar only as a failed alias check.
    let application = locate::name(instance);
    let application_checks = view.instance_checks(&application.node, &application.id);
    !instance.checks.iter().chain(&application_checks).any(|check| is_maintenance(&check.value))
}

pub(crate) fn is_maintenance(check: &Check) -> bool {
    check.id == NODE_MAINTENANCE || check.id.as_str().starts_with(SERVICE_MAINTENANCE_PREFIX)
}

fn rows_of(view: &StateView<'_>, local: &Datacenter, service: &ServiceName, instances: &[Instance]) -> Vec<SickRow> {
    let target = Target { service: service.clone(), datacenter: local.clone(), ..Target::default() };
    let is_eligible = |instance: &Instance| last_resort::applies(view, None, service, instance);
    let needs_last_resort =
        instances.iter().any(is_eligible) && endpoints::count(view, local, &target).last_resort.is_some();

    let mut rows = Vec::new();
    for instance in instances {
        let mut critical = instance.checks.iter().filter(|check| check.value.status == CheckStatus::Critical);
        let is_silent = critical.any(|check| check.value.id == SERF_HEALTH);
        let symptom = if is_silent { InstanceSymptom::SilentAgent } else { InstanceSymptom::FailedCheck };
        let is_last_resort = needs_last_resort && is_eligible(instance);
        let remedy = if is_last_resort { InstanceRemedy::LastResort } else { InstanceRemedy::Excluded };

        let row = SickRow {
            service: service.clone(),
            instances: vec![locate::name(instance)],
            symptom: symptom.into(),
            remedy: remedy.into(),
            ..SickRow::default()
        };
        rows.push(SickRow { message: text::summary(&row), ..row });
    }
    rows
}
