//! Snapshot restore: replaces the whole state. Log indexes continue, so everything restored and everything removed gets
//! the index of the restore's log entry.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;
use uuid::Uuid;
use weft_model::catalog::Indexed;
use weft_model::datacenter::OtherDatacenter;
use weft_model::feature::{DEFAULT_POLICY, ENTRY_ADDITIONS, PRUNING, RECOVERY, REMEMBERED_EDGES, REVISIONS};
use weft_model::mutant::{self, Mutant};
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;
use crate::edge_memory::EdgeMemory;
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

    /// Assembles the staged chunks into a snapshot, checks it, and replaces the state with it.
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
            || self.state.has_left_domain_of(restored)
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

    /// Replaces the state with a snapshot, except for the data that belong to the running cluster.
    fn replace_with(&mut self, mut restored: State) -> Result<(), ApplyError> {
        let index = self.index;
        let former = &self.state;

        // The snapshot comes from this cluster or its federation (`is_own`), or from another one (`is_foreign`). With
        // `takes_place`, this cluster succeeds the snapshot's lost cluster, and inherits its datacenters and peerings.
        // Below the feature level `RECOVERY`, all three are false.
        let supports_recovery = former.level >= RECOVERY;
        let is_own = supports_recovery && former.is_source_of(&restored);
        let is_before_detachment = former.has_left_domain_of(&restored);
        let is_foreign = supports_recovery && !is_own;
        let takes_place =
            is_foreign && former.takes_place_of(&restored) && !mutant::active(Mutant::RebuildDropsRelations);

        // Adopt the policy history of a foreign snapshot only if this cluster has no further config entries, and is
        // neither federated nor peered. Otherwise `keep_cluster_data` replaces `None` with this cluster's history, in
        // which the restore can be rolled back.
        let has_own_entries = former.config.keys().any(|key| !restored.config.contains_key(key));
        let adopts_history = is_foreign && !has_own_entries && !former.has_relations();
        if !adopts_history {
            restored.history = None;
        }

        // Fit the snapshot's indexes into this cluster's log.
        if is_foreign {
            restored.renumber_policy(index);
        }
        if !mutant::active(Mutant::RestoreResetsIndex) {
            restored.move_to(index, former);
        }

        // The successor of a lost cluster expects the same backup jobs. Any other cluster keeps its own records.
        if !takes_place {
            restored.backups.clear();
        }
        restored.backups.extend(former.backups.clone());

        restored.drop_data_above_level(former.level);
        restored.keep_cluster_data(former, index);
        if takes_place {
            restored.take_place(former, index, self.at);
        } else {
            restored.federation = former.federation.clone();
            restored.recovery = former.recovery.clone();
        }
        if is_own {
            // Keep trusting the CA roots that have signed since the snapshot, and have `record_deletions` list what the
            // restore brings back.
            restored.keep_roots(former, self.at);
            self.revives = Revives::All;
        }
        restored.keep_revocations(former, self.at);

        let former = std::mem::replace(&mut self.state, restored);
        self.touch(Topic::Everything);
        self.keep_revoked_holders(&former);

        // The remaining steps are ordinary writes to the restored state.
        self.drop_released_tokens(&former);
        if is_before_detachment {
            self.keep_global_tokens(&former);
        }
        if is_own {
            self.keep_machines(&former);
        } else {
            self.suspend_group_tokens();
        }
        if former.level >= weft_model::feature::CAREFUL_RESTORES && !self.state.is_secondary() {
            self.hold_restored_canaries(&former, is_own);
        }
        if !takes_place {
            // A secondary keeps its current CA and the rows replicated from the primary, instead of the snapshot's.
            self.keep_copies(&former)?;
        }
        Ok(())
    }

    /// Keeps what a secondary datacenter has from its primary, so that no deleted row returns with a snapshot.
    fn keep_copies(&mut self, former: &State) -> Result<(), ApplyError> {
        let Some(place) = former.place().filter(|place| place.is_secondary()) else { return Ok(()) };
        self.state.ca = former.ca.as_ref().map(|ca| modified_at(ca, self.index));
        self.state.default_policy = former.default_policy.as_ref().map(|policy| modified_at(policy, self.index));
        let changes = reconcile(self.state.table_rows(), former.table_rows());
        changes.iter().try_for_each(|change| self.copy(&place.primary, change))
    }
}

impl State {
    /// Removes what older servers drop when they decode a snapshot, so that all servers get the same state.
    fn drop_data_above_level(&mut self, level: u32) {
        if level < DEFAULT_POLICY {
            self.default_policy = None;
        }
        if level < REMEMBERED_EDGES {
            self.edge_memory = EdgeMemory::default();
        }
        if level < ENTRY_ADDITIONS {
            // The leader fetches these keys again.
            self.jwt_keys.clear();
        }
        if level < REVISIONS
            && let Some(ca) = &mut self.ca
        {
            Arc::make_mut(&mut ca.value).request_key = None;
        }
    }

    /// Copies into this restored state the data of the running cluster, `former`, that a restore must not turn back.
    fn keep_cluster_data(&mut self, former: &Self, index: u64) {
        self.level = former.level;
        self.keeper = former.keeper;
        self.serial = self.serial.max(former.serial);
        self.retired = former.retired.clone();
        self.retention = former.retention.clone();
        self.staged = None;
        self.edge_memory.keep(&former.edge_memory);

        // Answers are dropped in the order of their indexes, so those from a longer log would displace all new ones.
        if former.level >= PRUNING {
            self.requests = former.requests.clone();
        } else {
            self.requests.add(&former.requests);
        }

        // A join token that is unused in the snapshot may have been used since.
        self.acl.machine_grants = former.acl.machine_grants.clone();

        // Policy trials end: each applies only to the policy from which it started, and no snapshot has its counts.
        self.trial = None;
        self.further_trials = OrdMap::new();

        // Proxies would close their connections if these indexes changed.
        self.cuts = former.cuts.clone();
        self.revocations = former.revocations.clone();

        // Without a default intention policy, each server would use its own configuration, and these may differ.
        let policy = self.default_policy.as_ref().or(former.default_policy.as_ref());
        self.default_policy = policy.map(|policy| modified_at(policy, index));

        // The Lamport times of user events must continue.
        self.events = former.events.clone();

        if self.history.is_none() {
            self.history = former.history.clone();
        }
    }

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
        self.ca = self.ca.as_ref().map(|ca| modified_at(ca, index));
        self.autopilot = self.autopilot.as_ref().map(|config| modified_at(config, index));

        // Lock delays start again.
        let keys = self.delays.iter();
        self.delays = keys.map(|(key, delay)| (key.clone(), LockDelay { since: index, ..*delay })).collect();

        // The new `floor` replaces the KV tombstones of the restored state and of the replaced one.
        self.kv.graves = OrdMap::new();
        self.kv.index = index;
        self.kv.floor = index;

        // Readers of data that the restore removes must also see a higher index.
        let former_instances = former.services.keys().map(|(node, id)| Topic::Instance(node.clone(), id.clone()));
        let topics = self.touched.keys().chain(former.touched.keys()).cloned().chain(former_instances);
        self.touched = topics.filter(|topic| self.has_row(topic)).map(|topic| (topic, index)).collect();
    }
}

pub(super) fn set_index<K: Clone + Ord, T: Clone>(table: &mut OrdMap<K, Indexed<T>>, index: u64) {
    *table = table.iter().map(|(key, stored)| (key.clone(), modified_at(stored, index))).collect();
}

fn modified_at<T>(stored: &Indexed<T>, index: u64) -> Indexed<T> {
    Indexed { value: Arc::clone(&stored.value), create_index: stored.create_index.min(index), modify_index: index }
}
