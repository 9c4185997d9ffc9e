//! Stores and removes other datacenters, join tokens, and the place of this datacenter in its federation.

use std::sync::Arc;

use weft_model::acl::{AclOp, SecretHash};
use weft_model::config_entry::{Grant, Kind};
use weft_model::datacenter::{Federation, FederationOp, JOIN_TOKENS_MAX, JoinGrant, OTHERS_MAX, OtherDatacenter};
use weft_model::mutant::{self, Mutant};
use weft_model::replication::{Feed, Origin};
use weft_model::revocation::{Deletion, RevocationOp};
use weft_model::{ApplyError, Command, Datacenter, Reply, Topic};

use super::Txn;
use crate::{JoinTokenError, JoinTokenFault, StateView};

impl Txn {
    pub(super) fn federation(&mut self, op: &FederationOp) -> Result<Reply, ApplyError> {
        match op {
            FederationOp::Add(other) => self.datacenter_set(other)?,
            FederationOp::Update(other) if self.state.federation.datacenters.contains_key(&other.name) => {
                self.datacenter_set(other)?;
            }
            FederationOp::Update(_) => {}
            FederationOp::Forget(name) => self.datacenter_forget(name),
            FederationOp::Set { federation, expected } => self.federation_set(federation, expected.as_ref())?,
            FederationOp::Invite { secret, grant } => self.invite(*secret, grant)?,
            FederationOp::Redeem { secret, datacenter } => self.redeem(secret, datacenter)?,
            FederationOp::DropSetAside => {
                self.state.federation.set_aside.clear();
                self.touch(Topic::Replication);
            }
            FederationOp::Replicate(replication) => self.replicate(replication)?,
            FederationOp::Peering(op) => self.peering(op)?,
            FederationOp::CaughtUp(feed) => self.stop_awaiting(feed),
            FederationOp::CancelRebuild => self.cancel_rebuild()?,
            FederationOp::KeepRevived => self.state.recovery.revived.clear(),
            FederationOp::Detach(op) => self.detach(op)?,
        }
        Ok(Reply::Done)
    }

    /// Refuses a write to data that another datacenter owns, or is about to own: a secondary only copies the primary's
    /// data, and a primary that is handing over its role accepts no more changes to them.
    pub(super) fn check_owner(&self, command: &Command) -> Result<(), ApplyError> {
        // `place` is this datacenter's role in its federation. An independent datacenter has none.
        let Some(place) = self.state.place() else { return Ok(()) };

        // Each datacenter removes its copy of an ended grant, so that the grant also ends without the primary.
        if let Command::ConfigDelete { kind: Kind::Grant, name, .. } = command
            && StateView::untracked(&self.state).document::<Grant>(name).is_none_or(|grant| grant.end() <= self.at)
        {
            return Ok(());
        }

        let is_for_primary = self.state.is_for_primary(command);
        if is_for_primary && place.is_secondary() && !mutant::active(Mutant::CopyAcceptsWrites) {
            return Err(ApplyError::Refused(format!(
                "datacenter {} has only a copy of this data: write it in the primary datacenter, {}",
                place.own, place.primary
            )));
        }

        // Every datacenter has these commands, but in the primary they change rows that secondaries copy.
        let changes_copies = matches!(command, Command::CaUpdate { .. } | Command::RestoreCommit { .. })
            || matches!(command, Command::Acl(op) if deletes_method(op));
        if let Some(successor) = &place.successor
            && (is_for_primary || changes_copies)
        {
            return Err(ApplyError::Refused(format!(
                "datacenter {successor} is becoming the primary: try again, or cancel the promotion with `weft \
                 datacenter promote {}`",
                place.own
            )));
        }
        Ok(())
    }

    fn datacenter_set(&mut self, other: &OtherDatacenter) -> Result<(), ApplyError> {
        let known = &self.state.federation.datacenters;
        match known.get(&other.name) {
            Some(former) if former.cluster != other.cluster && !other.succeeds(former) => {
                Err(ApplyError::Refused(format!(
                    "datacenter {0} is already known with another cluster: give the new one another name, or remove the old \
                 one with `weft datacenter forget {0}`",
                    other.name
                )))
            }
            None if known.len() >= OTHERS_MAX => {
                Err(ApplyError::Refused(format!("there are {OTHERS_MAX} other datacenters already")))
            }
            Some(_) | None => {
                self.put_datacenter(other);
                Ok(())
            }
        }
    }

    /// Stores a datacenter, unless the state has this or a newer description of the same cluster.
    pub(super) fn put_datacenter(&mut self, other: &OtherDatacenter) {
        let other = &self.state.as_registered(other);
        let known = &mut self.state.federation.datacenters;
        if known.get(&other.name).is_some_and(|former| other.succeeds(former)) {
            // The cursor is an index in the log of the lost cluster.
            self.state.federation.cursors.remove(&Feed::Primary(other.name.clone()));
        }
        if known.get(&other.name).is_none_or(|former| former.cluster != other.cluster || other.replaces(former)) {
            Arc::make_mut(known).insert(other.name.clone(), other.clone());
            self.touch(Topic::Datacenters);
        }
    }

    pub(super) fn datacenter_forget(&mut self, name: &Datacenter) {
        if self.state.federation.datacenters.contains_key(name) {
            let removed = Arc::make_mut(&mut self.state.federation.datacenters).remove(name);
            self.state.record_forgotten(removed.unwrap_or_default().cluster);
            self.state.federation.cursors.remove(&Feed::Primary(name.clone()));
            self.stop_awaiting(&Feed::Primary(name.clone()));
            self.retain_grants(|grant| grant.used_by.is_none() || grant.datacenter != *name);
            self.remove_imported(&Origin::Datacenter(name.clone()));
            self.state.federation.released.remove(name);
            if let Some(detachment) = &mut self.state.federation.detachment {
                detachment.former_primary.take_if(|primary| primary == name);
            }
            self.touch(Topic::Datacenters);
        }
    }

    /// Makes a rebuilt cluster a mere copy of its original. Without the time of the rebuild, peers would mistake it for
    /// the original, so its peerings end, on this side only.
    fn cancel_rebuild(&mut self) -> Result<(), ApplyError> {
        for (name, _) in std::mem::take(&mut self.state.federation.peerings) {
            self.remove_imported(&Origin::Peer(name));
        }
        self.state.recovery.awaited.clear();
        self.touch(Topic::Peerings);
        self.state.recovery.rebuilt.take().map(drop).ok_or(ApplyError::Stale)
    }

    /// Stops waiting for a feed after a rebuild. Once a secondary has its primary's rows, it waits for no other
    /// possible primary.
    pub(super) fn stop_awaiting(&mut self, feed: &Feed) {
        let is_copy = self.state.place().is_some_and(|place| *feed == Feed::Primary(place.primary.clone()));
        let is_open = |other: &&Feed| *other != feed && !(is_copy && matches!(other, Feed::Primary(_)));
        self.state.recovery.awaited = self.state.awaited().filter(is_open).cloned().collect();
    }

    /// Sets this datacenter's role in its federation (`place`), if it still has the `expected` one; `None` stands for
    /// an independent datacenter. A change of the primary discards the replication cursor, the copy of the previous
    /// primary's roots, and the join tokens.
    fn federation_set(&mut self, federation: &Federation, expected: Option<&Federation>) -> Result<(), ApplyError> {
        if self.state.place() != expected {
            return Err(ApplyError::Stale);
        }

        if expected.is_none() || federation.successor.is_some() {
            self.state.check_no_detachment().map_err(ApplyError::refused)?;
        }

        let tables = &mut self.state.federation;
        if federation.is_secondary() && (expected.is_none() || federation.epoch == 0) {
            tables.detachment = None;
        }
        if let Some(former) = expected.filter(|former| former.primary != federation.primary) {
            tables.cursors.remove(&Feed::Primary(former.primary.clone()));
            tables.primary_roots = None;
            tables.join_tokens.clear();
        }

        if expected.is_none() {
            // An independent datacenter may know members of other federations. They do not join this one.
            for other in Arc::make_mut(&mut tables.datacenters).values_mut() {
                if other.primary != federation.primary {
                    other.primary = Datacenter::default();
                }
            }
        }

        tables.place = Some(federation.clone());
        self.touch(Topic::Datacenters);
        self.touch(Topic::Replication);
        Ok(())
    }

    fn invite(&mut self, secret: SecretHash, grant: &JoinGrant) -> Result<(), ApplyError> {
        let now = self.at;
        self.retain_grants(|grant| grant.used_by.is_some() || grant.expires > now);
        let tokens = &mut self.state.federation.join_tokens;
        if tokens.values().filter(|grant| grant.used_by.is_none()).count() >= JOIN_TOKENS_MAX {
            return Err(ApplyError::Refused(format!(
                "there are {JOIN_TOKENS_MAX} unused join tokens already: use one, or wait until one has expired"
            )));
        }
        tokens.insert(secret, grant.clone());
        self.touch(Topic::Replication);
        Ok(())
    }

    pub(super) fn retain_grants(&mut self, keeps: impl Fn(&JoinGrant) -> bool) {
        let tokens = &mut self.state.federation.join_tokens;
        *tokens = tokens.clone().into_iter().filter(|(_, grant)| keeps(grant)).collect();
    }

    fn redeem(&mut self, secret: &SecretHash, other: &OtherDatacenter) -> Result<(), ApplyError> {
        self.state.check_join_token(secret, &other.name, self.at).map_err(ApplyError::refused)?;
        if let Some(grant) = self.state.federation.join_tokens.get_mut(secret) {
            grant.used_by = Some(other.cluster.clone());
        }
        self.touch(Topic::Replication);
        self.datacenter_set(other)
    }
}

impl crate::State {
    /// The secret hash of the join token with which a datacenter has joined.
    #[must_use]
    pub fn token_used_by(&self, other: &OtherDatacenter) -> Option<SecretHash> {
        let is_used =
            |grant: &JoinGrant| grant.datacenter == other.name && grant.used_by.as_ref() == Some(&other.cluster);
        self.federation.join_tokens.iter().find(|(_, grant)| is_used(grant)).map(|(secret, _)| *secret)
    }

    /// Checks that the join token with this secret lets a datacenter join.
    ///
    /// # Errors
    /// The token is unknown, used, expired, or for another datacenter. The text says what to do.
    pub fn check_join_token(
        &self,
        secret: &SecretHash,
        datacenter: &Datacenter,
        now: weft_model::Timestamp,
    ) -> Result<(), JoinTokenError> {
        let fault = match self.federation.join_tokens.get(secret) {
            Some(grant) if grant.used_by.is_some() => JoinTokenFault::Used,
            Some(grant) if grant.expires <= now => JoinTokenFault::Expired,
            Some(grant) if grant.datacenter != *datacenter => JoinTokenFault::OtherDatacenter(grant.datacenter.clone()),
            Some(_) => return Ok(()),
            None => JoinTokenFault::Unknown,
        };
        Err(JoinTokenError { datacenter: datacenter.clone(), fault })
    }
}

fn deletes_method(op: &AclOp) -> bool {
    if let AclOp::Revocation(op) = op {
        return matches!(**op, RevocationOp::Delete { deletion: Deletion::AuthMethod(_), .. });
    }
    matches!(op, AclOp::MethodDelete(_))
}
