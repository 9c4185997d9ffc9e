//! Writes copies of the rows of other clusters. Copies are not validated again: their source has validated its own
//! state, and half of a change must not be refused.

use std::sync::Arc;

use weft_model::catalog::Indexed;
use weft_model::config_entry::ConfigEntry;
use weft_model::feature::{CONDITIONS, SEALED_ENTRIES};
use weft_model::mutant::{self, Mutant};
use weft_model::replication::{Change, Cursor, Feed, ImportedInstance, Listing, Origin, Replication, Row, RowKey};
use weft_model::{ApplyError, Datacenter, Topic};

use super::Txn;
use crate::federation::ImportedKey;
use crate::recovery::Revives;

impl Txn {
    /// Applies a batch of changes from another cluster, and advances the cursor of its feed (replication stream). The
    /// batch is refused as stale unless it continues exactly at that cursor, and this cluster still copies the feed.
    pub(super) fn replicate(&mut self, replication: &Replication) -> Result<(), ApplyError> {
        let Replication { feed, after, source_index, changes } = replication;
        let cursor = self.state.cursor(feed);
        if cursor.written_at != *after || !self.has_feed(feed) {
            return Err(ApplyError::Stale);
        }

        // Mutant M22, a deliberate bug for tests: the rows of every eighth command are lost, and its cursor is written.
        let is_lost =
            mutant::active(Mutant::CursorWithoutRows) && cursor.source_index > 0 && self.index.is_multiple_of(8);
        let changes = if is_lost { &[] } else { &changes[..] };

        match feed {
            Feed::Primary(primary) => {
                // The first copy saves the local rows that it overwrites in `set_aside`. A secondary that was rebuilt
                // from a snapshot also starts at index 0, but its rows are only an old copy of the primary's.
                let has_old_copy =
                    self.state.recovery.awaited.contains(feed) && self.state.federation.primary_roots.is_some();
                let is_first_copy = cursor.source_index == 0 && !has_old_copy;
                self.copy_from_primary(primary, changes, is_first_copy)?;
            }
            Feed::Instances(origin) => {
                for change in changes {
                    self.import(origin, change)?;
                }
            }
        }

        // `None`: further batches are needed before the copy reaches a new index of the source.
        let source_index = source_index.unwrap_or(cursor.source_index);
        self.state.federation.cursors.insert(feed.clone(), Cursor { written_at: self.index, source_index });
        if matches!(feed, Feed::Primary(_)) {
            self.touch(Topic::Replication);
        }
        Ok(())
    }

    /// Applies changes from the primary. The first copy overwrites this datacenter's own rows, so they are set aside.
    fn copy_from_primary(
        &mut self,
        primary: &Datacenter,
        changes: &[Change],
        is_first_copy: bool,
    ) -> Result<(), ApplyError> {
        if is_first_copy {
            let is_rebuilt =
                self.state.federation.datacenters.get(primary).is_some_and(|other| other.rebuilt.is_some());
            self.revives = if is_rebuilt { Revives::DeletedNames } else { Revives::Deleted };
        }

        for change in changes {
            if is_first_copy {
                self.set_aside(change);
            }
            self.copy(primary, change)?;
        }
        Ok(())
    }

    /// Whether this cluster still copies a feed. A command can arrive after its source was removed.
    fn has_feed(&self, feed: &Feed) -> bool {
        match feed {
            Feed::Primary(primary) => {
                self.state.place().is_some_and(|place| place.is_secondary() && place.primary == *primary)
            }
            Feed::Instances(Origin::Datacenter(name)) => self.state.federation.datacenters.contains_key(name),
            Feed::Instances(Origin::Peer(name)) => self.state.peer(name).is_some(),
        }
    }

    /// Saves a local row in `federation.set_aside` before the first replication from the primary replaces or removes
    /// it. A row whose content stays the same is not saved; private keys are compared by their digests.
    fn set_aside(&mut self, change: &Change) {
        let key = change.key();
        let state = &self.state;
        let local = match &key {
            RowKey::Entry(kind, name) => state.config.get(&(*kind, name.clone())).cloned().map(Row::Entry),
            RowKey::Policy(id) => state.acl.policies.get(id).cloned().map(Row::Policy),
            RowKey::Role(id) => state.acl.roles.get(id).cloned().map(Row::Role),
            RowKey::Token(accessor) => state.acl.tokens.get(accessor).cloned().map(Row::Token),
            RowKey::DefaultPolicy
            | RowKey::Roots
            | RowKey::Datacenter(_)
            | RowKey::Instance(..)
            | RowKey::Peer
            | RowKey::Revocation(_)
            | RowKey::RevokedThrough
            | RowKey::HistoryFloor => None,
        };
        let Some(local) = local else { return };

        let is_unchanged = match (&local, change) {
            (Row::Entry(local), Change::Set(Row::Entry(new))) => {
                state.without_key(local).value == state.without_key(new).value
            }
            (Row::Policy(local), Change::Set(Row::Policy(new))) => local.value == new.value,
            (Row::Role(local), Change::Set(Row::Role(new))) => local.value == new.value,
            (Row::Token(local), Change::Set(Row::Token(new))) => local.value == new.value,
            _ => false,
        };
        if !is_unchanged {
            let local = self.as_set_aside(local);
            self.state.federation.set_aside.push_back(local);
        }
    }

    /// Removes the private keys from the rows that were set aside below the feature level [`SEALED_ENTRIES`].
    pub(super) fn drop_keys_set_aside(&mut self) {
        let rows = std::mem::take(&mut self.state.federation.set_aside);
        self.state.federation.set_aside = rows.into_iter().map(|row| self.as_set_aside(row)).collect();
    }

    /// A row without its private key, which no read of rows that were set aside returns.
    fn as_set_aside(&self, row: Row) -> Row {
        if let Row::Entry(entry) = &row
            && self.state.level >= SEALED_ENTRIES
        {
            return Row::Entry(self.state.without_key(entry));
        }
        row
    }

    /// Applies one change from the primary to the matching table. Instances and peers belong to other feeds, and are
    /// refused.
    pub(super) fn copy(&mut self, primary: &Datacenter, change: &Change) -> Result<(), ApplyError> {
        // The primary's list of secondaries contains this datacenter, and says nothing about the primary itself.
        let own_name = self.state.place().map(|place| place.own.clone());
        let is_other = |name: &Datacenter| name != primary && Some(name) != own_name.as_ref();

        match change {
            Change::Set(Row::Entry(entry)) => self.copy_config(entry),
            Change::Remove(RowKey::Entry(kind, name)) => self.remove_config(*kind, name),
            Change::Set(Row::Policy(policy)) => self.copy_policy(policy),
            Change::Remove(RowKey::Policy(id)) => self.remove_policy(*id),
            Change::Set(Row::Role(role)) => self.copy_role(role),
            Change::Remove(RowKey::Role(id)) => self.role_delete(*id),
            Change::Set(Row::Token(token)) => self.copy_token(token),
            Change::Remove(RowKey::Token(accessor)) => self.remove_token(*accessor),
            Change::Set(Row::DefaultPolicy(policy)) => {
                self.default_policy_set(*policy, None);
            }
            Change::Set(Row::Roots(roots)) => self.state.federation.primary_roots = Some(Arc::clone(roots)),
            Change::Set(Row::Datacenter(other)) if is_other(&other.name) => self.put_datacenter(other),
            Change::Remove(RowKey::Datacenter(name)) if is_other(name) => self.datacenter_forget(name),
            Change::Set(Row::Revocation(holder, row)) => self.copy_revocation(*holder, row),
            // Nothing undoes a revocation. A primary that was rebuilt or promoted without it gets it from here.
            Change::Remove(RowKey::Revocation(holder)) => self.await_delivery(*holder),
            Change::Set(Row::HistoryFloor(time)) => self.state.drop_copied_revisions(*time),

            // Ignore rows about this datacenter or the primary, and keep the last default policy and roots.
            Change::Set(Row::Datacenter(_))
            | Change::Remove(RowKey::Datacenter(_) | RowKey::DefaultPolicy | RowKey::Roots | RowKey::HistoryFloor) => {}
            Change::Set(Row::Instance(..) | Row::Peer(_) | Row::RevokedThrough(_))
            | Change::Remove(RowKey::Instance(..) | RowKey::Peer | RowKey::RevokedThrough) => {
                return Err(foreign(change));
            }
        }
        Ok(())
    }

    fn copy_config(&mut self, entry: &Indexed<ConfigEntry>) {
        let kind = entry.value.kind();
        let name = entry.value.name();
        self.put_config((*entry.value).clone());
        // Gateways have to learn of a route of which only the age has changed.
        if kind.is_ordered_by_age() && self.state.level >= CONDITIONS {
            self.set_create_index(kind, name, entry.create_index);
        }
        self.state.config.insert((kind, name.to_owned()), entry.clone());
    }

    fn import(&mut self, origin: &Origin, change: &Change) -> Result<(), ApplyError> {
        if let (Origin::Peer(name), Change::Set(Row::Peer(cluster))) = (origin, change) {
            return self.describe_peer(name, cluster);
        }
        if let (Origin::Peer(name), Change::Set(Row::Revocation(holder, row))) = (origin, change) {
            return self.import_revocation(name, *holder, row);
        }
        if let (Origin::Peer(name), Change::Set(Row::RevokedThrough(index))) = (origin, change) {
            self.set_revoked_through(name, *index);
            return Ok(());
        }

        let RowKey::Instance(listing, node, id) = change.key() else { return Err(foreign(change)) };
        let instance = if let Change::Set(Row::Instance(_, instance)) = change { Some(instance) } else { None };
        self.put_imported((origin.clone(), listing, node, id), instance);
        Ok(())
    }

    fn put_imported(&mut self, key: ImportedKey, instance: Option<&ImportedInstance>) {
        let imported = &mut self.state.federation.imported;
        let former = imported.get(&key);
        if former.map(|former| &*former.value) == instance {
            return;
        }
        let create_index = former.map_or(self.index, |former| former.create_index);
        let origin = key.0.clone();
        let listing = key.1.clone();
        match instance.cloned().map(Arc::new) {
            Some(value) => imported.insert(key, Indexed { value, create_index, modify_index: self.index }),
            None => imported.remove(&key),
        };
        self.touch(Topic::Imported(origin.clone(), listing));
        self.touch(Topic::Imports(origin));
    }

    /// Removes the copies of all instances of another cluster, with their cursor.
    pub(super) fn remove_imported(&mut self, origin: &Origin) {
        if let Origin::Peer(name) = origin {
            self.remove_revocations_of(name);
        }
        self.stop_awaiting(&Feed::Instances(origin.clone()));
        let rows = self.state.federation.imported_from(origin, &Listing::MeshGateways);
        for key in rows.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.put_imported(key, None);
        }
        self.state.federation.cursors.remove(&Feed::Instances(origin.clone()));
    }
}

fn foreign(change: &Change) -> ApplyError {
    ApplyError::Refused(format!("the row {:?} does not belong to its feed", change.key()))
}
