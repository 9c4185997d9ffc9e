//! Moves the Ingresses of other controllers to weft. Their order matters, because a host stays with its first namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::proposal::{Existing, Proposal, as_created};
use crate::cluster::Cluster;
use crate::config::entries::{Entries, Stored};
use crate::config::preview::as_stored;
use crate::gateway_api::ingress::{self, CHART_CLASS, wildcard_of};
use crate::http::Error;
use crate::kubernetes::Key;
use crate::kubernetes::api::Ingress;
use crate::kubernetes::resource::{INGRESS, INGRESS_CLASS};
use crate::names::INGRESS_CONTROLLER;
use crate::settings::Settings;

impl Proposal {
    /// An Ingress moves last if its wildcard covers the hosts of other namespaces.
    pub(super) fn move_ingresses(&mut self) {
        let classes = &self.cluster.ingress_classes;
        let is_own = |name: &str| {
            classes.get(&Key::new("", name)).is_some_and(|class| class.spec.controller == INGRESS_CONTROLLER)
        };
        let all: Vec<_> = self.cluster.ingresses.values().cloned().collect();
        let mut moving = all.clone();
        moving.retain(|ingress| !ingress.ingress_class().is_some_and(is_own));

        let mut last = Vec::new();
        for ingress in &moving {
            let covered =
                Vec::from_iter(all.iter().filter(|other| takes_host(ingress, other)).map(|other| other.key()));
            if covered.is_empty() {
                self.move_ingress(ingress);
            } else {
                self.moved_last.insert(ingress.key(), covered);
                last.push(ingress);
            }
        }

        let refused = BTreeMap::new();
        let mut entries = Entries::new(&self.stored, &refused);
        ingress::record_hosts(&self.settings, &self.cluster, &mut entries);
        self.stored = as_stored(&self.settings, &entries);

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
    let own = ingress.hosts();
    let is_covered = |host: &str| !own.contains(&host) && own.contains(&wildcard_of(host).as_str());
    ingress.namespace() != other.namespace() && other.hosts().into_iter().any(is_covered)
}

impl Existing {
    /// The entries that record the namespace of each host today. Without a report, the oldest Ingress is assumed to have it.
    pub(super) fn host_records(&self, settings: &Settings) -> Result<Stored, Error> {
        let mut cluster = Cluster::default();
        let kinds = [INGRESS.kind, INGRESS_CLASS.kind];
        for document in self.objects.iter().filter(|document| kinds.iter().any(|kind| document["kind"] == *kind)) {
            let (kind, object) = as_created(document.clone(), "", 0)?;
            cluster.add(&kind, object);
        }

        let mut entries = Entries::none();
        match &self.refused_hosts {
            Some(refused) => ingress::record_served(settings, &cluster, refused, &mut entries),
            None => ingress::record_hosts(settings, &cluster, &mut entries),
        }
        Ok(as_stored(settings, &entries))
    }
}
