//! Tells the instances that were taken out of load balancing on purpose from those that have failed.
//!
//! Another cluster sees too little of an instance to tell the two apart, so the exporter marks its copy.

use std::sync::Arc;

use weft_model::catalog::Service;
use weft_model::discovery_chain::{Client, Target};
use weft_model::health::{Check, CheckStatus};
use weft_model::replication::ImportedInstance;
use weft_state::{Instance, StateView};

use crate::backends;
use crate::endpoints::{TERMINATING, instances_or_terminating};

/// The key in the metadata of a marked copy, and of the sidecar of a terminating pod that no longer serves. Clusters of
/// all versions must agree on it.
pub const WITHDRAWN: &str = "weft-withdrawn";

/// Whether an instance of this datacenter is in maintenance, is terminating, or only makes calls.
#[must_use]
pub fn applies_to_local(view: &StateView<'_>, instance: &Instance) -> bool {
    // The maintenance of an application reaches its sidecar only as a failed alias check, which not every sidecar has.
    let has_failed_check = critical_checks(instance).next().is_some();
    let is_application_maintained = || {
        let checks = view.instance_checks(&instance.node.value.name, instance.service.value.application_id());
        checks.iter().any(|check| check.value.is_maintenance())
    };
    is_shown_by(instance) || (has_failed_check && is_application_maintained())
}

/// Whether an instance's own registration and checks show a withdrawal. That is all there is of another cluster's instance.
#[must_use]
pub fn is_shown_by(instance: &Instance) -> bool {
    let service = &instance.service.value;
    is_marked(service) || service.is_outbound_only() || critical_checks(instance).any(Check::is_maintenance)
}

/// Whether a registration is that of a terminating pod, or a marked copy.
#[must_use]
pub fn is_marked(service: &Service) -> bool {
    [TERMINATING, WITHDRAWN].into_iter().any(|key| service.meta.contains_key(key))
}

/// Whether a backend sends calls to a withdrawn sidecar of a local target all the same: because the backend has no other
/// instance, or ignores checks.
#[must_use]
pub fn keeps_calls(view: &StateView<'_>, target: &Target, sidecar: &Instance) -> bool {
    let node = &sidecar.node.value.name;
    let is_called = |(instance, weight): &(Instance, Option<u32>)| {
        weight.is_some() && instance.node.value.name == *node && instance.service.value.id == sidecar.service.value.id
    };

    backends::sharing_targets(view, target).into_iter().any(|mut backend| {
        // Only the callers on its own node reach the instance of a node-local backend.
        if let Some(selection) = &mut backend.selection {
            Arc::make_mut(selection).client = Some(Client { node: node.clone(), address: Arc::default() });
        }
        instances_or_terminating(view, None, &backend).iter().any(is_called)
    })
}

/// Tells the importer of an instance that it was withdrawn. Older clusters ignore that.
pub fn mark(exported: &mut ImportedInstance) {
    Arc::make_mut(&mut exported.service).meta.insert(WITHDRAWN.to_owned(), "true".to_owned());
}

/// The checks that take an instance out of load balancing.
pub fn critical_checks(instance: &Instance) -> impl Iterator<Item = &Check> {
    instance.checks.iter().map(|check| &*check.value).filter(|check| check.status == CheckStatus::Critical)
}
