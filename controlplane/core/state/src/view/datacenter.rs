//! Queries of other datacenters, and of the copies of their instances and those of cluster peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weft_model::ca::CaState;
use weft_model::catalog::{Indexed, Service};
use weft_model::datacenter::{Federation, OtherDatacenters};
use weft_model::replication::{ImportedInstance, Listing, Origin, Row};
use weft_model::{Timestamp, Topic, acl};

use super::{Instance, StateView};

/// The number of rows that an independent datacenter would lose as a secondary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OwnData {
    /// Config entries, intentions included.
    pub config_entries: usize,
    pub policies: usize,
    pub roles: usize,
    /// Tokens that are not local, without the anonymous one.
    pub tokens: usize,
    /// Whether the CA has issued a certificate.
    pub has_issued_certificates: bool,
}

impl StateView<'_> {
    /// The number of join tokens with which a datacenter can still join.
    #[must_use]
    pub fn unused_join_tokens(&self, now: Timestamp) -> usize {
        self.note(Topic::Replication);
        let tokens = self.state.federation.join_tokens.values();
        tokens.filter(|grant| grant.used_by.is_none() && grant.expires > now).count()
    }

    /// The other datacenters by name.
    #[must_use]
    pub fn datacenters(&self) -> Arc<OtherDatacenters> {
        self.note(Topic::Datacenters);
        Arc::clone(&self.state.federation.datacenters)
    }

    /// The place of this datacenter in its federation; `None` if it is independent.
    #[must_use]
    pub fn federation(&self) -> Option<Federation> {
        self.note(Topic::Datacenters);
        self.state.place().cloned()
    }

    /// The root certificates of the primary, as a secondary has copied them.
    #[must_use]
    pub fn primary_roots(&self) -> Option<Arc<CaState>> {
        self.note(Topic::Replication);
        self.state.federation.primary_roots.clone()
    }

    /// The rows of this datacenter that the first copy from a primary has replaced or removed.
    #[must_use]
    pub fn set_aside(&self) -> Vec<Row> {
        self.note(Topic::Replication);
        self.state.federation.set_aside.iter().cloned().collect()
    }

    /// What this datacenter would lose as a secondary.
    #[must_use]
    pub fn own_data(&self) -> OwnData {
        let state = self.state;
        let tokens = self.state.acl.tokens.values();
        let is_global =
            |token: &&Indexed<acl::Token>| !token.value.local && token.value.accessor != acl::Token::ANONYMOUS;
        let roots = state.ca.iter().flat_map(|ca| &ca.value.roots);
        OwnData {
            config_entries: state.config.len(),
            policies: state.acl.policies.len(),
            roles: state.acl.roles.len(),
            tokens: tokens.filter(is_global).count(),
            has_issued_certificates: state.serial > roots.map(|root| root.serial_number).max().unwrap_or(0),
        }
    }

    /// The copies of one list of instances of another datacenter or of a cluster peer, sorted by node and ID.
    #[must_use]
    pub fn imported(&self, origin: &Origin, listing: &Listing) -> Vec<Instance> {
        self.note(Topic::Imported(origin.clone(), listing.clone()));
        let rows = self.state.federation.imported_from(origin, listing).take_while(|((_, of, ..), _)| of == listing);
        rows.map(|(_, row)| Instance::of_imported(&row.value, row.create_index, row.modify_index)).collect()
    }

    /// The lists of which this cluster has copied at least one instance from another datacenter or a cluster peer.
    #[must_use]
    pub fn imported_listings(&self, origin: &Origin) -> BTreeSet<Listing> {
        self.note(Topic::Imports(origin.clone()));
        let rows = self.state.federation.imported_from(origin, &Listing::MeshGateways);
        rows.map(|((_, listing, ..), _)| listing.clone()).collect()
    }
}

impl Instance {
    /// An instance of another cluster, with the given indexes on all its parts.
    #[must_use]
    pub fn of_imported(imported: &ImportedInstance, create_index: u64, modify_index: u64) -> Self {
        fn at<T>(value: &Arc<T>, (create_index, modify_index): (u64, u64)) -> Indexed<T> {
            Indexed { value: Arc::clone(value), create_index, modify_index }
        }
        let indexes = (create_index, modify_index);
        let checks = imported.checks.iter().map(|check| at(check, indexes)).collect();
        Self { node: at(&imported.node, indexes), service: at(&imported.service, indexes), checks }
    }

    /// The instance with the addresses at which other datacenters reach it.
    #[must_use]
    pub fn at_wan_address(mut self) -> Self {
        let node = Arc::clone(&self.node.value);
        let service = Arc::clone(&self.service.value);
        let (address, port) = service.wan_address(&node);
        let address = if address == node.wan_address() && service.address.is_empty() { "" } else { address };
        // Readers prefer the tagged addresses of the LAN, so the translated instance has none.
        let tagged_addresses = BTreeMap::new();
        let address = address.to_owned();
        self.service.value = Arc::new(Service { address, port, tagged_addresses, ..Service::clone(&service) });
        self.node.value = Arc::new(node.at_wan_address());
        self
    }

    /// The instance as other clusters copy it: of its checks, only the names and the status.
    #[must_use]
    pub fn exported(&self) -> ImportedInstance {
        let checks = self.checks.iter().map(|check| Arc::new(check.value.status_only())).collect();
        ImportedInstance { node: Arc::clone(&self.node.value), service: Arc::clone(&self.service.value), checks }
    }
}
