//! Decides whose tags a service with `EnableTagOverride` has. The later write wins: the tags of a registration with this
//! agent are pending until the catalog has them, and after that the agent adopts the catalog's tags.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::catalog::Service;
use weft_model::registration::{Registration, ServiceRegistration};
use weft_model::{Command, NodeName, ServiceId};
use weft_state::StateView;

/// The services whose registered tags have not reached the catalog yet.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingTags {
    /// The index of the local state at which each service was registered.
    registered_at: BTreeMap<ServiceId, u64>,
    has_sync_begun: bool,
}

impl PendingTags {
    pub(super) fn contains(&self, id: &ServiceId) -> bool {
        self.registered_at.contains_key(id)
    }

    pub(super) fn insert(&mut self, id: ServiceId, index: u64) {
        self.registered_at.insert(id, index);
    }

    pub(super) fn remove(&mut self, id: &ServiceId) {
        self.registered_at.remove(id);
    }

    /// Records a registration that was applied at `index` to the state `before`. Returns whether it made tags pending.
    pub(super) fn record(&mut self, registration: &Registration, before: &StateView<'_>, index: u64) -> bool {
        let mut has_pending = false;
        for ServiceRegistration { service, cas, .. } in &registration.services {
            let previous = before.service(&registration.node.name, &service.id);
            let is_repeated = previous
                .is_some_and(|previous| previous.value.enable_tag_override && previous.value.tags == service.tags);
            // A starting agent registers its files again, which must not undo what others wrote while it was down.
            let is_restored = is_repeated && !self.has_sync_begun;
            // A patch of other fields only carries the tags along, and the catalog may already have newer ones.
            let is_carried = is_repeated && cas.is_some();

            if service.enable_tag_override && !is_restored && !is_carried {
                self.insert(service.id.clone(), index);
                has_pending = true;
            }
        }
        has_pending
    }

    /// Returns the services whose tags a sync has to write.
    pub(super) fn begin_sync(&mut self) -> BTreeSet<ServiceId> {
        self.has_sync_begun = true;
        self.registered_at.keys().cloned().collect()
    }

    /// Records that the catalog has the service as it was at `index`. A later registration stays pending.
    pub(super) fn confirm(&mut self, id: &ServiceId, index: u64) {
        if self.registered_at.get(id).is_some_and(|registered_at| *registered_at <= index) {
            self.registered_at.remove(id);
        }
    }

    /// The command that copies a service's tags from the catalog to the local state. `None` if the service was
    /// registered again or deregistered after the sync had read the local state.
    pub(super) fn adoption(&self, in_catalog: Service, local: &StateView<'_>, node: &NodeName) -> Option<Command> {
        let current = local.service(node, &in_catalog.id)?.value;
        if !current.enable_tag_override || self.contains(&current.id) {
            return None;
        }

        let service = Service { tags: in_catalog.tags, ..Service::clone(&current) };
        Some(Command::Register(Box::new(Registration {
            node: (*local.node(node)?.value).clone(),
            skip_node_update: true,
            services: vec![ServiceRegistration { service, ..ServiceRegistration::default() }],
            ..Registration::default()
        })))
    }
}
