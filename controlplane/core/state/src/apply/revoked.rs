//! Writes the revoked holders of certificates: with a deletion, as copies from other clusters, and at their end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weft_model::acl::Machine;
use weft_model::names::WILDCARD;
use weft_model::revocation::{
    Closes, Deletion, Holder, Issued, PEER_ROWS_MAX, RevocationOp, RevokedHolder, RevokedTopic,
};
use weft_model::settings::REVOKE_ON_DELETE;
use weft_model::{ApplyError, NodeName, Topic};

use super::Txn;
use super::ca::{admits_any, callable_services};
use crate::diff::differences;
use crate::holders::holder;
use crate::revoked::{Holders, KnownRoots, OWN_REVOCATIONS, PEER_REVOCATIONS, rows_of_list};
use crate::{State, StateView};

/// How long a row outlasts the distrust of its root, so that proxies close that root's connections first.
const AFTER_ROOT: Duration = Duration::from_secs(60);

impl Txn {
    pub(super) fn revocation(&mut self, op: &RevocationOp) -> Result<(), ApplyError> {
        match op {
            RevocationOp::Delete { deletion, closes, elsewhere } => {
                self.delete_and_revoke(deletion, *closes, elsewhere.as_ref())?;
            }
            RevocationOp::Merge(rows) => {
                for (holder, row) in rows {
                    self.revoke(*holder, row);
                }
            }
            RevocationOp::Sweep => self.sweep_holders(),
        }
        Ok(())
    }

    fn delete_and_revoke(
        &mut self,
        deletion: &Deletion,
        closes: Closes,
        elsewhere: Option<&Issued>,
    ) -> Result<(), ApplyError> {
        let before = self.state.clone();
        self.acl(&deletion.op())?;
        self.revoke_deleted(&before, deletion, closes, elsewhere);
        Ok(())
    }

    /// Revokes the certificates of the tokens that a deletion has removed from the state `before`.
    pub(super) fn revoke_deleted(
        &mut self,
        before: &State,
        deletion: &Deletion,
        closes: Closes,
        elsewhere: Option<&Issued>,
    ) {
        let roots = Vec::from_iter(KnownRoots::of(before).trusted);
        let mut common = RevokedHolder { at: self.at, roots, closes, ..RevokedHolder::default() };
        if let Deletion::Machine(node) = deletion {
            common.subject = format!("machine {node}");
            common.group_token = before.acl.machines.get(node).and_then(Machine::group_token);
        }
        // The node stays in the catalog, and its agent falls silent. Its instances must not become a last resort.
        if let Deletion::Token(accessor) = deletion
            && before.level >= weft_model::feature::LAST_RESORT
            && let Some((node, _)) = before.acl.machines.iter().find(|(_, machine)| machine.agent_token == *accessor)
        {
            common.subject = format!("machine {node}");
        }

        for accessor in before.tokens_deleted_by(deletion) {
            let mut row = RevokedHolder { accessor: Some(accessor), ..common.clone() };
            if let Some(elsewhere) = elsewhere
                && !before.is_local_token(accessor)
            {
                row.add(elsewhere);
            }
            self.revoke(holder(accessor), &row);
            self.state.holdings.remove(&accessor);
        }
    }

    /// Revokes the tokens of a replaced machine that its successor has not kept. The records of their leaves stay, so that
    /// a later removal of the machine still closes their connections.
    pub(super) fn revoke_replaced(&mut self, node: &NodeName, replaced: &Machine) {
        if !self.state.has_revocation_rows() || !StateView::untracked(&self.state).resolve(&REVOKE_ON_DELETE).value {
            return;
        }

        let roots = Vec::from_iter(KnownRoots::of(&self.state).trusted);
        let common =
            RevokedHolder { subject: format!("machine {node}"), at: self.at, roots, ..RevokedHolder::default() };
        for accessor in replaced.service_tokens.values().chain([&replaced.agent_token]) {
            if !self.state.acl.tokens.contains_key(accessor) {
                self.revoke(holder(*accessor), &RevokedHolder { accessor: Some(*accessor), ..common.clone() });
            }
        }
    }

    /// Stores a revocation that does not come from the primary.
    fn revoke(&mut self, holder: Holder, row: &RevokedHolder) {
        if self.merge_revocation(holder, row) {
            self.await_delivery(holder);
        }
    }

    /// Stores the primary's version of a row. If this datacenter knows more, the primary has to learn that.
    pub(super) fn copy_revocation(&mut self, holder: Holder, row: &RevokedHolder) {
        self.merge_revocation(holder, row);

        let table = &mut self.state.revoked_holders;
        let has_more = table.rows.get(&holder).is_some_and(|stored| row.merged(stored) != *row);
        if has_more {
            self.await_delivery(holder);
        } else {
            table.undelivered.remove(&holder);
        }
    }

    /// Notes that the primary lacks a row.
    pub(super) fn await_delivery(&mut self, holder: Holder) {
        let is_live = self.state.revoked_holders.rows.get(&holder).is_some_and(|row| row.until > self.at);
        if is_live && self.state.is_secondary() {
            self.state.revoked_holders.undelivered.entry(holder).or_insert(self.at);
        }
    }

    /// Adds a row, and the leaves that this datacenter has issued to its token, to the stored row. Returns whether that
    /// has changed. A token without valid leaves needs no row.
    fn merge_revocation(&mut self, holder: Holder, row: &RevokedHolder) -> bool {
        let stored = self.state.revoked_holders.rows.get(&holder).map(|stored| &**stored);
        let mut merged = stored.unwrap_or(row).merged(row);
        if stored == Some(&merged) {
            return false;
        }

        if let Some(accessor) = merged.accessor
            && self.state.holdings.contains_key(&accessor)
        {
            merged.add(&self.state.issued_to(&[accessor]));
        }
        if merged.until <= self.at || KnownRoots::of(&self.state).have_ended(&merged) {
            return false;
        }

        self.set_revocation(holder, Some(merged));
        true
    }

    fn set_revocation(&mut self, holder: Holder, row: Option<RevokedHolder>) {
        for topic in self.state.revoked_holders.set(holder, row.map(Arc::new)) {
            self.touch_revoked(topic);
        }
    }

    fn touch_revoked(&mut self, topic: RevokedTopic) {
        self.state.revoked_holders.touched.insert(topic, self.index);
        self.touch(Topic::Revoked(topic));
    }

    pub(super) fn import_revocation(
        &mut self,
        peer: &str,
        holder: Holder,
        row: &RevokedHolder,
    ) -> Result<(), ApplyError> {
        if row.until <= self.at || self.state.has_revocation_of_peer(peer, holder, row) {
            return Ok(());
        }

        let rows = &mut self.state.revoked_holders.of_peers.entry(peer.to_owned()).or_default().rows;
        let stored = rows.entry(holder).or_default();
        *stored = Arc::new(stored.merged(&row.for_peer()));
        if rows.len() > PEER_ROWS_MAX {
            return Err(ApplyError::Refused(format!("the peer {peer:?} has more than {PEER_ROWS_MAX} revocations")));
        }
        self.touch_revoked(RevokedTopic::Peers);
        Ok(())
    }

    pub(super) fn set_revoked_through(&mut self, peer: &str, index: u64) {
        self.state.revoked_holders.of_peers.entry(peer.to_owned()).or_default().through = index;
        self.touch_revoked(RevokedTopic::Peers);
    }

    pub(super) fn remove_revocations_of(&mut self, peer: &str) {
        if self.state.revoked_holders.of_peers.remove(peer).is_some() {
            self.touch_revoked(RevokedTopic::Peers);
        }
    }

    fn sweep_holders(&mut self) {
        let now = self.at;
        let ended = |rows: &Holders| -> Vec<Holder> {
            rows.iter().filter(|(_, row)| row.until <= now).map(|(holder, _)| *holder).collect()
        };

        for holder in ended(&self.state.revoked_holders.rows) {
            self.set_revocation(holder, None);
        }
        for (peer, mut stored) in self.state.revoked_holders.of_peers.clone() {
            for holder in ended(&stored.rows) {
                stored.rows.remove(&holder);
                self.touch_revoked(RevokedTopic::Peers);
            }
            self.state.revoked_holders.of_peers.insert(peer, stored);
        }
        for accessor in Vec::from_iter(self.state.ended_holdings(now)) {
            self.state.holdings.remove(&accessor);
        }
    }

    /// After a restore, keeps the revocations of the replaced state, and adds those of the snapshot.
    pub(super) fn keep_revoked_holders(&mut self, former: &State) {
        let restored = std::mem::replace(&mut self.state.revoked_holders, former.revoked_holders.clone());
        for (holder, row) in &restored.rows {
            self.revoke(*holder, row);
        }

        // Only a cluster that takes the place of a lost one gets the snapshot's peers.
        for (peer, stored) in restored.of_peers {
            if former.peer(&peer).is_none() && self.state.peer(&peer).is_some() {
                self.state.revoked_holders.of_peers.insert(peer, stored);
                self.touch_revoked(RevokedTopic::Peers);
            }
        }
    }

    /// Updates what follows from new roots and revocations. Compares the states before and after the command, so that no
    /// kind of command can be missed.
    pub(super) fn update_revoked_holders(&mut self, before: &State) {
        if !self.state.has_revocation_rows() {
            return;
        }

        let is_upgrade = !before.has_revocation_rows();
        if is_upgrade && self.state.place().is_some() {
            self.touch(Topic::Datacenters);
        }
        if is_upgrade && !self.state.federation.peerings.is_empty() {
            // Like the streams between datacenters, those of peers now begin to carry rows.
            self.touch(Topic::Peerings);
        }

        if is_upgrade || self.touched.contains(&Topic::Ca) || self.touched.contains(&Topic::Everything) {
            self.move_listed_holders();
            self.end_with_roots(before);
        }
        if self.touched.contains(&OWN_REVOCATIONS) || self.touched.contains(&PEER_REVOCATIONS) {
            self.close_connections(before, Closes::Tcp);
            self.close_connections(before, Closes::All);
        }
    }

    /// Turns the holders in the CA's list into rows. A secondary also keeps the list, which is a copy of its primary's.
    fn move_listed_holders(&mut self) {
        let mut listed = rows_of_list(StateView::untracked(&self.state).revoked());
        if listed.is_empty() {
            return;
        }

        listed.retain(|(holder, row)| {
            self.state.revoked_holders.rows.get(holder).is_none_or(|stored| stored.until < row.until)
        });
        let roots = Vec::from_iter(KnownRoots::of(&self.state).trusted);
        for (holder, row) in listed {
            self.merge_revocation(holder, &RevokedHolder { roots: roots.clone(), ..row });
        }

        if !self.state.is_secondary()
            && let Some(ca) = &mut self.state.ca
        {
            Arc::make_mut(&mut ca.value).revoked.retain(|key, _| Holder::parse(key).is_none());
            ca.modify_index = self.index;
            self.touch(Topic::Ca);
        }
    }

    fn end_with_roots(&mut self, before: &State) {
        let roots = KnownRoots::of(&self.state);
        if KnownRoots::of(before).trusted.is_subset(&roots.trusted) {
            return;
        }

        let until = self.at.plus(AFTER_ROOT);
        for (holder, row) in self.state.revoked_holders.rows.clone() {
            if row.until > until && roots.have_ended(&row) {
                self.set_revocation(holder, Some(RevokedHolder { until, ..RevokedHolder::clone(&row) }));
                self.state.revoked_holders.undelivered.remove(&holder);
            }
        }
    }

    /// Makes Envoy close the connections to the services that admit a holder whose row newly asks for `closes`.
    fn close_connections(&mut self, before: &State, closes: Closes) {
        let table = &self.state.revoked_holders;
        let own = closing(&before.revoked_holders.rows, &table.rows, closes);
        let callers = Vec::from_iter(BTreeSet::from_iter(own.iter().flat_map(|row| &row.services)));

        let none = Holders::new();
        let mut peers = BTreeSet::new();
        for (peer, stored) in &table.of_peers {
            let former = before.revoked_holders.of_peers.get(peer).map_or(&none, |former| &former.rows);
            if !closing(former, &stored.rows, closes).is_empty() {
                peers.insert(peer.clone());
            }
        }
        if callers.is_empty() && peers.is_empty() {
            return;
        }

        let view = StateView::untracked(&self.state);
        let mut reachable = callable_services(&view);
        reachable.retain(|service| {
            admits_any(&view, service, &callers) || view.consumers_of(service).iter().any(|peer| peers.contains(peer))
        });

        for service in reachable {
            if closes == Closes::All {
                self.state.revoked_callers.insert(service, self.index);
                self.touch(Topic::Intentions(WILDCARD.into()));
            } else {
                // The same happens to a TCP service when an intention denies one of its callers.
                self.state.revocations.insert(service.clone(), self.index);
                self.touch(Topic::Intentions(service));
            }
        }
    }
}

/// The rows that ask for `closes`, and did not do so for the same services before.
fn closing(older: &Holders, newer: &Holders, closes: Closes) -> Vec<Arc<RevokedHolder>> {
    let mut rows = Vec::new();
    for (_, former, row) in differences(older, newer) {
        if let Some(row) = row
            && row.closes == closes
            && former.is_none_or(|former| former.closes != closes || former.services != row.services)
        {
            rows.push(Arc::clone(row));
        }
    }
    rows
}
