//! What a snapshot restore does with the relations to other clusters, the history and the CA. A cluster that restores its
//! own snapshot keeps them. An empty cluster takes them from the snapshot, and so takes the place of the lost cluster.

use std::sync::Arc;

use weft_model::ca::{CaRoot, CaState, PrivateKeyPem};
use weft_model::catalog::Indexed;
use weft_model::datacenter::OtherDatacenter;
use weft_model::names::SERVERS;
use weft_model::peering::{Peering, Side};
use weft_model::replication::{Feed, Origin};
use weft_model::{Datacenter, Timestamp};

use super::restore::set_index;
use crate::StateView;
use crate::federation::FederationTables;
use crate::state::State;

impl State {
    /// This state without other datacenters and peerings, for a copy that must not contact them.
    #[must_use]
    pub fn isolated(self) -> Self {
        Self { federation: FederationTables::default(), ..self }
    }

    /// Whether a snapshot comes from this cluster or its federation. A new cluster can have the same trust domain by
    /// `connect.cluster_id`.
    pub(super) fn is_source_of(&self, snapshot: &Self) -> bool {
        let Some((own, theirs)) = self.ca.as_ref().zip(snapshot.ca.as_ref()) else { return false };
        if self.has_left_domain_of(snapshot) {
            return true;
        }
        let shares_root = own.value.roots.iter().any(|root| has_root(&theirs.value, root));
        own.value.trust_domain == theirs.value.trust_domain
            && (shares_root
                || self.has_relations()
                || self.detachment().is_some()
                || StateView::new(self).own_data().has_issued_certificates)
    }

    /// Whether other clusters trust the CA of this one.
    pub(super) fn has_relations(&self) -> bool {
        let tables = &self.federation;
        let is_federated = match self.place() {
            Some(place) if place.is_secondary() => tables.primary_roots.is_some() || place.epoch > 0,
            Some(_) => tables.datacenters.values().any(OtherDatacenter::is_member),
            None => false,
        };
        is_federated || tables.peerings.values().any(|row| row.value.peer().is_some())
    }

    /// Whether this cluster takes the datacenters and the peerings of a snapshot of another cluster.
    pub(super) fn takes_place_of(&self, snapshot: &Self) -> bool {
        let tables = &snapshot.federation;
        let is_renamed = self.datacenter().zip(snapshot.datacenter()).is_some_and(|(own, theirs)| own != theirs);
        !(self.has_relations() || is_renamed || tables.datacenters.is_empty() && tables.peerings.is_empty())
    }

    /// The name of this datacenter, as its place or its servers have it.
    fn datacenter(&self) -> Option<Datacenter> {
        let servers = || StateView::new(self).instances(&SERVERS.into());
        let of_server = || servers().first().map(|server| server.node.value.datacenter.clone());
        self.place().map(|place| place.own.clone()).or_else(of_server)
    }

    /// Makes this restored state the successor of the lost cluster: it waits to hear from each datacenter and peer, and
    /// its rows about them get indexes of the new log.
    pub(super) fn take_place(&mut self, former: &Self, index: u64, now: Timestamp) {
        let members = self.other_members().into_iter();
        let members = members.flat_map(|name| [Feed::Primary(name.clone()), Feed::Instances(Origin::Datacenter(name))]);
        let peers = StateView::new(self).peers().into_keys().map(|name| Feed::Instances(Origin::Peer(name)));
        self.recovery.awaited = members.chain(peers).collect();
        self.recovery.rebuilt = Some(now);
        self.recovery.has_older_peerings = false;

        let tables = &mut self.federation;
        tables.cursors.clear();
        // A token that was unused in the snapshot may have been used since.
        tables.join_tokens =
            tables.join_tokens.clone().into_iter().filter(|(_, grant)| grant.used_by.is_some()).collect();
        tables.peerings = tables.peerings.iter().map(|(name, row)| (name.clone(), without_token(row))).collect();
        if let Some(place) = &mut tables.place {
            place.successor = None;
        }

        set_index(&mut tables.imported, index);
        set_index(&mut tables.peerings, index);
        let topics = tables.touched.keys().chain(former.federation.touched.keys());
        tables.touched = topics.map(|topic| (topic.clone(), index)).collect();
    }

    /// Keeps trusting the roots that have signed certificates since this snapshot was taken.
    pub(super) fn keep_roots(&mut self, former: &Self, now: Timestamp) {
        let is_outdated = former.detachment().is_some();
        let Some((restored, present)) = self.ca.as_mut().zip(former.ca.as_ref()) else { return };

        // Other clusters may not trust the snapshot's root any more, and a detached datacenter may have its key.
        if former.has_relations() || is_outdated || present.value.retiring().is_some() {
            restored.value = Arc::clone(&present.value);
            return;
        }

        let has_signed = |root: &&CaRoot| root.active || root.rotated_out_at.is_some();
        let ca = Arc::make_mut(&mut restored.value);
        for root in present.value.roots.iter().filter(has_signed) {
            if !has_root(ca, root) {
                let signing_key = PrivateKeyPem::default();
                let rotated_out_at = root.rotated_out_at.or(Some(now));
                ca.roots.push(CaRoot { active: false, signing_key, rotated_out_at, ..root.clone() });
            }
        }
    }
}

fn without_token(row: &Indexed<Peering>) -> Indexed<Peering> {
    let mut row = row.clone();
    if let Side::Acceptor { establishment, .. } = &mut Arc::make_mut(&mut row.value).side {
        *establishment = None;
    }
    row
}

fn has_root(ca: &CaState, root: &CaRoot) -> bool {
    ca.roots.iter().any(|known| known.id == root.id)
}
