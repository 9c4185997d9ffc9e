//! Alias checks: the status of a check mirrors the health of another service instance or node.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::Indexed;
use weft_model::health::{Check, CheckStatus};
use weft_model::{CheckId, NodeName, ServiceId};
use weft_state::StateView;

use super::check_result::CheckResult;

/// The target of an alias check: a service instance, or a node if the service ID is empty.
pub type AliasTarget = (NodeName, ServiceId);

/// For each target, the alias checks that mirror its health.
#[derive(Debug, Default)]
pub(super) struct Aliases(BTreeMap<AliasTarget, BTreeSet<CheckId>>);

impl Aliases {
    pub(super) fn add(&mut self, target: AliasTarget, check: CheckId) {
        self.0.entry(target).or_default().insert(check);
    }

    pub(super) fn remove(&mut self, target: &AliasTarget, check: &CheckId) {
        let Some(checks) = self.0.get_mut(target) else { return };
        checks.remove(check);
        if checks.is_empty() {
            self.0.remove(target);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The nodes on which the targets of alias checks are.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.0.keys().map(|(node, _)| node)
    }

    /// The alias checks affected by a change in the health of this service instance; for a node, also those of all its
    /// instances.
    pub(super) fn affected_by(&self, (node, service): &AliasTarget) -> impl Iterator<Item = &CheckId> {
        let from = (node.clone(), service.clone());
        let changed_node = node.clone();
        let changed_service = service.clone();
        let touched = self.0.range(from..).take_while(move |((node, service), _)| {
            *node == changed_node && (changed_service.is_empty() || *service == changed_service)
        });
        touched.flat_map(|(_, checks)| checks)
    }
}

/// The outcome of an alias check: the first of the worst checks of the instance and its node.
pub fn alias_health(view: &StateView<'_>, node: &NodeName, service: &ServiceId) -> CheckResult {
    let mut checks = view.instance_checks(node, &ServiceId::default());
    if !service.is_empty() {
        let service_checks = view.instance_checks(node, service);
        if service_checks.is_empty() && view.service(node, service).is_none() {
            return CheckResult::critical(format!("Service {service} could not be found on node {node}"));
        }
        checks.extend(service_checks);
    }
    worst(&checks)
}

fn worst(checks: &[Indexed<Check>]) -> CheckResult {
    let mut worst: Option<&Check> = None;
    for check in checks {
        if worst.is_none_or(|worst| check.value.status > worst.status) {
            worst = Some(&check.value);
        }
    }
    match worst {
        None => CheckResult::passing("No checks found.".to_owned()),
        Some(check) if check.status == CheckStatus::Passing => CheckResult::passing("All checks passing.".to_owned()),
        Some(check) => {
            CheckResult::new(check.status, format!("Aliased check {:?} failing: {}", check.name, check.output))
        }
    }
}
