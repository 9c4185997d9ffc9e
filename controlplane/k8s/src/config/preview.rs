//! What a new version of an object would change, from a plan without it and a plan with it. No IO.

use std::collections::{BTreeMap, BTreeSet};

use super::entries::{Entries, Stored, StoredEntry};
use super::resources::WARNING;
use super::service_names::{SHARED, UNRESOLVED};
use super::{Plan, WriteResults};
use crate::cluster::Cluster;
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::kubernetes::resource::{GRPC_ROUTE, HTTP_ROUTE};
use crate::kubernetes::{Key, Resource};
use crate::settings::Settings;

const CONFLICTED: &str = "Conflicted";

pub(crate) struct Preview {
    before: BTreeSet<Finding>,
    /// Only the changed object has doubts, and none of them has a filter.
    pub(crate) after: Plan<'static>,
    changed: (Resource, Key),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    object: (Resource, Key),
    reason: &'static str,
    message: String,
}

impl Preview {
    /// The clusters differ only in the `changed` object.
    pub(crate) fn new(settings: &Settings, before: &Cluster, after: &Cluster, changed: (Resource, Key)) -> Self {
        let mut pods = Pods::default();
        pods.update(settings, before.clone(), |_, _| {});
        let certificates = Certificates::new();
        let before = Plan::new(settings, before, &pods.groups, &certificates, Entries::none());

        let stored = as_stored(settings, &before.entries);
        let refused = BTreeMap::new();
        let after = Plan::new(settings, after, &pods.groups, &certificates, Entries::new(&stored, &refused));
        let mut after = after.without_entries();
        for resource in &mut after.resources {
            // Each tenant can ask for a preview, and the result of a filter would reveal the metadata of other tenants.
            let is_changed = resource.id() == changed;
            resource.doubts.retain(|doubt| is_changed && doubt.instances.filter.is_empty());
        }
        Self { before: findings(&before), after, changed }
    }

    /// The objects that the change displaces.
    pub(crate) fn displaced(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for Finding { object, reason, message } in findings(&self.after).difference(&self.before) {
            if *object == self.changed {
                continue;
            }

            let (resource, key) = object;
            let verb = if *reason == CONFLICTED { "displaces" } else { "affects" };
            warnings.push(format!("this {} {verb} the {} {key}: {message}", self.changed.0.kind, resource.kind));
            if self.changed.0.kind == "ServiceRouter" && [HTTP_ROUTE, GRPC_ROUTE].contains(resource) {
                let kind = resource.kind;
                warnings.push(format!(
                    "add these rules to the {kind} {key} instead; for faults, use a TrafficPolicy as an ExtensionRef filter"
                ));
            }
        }
        warnings
    }

    /// Why the object itself would have no effect. Other faults may come from objects that the preview lacks.
    pub(crate) fn own_warnings(&self) -> Vec<String> {
        let own = findings(&self.after).into_iter().filter(|finding| finding.object == self.changed);
        own.filter_map(|finding| match finding.reason {
            CONFLICTED => Some(format!("this {} is overridden: {}", self.changed.0.kind, finding.message)),
            SHARED | UNRESOLVED | WARNING => Some(finding.message),
            _ => None,
        })
        .collect()
    }
}

/// The entries of the servers after the wanted ones were written.
pub(crate) fn as_stored(settings: &Settings, entries: &Entries<'_>) -> Stored {
    let owner = settings.owner();
    entries.writes(settings).map(|(key, _, document)| (key.clone(), StoredEntry::read(&document, &owner))).collect()
}

fn findings(plan: &Plan<'_>) -> BTreeSet<Finding> {
    let mut all = BTreeSet::new();
    for update in plan.updates(&WriteResults { refused: &BTreeMap::new(), deployed: &BTreeMap::new(), now: "" }) {
        for fault in update.faults {
            all.insert(Finding {
                object: (update.resource, update.object.key()),
                reason: fault.reason,
                message: fault.message,
            });
        }
    }
    all
}
