//! Separates a secondary datacenter from its federation.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;
use weft_model::acl::{SecretHash, Token};
use weft_model::ca::CaState;
use weft_model::datacenter::{DetachOp, Detachment, Leave, OtherDatacenter};
use weft_model::replication::{Feed, Origin};
use weft_model::retirement::Retirement;
use weft_model::{ApplyError, Datacenter, Topic};

use super::Txn;
use crate::{DetachError, State, StateView};

impl Txn {
    pub(super) fn detach(&mut self, op: &DetachOp) -> Result<(), ApplyError> {
        match op {
            DetachOp::Release { secondary, tokens, drain } => self.release_secondary(secondary, tokens, *drain)?,
            DetachOp::Leave(leave) => self.leave_federation(leave)?,
            DetachOp::Remember { tokens } => self.state.federation.released_tokens.extend(tokens.iter().copied()),
            DetachOp::Finish => {
                if let Some(detachment) = &mut self.state.federation.detachment {
                    detachment.is_finished = true;
                }
            }
            DetachOp::Part { secondary, used_token } => self.part_from(secondary, *used_token),
        }
        self.touch(Topic::Datacenters);
        self.touch(Topic::Replication);
        Ok(())
    }

    fn release_secondary(
        &mut self,
        secondary: &Datacenter,
        tokens: &BTreeSet<Uuid>,
        drain: Duration,
    ) -> Result<(), ApplyError> {
        let is_primary = self.state.place().is_some_and(|place| !place.is_secondary() && place.successor.is_none());
        let row = self.state.federation.datacenters.get(secondary).cloned();
        let (true, Some(row), Some(ca)) = (is_primary, row, self.state.ca.clone()) else {
            return Err(ApplyError::refused(DetachError::NotThePrimary));
        };

        // A secondary whose answer was lost asks again. It is no member any more, so it can delete nothing further.
        let deleted =
            Vec::from_iter(self.state.global_tokens().map(|token| token.accessor).filter(|id| tokens.contains(id)));
        if self.state.has_released(secondary) && deleted.is_empty() {
            return Ok(());
        }
        if !row.is_member() {
            return Err(ApplyError::refused(DetachError::NotAMember(secondary.clone())));
        }

        self.state.federation.released.insert(secondary.clone());
        self.put_datacenter(&row);
        self.retain_grants(|grant| grant.datacenter != *secondary);
        self.stop_awaiting(&Feed::Primary(secondary.clone()));
        self.remove_imported(&Origin::Datacenter(secondary.clone()));
        for accessor in deleted {
            self.state.federation.released_tokens.insert(accessor);
            self.remove_token(accessor);
        }

        // A root that this datacenter has staged has signed no intermediate yet.
        let exposed = ca.value.roots.iter().filter(|root| !root.is_staged() || root.signing_key.0.is_empty());
        let roots = exposed.map(|root| root.id.clone()).collect();
        let retirement = Some(Retirement { roots, since: self.at, drain, ..Retirement::default() });
        self.ca_update(ca.modify_index, &CaState { retirement, ..CaState::clone(&ca.value) }).map(drop)
    }

    fn leave_federation(&mut self, leave: &Leave) -> Result<(), ApplyError> {
        let primary = self.state.check_detachment().map_err(ApplyError::refused)?.clone();

        for member in self.state.other_members() {
            if leave.detachment.former_primary.as_ref() != Some(&member) {
                self.datacenter_forget(&member);
            }
        }
        self.stop_awaiting(&Feed::Primary(primary.clone()));
        self.remove_imported(&Origin::Datacenter(primary.clone()));

        let tables = &mut self.state.federation;
        tables.cursors.remove(&Feed::Primary(primary));
        tables.place = None;
        tables.primary_roots = None;
        tables.detachment = Some(leave.detachment.clone());
        self.state.revoked_holders.undelivered.clear();

        let mut ended = Vec::from_iter(self.state.global_tokens().map(|token| token.accessor));
        ended.retain(|accessor| !leave.tokens.contains(accessor));
        if let Some(token) = &leave.management {
            self.bootstrap(token, self.state.acl.bootstrapped_at).map_err(ApplyError::Refused)?;
        }
        for accessor in ended {
            self.remove_token(accessor);
        }

        self.ca_update(leave.ca_index, &leave.ca).map(drop)
    }

    fn part_from(&mut self, secondary: &Datacenter, used_token: Option<SecretHash>) {
        if !self.state.has_released(secondary) {
            return;
        }
        self.datacenter_forget(secondary);

        let expects_secondary = StateView::untracked(&self.state).unused_join_tokens(self.at) > 0;
        if self.state.other_members().is_empty() && !self.state.is_parting() && !expects_secondary {
            let tables = &mut self.state.federation;
            tables.place = None;
            tables.detachment.get_or_insert_default().used_token = used_token;
        }
    }

    /// Deletes the tokens that a snapshot has brought back, although they now belong to a detached datacenter.
    pub(super) fn drop_released_tokens(&mut self, former: &State) {
        for accessor in &former.federation.released_tokens {
            if self.state.acl.tokens.contains_key(accessor) && !former.acl.tokens.contains_key(accessor) {
                self.remove_token(*accessor);
            }
        }
    }

    /// Keeps the global tokens of the replaced state, because a snapshot from before the detachment has the federation's.
    pub(super) fn keep_global_tokens(&mut self, former: &State) {
        for accessor in Vec::from_iter(self.state.global_tokens().map(|token| token.accessor)) {
            self.remove_token(accessor);
        }
        for token in former.global_tokens() {
            self.put_token(token.clone());
        }
        self.state.acl.bootstrapped_at = former.acl.bootstrapped_at;
    }
}

impl State {
    #[must_use]
    pub const fn detachment(&self) -> Option<&Detachment> {
        self.federation.detachment.as_ref()
    }

    /// The primary that this datacenter has left, while the two are still connected.
    #[must_use]
    pub fn former_primary(&self) -> Option<&Datacenter> {
        self.detachment()?.former_primary.as_ref()
    }

    /// Whether a datacenter has left this primary, and is still connected to it.
    #[must_use]
    pub fn has_released(&self, datacenter: &Datacenter) -> bool {
        self.federation.released.contains(datacenter)
    }

    /// The global tokens that detached datacenters have taken along.
    #[must_use]
    pub fn released_tokens(&self) -> BTreeSet<Uuid> {
        self.federation.released_tokens.iter().copied().collect()
    }

    /// Whether this datacenter is still connected to one from which it separates.
    #[must_use]
    pub fn is_parting(&self) -> bool {
        self.former_primary().is_some() || !self.federation.released.is_empty()
    }

    /// How the registry stores a description. A released datacenter is no member, whatever it says.
    #[must_use]
    pub fn as_registered(&self, other: &OtherDatacenter) -> OtherDatacenter {
        let mut registered = other.clone();
        if self.has_released(&other.name) {
            registered.primary = Datacenter::default();
        }
        registered
    }

    /// The tokens that a federation shares, without the anonymous one.
    pub fn global_tokens(&self) -> impl Iterator<Item = &Token> {
        let tokens = self.acl.tokens.values().map(|token| &*token.value);
        tokens.filter(|token| !token.local && token.accessor != Token::ANONYMOUS)
    }

    /// Checks that this datacenter can leave its federation, and returns the primary.
    ///
    /// # Errors
    /// The datacenter is no secondary, or has not finished joining.
    pub fn check_detachment(&self) -> Result<&Datacenter, DetachError> {
        let place = self.place().ok_or(DetachError::Independent)?;
        if !place.is_secondary() {
            return Err(DetachError::Primary);
        }
        // After a promotion, the copy of the roots is missing until the new primary has been reached.
        if place.epoch == 0 && self.check_promotion().is_err() {
            return Err(DetachError::IncompleteCopy(place.primary.clone()));
        }
        Ok(&place.primary)
    }

    /// Checks that this datacenter can take another role.
    ///
    /// # Errors
    /// A datacenter is leaving the federation.
    pub fn check_no_detachment(&self) -> Result<(), DetachError> {
        if self.is_parting() || self.ca.as_ref().is_some_and(|ca| ca.value.retiring().is_some()) {
            return Err(DetachError::Unfinished);
        }
        Ok(())
    }

    /// Whether a snapshot has the trust domain that this datacenter has given up, or is giving up.
    pub(super) fn has_left_domain_of(&self, snapshot: &Self) -> bool {
        let former = self.detachment().and_then(|detachment| detachment.former_domain.as_ref());
        former.zip(snapshot.ca.as_ref()).is_some_and(|(former, ca)| *former == ca.value.trust_domain)
    }
}
