//! Moves the Ingresses of other controllers to weft. Their order matters, because a host stays with its first namespace.

use std::sync::Arc;

use super::Proposal;
use crate::cluster::Cluster;
use crate::config::entries::{Entries, Stored, StoredEntry};
use crate::gateway_api::hostnames::covers;
use crate::gateway_api::ingress::{self, CHART_CLASS};
use crate::kubernetes::Key;
use crate::kubernetes::api::Ingress;
use crate::names::INGRESS_CONTROLLER;
use crate::settings::Settings;

impl Proposal {
    /// An Ingress moves last if its wildcard covers the hosts of other namespaces.
    pub(super) fn move_ingresses(&mut self) {
        let classes = &self.cluster.ingress_classes;
        let is_own = |name: &str| {
            classes.get(&Key::new("", name)).is_some_and(|class| class.spec.controller == INGRESS_CONTROLLER)
        };
        let mut moving: Vec<_> = self.cluster.ingresses.values().cloned().collect();
        moving.retain(|ingress| !ingress.ingress_class().is_some_and(is_own));

        let mut last = Vec::new();
        for ingress in &moving {
            let covered =
                Vec::from_iter(moving.iter().filter(|other| takes_host(ingress, other)).map(|other| other.key()));
            if covered.is_empty() {
                self.move_ingress(ingress);
            } else {
                self.moved_last.insert(ingress.key(), covered);
                last.push(ingress);
            }
        }

        self.stored = host_records(&self.settings, &self.cluster, &self.stored);
        for ingress in last {
            self.move_ingress(ingress);
        }
    }

    fn move_ingress(&mut self, ingress: &Ingress) {
        self.cluster.ingresses.insert(ingress.key(), Arc::new(ingress.with_class(CHART_CLASS)));
    }
}

/// Whether a wildcard of one Ingress covers a host of another namespace.
fn takes_host(ingress: &Ingress, other: &Ingress) -> bool {
    let covers_host = |wildcard: &str| other.hosts().into_iter().any(|host| host != wildcard && covers(wildcard, host));
    ingress.namespace() != other.namespace()
        && ingress.hosts().into_iter().any(|host| host.starts_with('*') && covers_host(host))
}

/// The entries that record the namespace of each host, after the controller has seen a cluster.
pub(super) fn host_records(settings: &Settings, cluster: &Cluster, stored: &Stored) -> Stored {
    let refused = std::collections::BTreeMap::new();
    let mut entries = Entries::new(stored, &refused);
    ingress::record_hosts(settings, cluster, &mut entries);

    let owner = settings.owner();
    entries.writes(settings).map(|(key, _, entry)| (key.clone(), StoredEntry::read(&entry, &owner))).collect()
}
