//! Snapshot restore: replaces the whole state. Log indexes continue, so everything restored and everything removed gets
//! the index of the restore's log entry.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use uuid::Uuid;
use weft_model::catalog::Indexed;
use weft_model::datacenter::OtherDatacenter;
use weft_model::feature::{DEFAULT_POLICY, ENTRY_ADDITIONS, RECOVERY, REVISIONS};
use weft_model::mutant::{self, Mutant};
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;
use crate::lock_delay::LockDelay;
use crate::pending_restore::PendingRestore;
use crate::recovery::Revives;
use crate::replication::reconcile;
use crate::state::State;

impl Txn {
    pub(super) fn restore_chunk(&mut self, id: Uuid, seq: u32, bytes: &Bytes) -> Result<Reply, ApplyError> {
        let staged = PendingRestore::with(self.state.staged.take(), id, seq, bytes).map_err(ApplyError::Refused)?;
        self.state.staged = Some(staged);
        Ok(Reply::Done)
    }

    pub(super) fn restore_commit(&mut self, id: Uuid, chunks: u32, sha256: &[u8; 32]) -> Result<Reply, ApplyError> {
        let staged = self.state.staged.take();
        let missing = || ApplyError::Refused("no restore is in progress: start the restore again".into());
        let bytes = staged.ok_or_else(missing)?.complete(id, chunks, sha256).map_err(ApplyError::Refused)?;
        let restored = State::decode(&bytes).map_err(|error| ApplyError::Refused(error.to_string()))?;
        drop(bytes);
        // At feature level 0, accept every snapshot: older servers, which know no levels, do so too, and all servers
        // must decide alike.
        if self.state.level > 0 && restored.level > self.state.level {
            return Err(ApplyError::Refused(format!(
                "the snapshot has feature level {}, but the cluster has only {}: upgrade all servers first",
                restored.level, self.state.level
            )));
        }
        self.check_trust_domain(&restored)?;
        self.replace_with(restored)?;
        Ok(Reply::Done)
    }

    /// Refuses a snapshot that would give all datacenters of a federation another trust domain.
    fn check_trust_domain(&self, restored: &State) -> Result<(), ApplyError> {
        let domain = |state: &State| state.ca.as_ref().map(|ca| ca.value.trust_domain.clone());
        let has_secondaries = self.state.federation.datacenters.values().any(OtherDatacenter::is_member);
        if self.state.place().is_none()
            || self.state.is_secondary()
            || !has_secondaries
            || domain(restored) == domain(&self.state)
        {
            return Ok(());
        }
        Err(ApplyError::Refused(
            "the snapshot has another trust domain than the secondaries of this datacenter: restore a snapshot of this \
             federation, or remove the secondaries with `weft datacenter forget`"
                .into(),
        ))
    }

    fn replace_with(&mut self, mut restored: State) -> Result<(), ApplyError> {
        let index = self.index;
        let former = &self.state;
        let recovers = former.level >= RECOVERY;
        let is_own = recovers && former.is_source_of(&restored);
        let takes_place =
            recovers && !is_own && former.takes_place_of(&restored) && !mutant::active(Mutant::RebuildDropsRelations);
        // A cluster with entries of its own keeps its history, in which the restore can be rolled back.
        let has_own_entries = former.config.keys().any(|key| !restored.config.contains_key(key));
        if !recovers || is_own || has_own_entries || former.has_relations() {
            restored.history = None;
        }
        if recovers && !is_own {
            restored.renumber_policy(index);
        }
        if !mutant::active(Mutant::RestoreResetsIndex) {
            restored.move_to(index, former);
        }
        // A snapshot restore keeps the values that belong to the cluster: the feature level, the timekeeper, serial
        // numbers, answered requests and retired servers.
        restored.level = former.level;
        restored.keeper = former.keeper;
        restored.serial = restored.serial.max(former.serial);
        restored.requests.add(&former.requests);
        restored.retired = former.retired.clone();
        restored.staged = None;
        // A join token that is unused in the snapshot may have been used since.
        restored.acl.machine_grants = former.acl.machine_grants.clone();
        // A trial is about the policy from which it was made, and its counts are in no snapshot.
        (restored.trial, restored.further_trials) = Default::default();
        // Other indexes of cuts and revocations would close connections.
        restored.cuts = former.cuts.clone();
        restored.revocations = former.revocations.clone();
        // If the restored snapshot has no default intention policy, keep the one of the cluster: without any, each
        // server would use its own configuration, and these may differ. Below the feature level `DEFAULT_POLICY`,
        // always keep it, because older servers drop the snapshot's policy.
        let policy = restored.default_policy.take().filter(|_| former.level >= DEFAULT_POLICY);
        restored.default_policy = policy.as_ref().or(former.default_policy.as_ref()).map(|policy| at(policy, index));
        if former.level < ENTRY_ADDITIONS {
            // Older servers drop the keys of JWT providers. The leader fetches them again.
            restored.jwt_keys.clear();
        }
        if let Some(ca) = restored.ca.as_mut().filter(|_| former.level < REVISIONS) {
            // Older servers drop the key of a certificate request.
            Arc::make_mut(&mut ca.value).request_key = None;
        }
        // A snapshot restore keeps the user events of the cluster, and their Lamport times continue.
        restored.events = former.events.clone();
        restored.history = restored.history.or_else(|| former.history.clone());
        if takes_place {
            restored.take_place(former, index, self.at);
        } else {
            (restored.federation, restored.recovery) = (former.federation.clone(), former.recovery.clone());
        }
        if is_own {
            restored.keep_roots(former, self.at);
            self.revives = Revives::All;
        }
        restored.keep_revocations(former, self.at);
        let former = std::mem::replace(&mut self.state, restored);
        self.touch(Topic::Everything);
        if is_own {
            self.keep_machines(&former);
        }
        if former.level >= weft_model::feature::CAREFUL_RESTORES && !self.state.is_secondary() {
            self.hold_restored_canaries(&former, is_own);
        }
        if takes_place { Ok(()) } else { self.keep_copies(&former) }
    }

    /// Keeps what a secondary datacenter has from its primary, so that no deleted row returns with a snapshot.
    fn keep_copies(&mut self, former: &State) -> Result<(), ApplyError> {
        let Some(place) = former.place().filter(|place| place.is_secondary()) else { return Ok(()) };
        self.state.ca = former.ca.as_ref().map(|ca| at(ca, self.index));
        self.state.default_policy = former.default_policy.as_ref().map(|policy| at(policy, self.index));
        let changes = reconcile(self.state.table_rows(), former.table_rows());
        changes.iter().try_for_each(|change| self.copy(&place.primary, change))
    }
}

impl State {
    /// Sets the modify index of everything in the restored state to `index`, also of topics that exist only in
    /// `former`, the replaced state.
    fn move_to(&mut self, index: u64, former: &Self) {
        set_index(&mut self.nodes, index);
        set_index(&mut self.services, index);
        set_index(&mut self.checks, index);
        set_index(&mut self.config, index);
        set_index(&mut self.sessions, index);
        set_index(&mut self.kv.entries, index);
        set_index(&mut self.acl.tokens, index);
        set_index(&mut self.acl.policies, index);
        set_index(&mut self.acl.roles, index);
        set_index(&mut self.acl.methods, index);
        set_index(&mut self.acl.rules, index);
        self.acl.changed_at = index;
        set_index(&mut self.queries, index);
        set_index(&mut self.jwt_keys, index);
        self.ca = self.ca.as_ref().map(|ca| at(ca, index));
        self.autopilot = self.autopilot.as_ref().map(|config| at(config, index));
        let keys = self.delays.iter();
        self.delays = keys.map(|(key, delay)| (key.clone(), LockDelay { since: index, ..*delay })).collect();
        // The new `floor` replaces the KV tombstones of the restored state and of the replaced one.
        self.kv.graves = OrdMap::new();
        (self.kv.index, self.kv.floor) = (index, index);
        let gone = former.services.keys().map(|(node, id)| Topic::Instance(node.clone(), id.clone()));
        let topics = self.touched.keys().chain(former.touched.keys()).cloned().chain(gone);
        self.touched = topics.filter(|topic| self.has_row(topic)).map(|topic| (topic, index)).collect();
    }
}

pub(super) fn set_index<K: Clone + Ord, T: Clone>(table: &mut OrdMap<K, Indexed<T>>, index: u64) {
    *table = table.iter().map(|(key, stored)| (key.clone(), at(stored, index))).collect();
}

fn at<T>(stored: &Indexed<T>, index: u64) -> Indexed<T> {
    Indexed { value: Arc::clone(&stored.value), create_index: stored.create_index.min(index), modify_index: index }
}
