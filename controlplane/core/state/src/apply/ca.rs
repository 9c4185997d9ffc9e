//! Stores the state of the certificate authority, which is replaced as a whole, and counts certificate serial numbers.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;
use weft_model::ca::CaState;
use weft_model::ca::Revocation;
use weft_model::catalog::Indexed;
use weft_model::config_entry::ServiceDefaults;
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::WILDCARD;
use weft_model::{ApplyError, Reply, Topic};
use weft_model::{ServiceName, Timestamp};

use super::Txn;
use crate::Legacy;
use crate::holders::{Holding, holder_text};
use crate::{State, StateView};

/// After how many leaves the records of deleted tokens are looked at.
const SWEEP_EVERY: u64 = 1024;

impl Txn {
    pub(super) fn ca_update(&mut self, expected_modify_index: u64, ca: &CaState) -> Result<Reply, ApplyError> {
        let former = self.state.ca.as_ref();
        if former.map_or(0, |former| former.modify_index) != expected_modify_index {
            return Err(ApplyError::Stale);
        }
        // A datacenter that becomes a secondary takes the trust domain of its primary.
        let of_primary = self.state.federation.primary_roots.as_ref().map(|roots| &roots.trust_domain);
        let is_joining = of_primary == Some(&ca.trust_domain);
        if let Some(former) = former.filter(|former| former.value.trust_domain != ca.trust_domain && !is_joining) {
            return Err(ApplyError::Refused(format!(
                "the trust domain cannot be changed from {} to {}",
                former.value.trust_domain, ca.trust_domain
            )));
        }
        // New root certificates get their serial numbers from the same counter as leaf certificates.
        let highest = ca.roots.iter().map(|root| root.serial_number).max().unwrap_or(0);
        self.state.serial = self.state.serial.max(highest);
        let mut ca = ca.clone();
        ca.revoked.extend(former.into_iter().flat_map(|former| lasting(&former.value, self.at)));
        self.state.ca = Some(Indexed::written(ca, former, self.index));
        self.touch(Topic::Ca);
        Ok(Reply::Done)
    }

    /// Reserves the next serial number for a leaf certificate.
    pub(super) fn ca_issue(
        &mut self,
        service: &ServiceName,
        holder: Option<Uuid>,
        until: Option<Timestamp>,
    ) -> Result<Reply, ApplyError> {
        let Some(root) = self.state.ca.as_ref().and_then(|ca| ca.value.active_root()).map(|root| root.id.clone())
        else {
            return Err(ApplyError::Refused(
                "CA is uninitialized and unable to sign certificates yet: no root certificate".into(),
            ));
        };
        // The first leaf of a token in an upgraded cluster follows those that no record covers.
        let is_first = self.state.holdings.is_empty() && self.state.may_have(Legacy::UnrecordedLeaves);
        if let Some(until) = until.filter(|_| is_first || !self.state.has_revocable_leaves()) {
            let unnamed = self.state.holdings.entry(Uuid::nil()).or_default();
            (unnamed.until, unnamed.root) = (unnamed.until.max(until), root);
        }
        if let Some(accessor) = holder {
            let revocation = StateView::untracked(&self.state).revoked().get(&holder_text(accessor));
            if revocation.is_some_and(|one| one.until > self.at) {
                return Err(ApplyError::Refused(
                    "the certificates of this token are revoked: use another token".into(),
                ));
            }
            let holding = self.state.holdings.entry(accessor).or_default();
            holding.services.insert(service.clone());
            holding.until = holding.until.max(until.unwrap_or_default());
        }
        self.state.serial += 1;
        if self.state.serial.is_multiple_of(SWEEP_EVERY) {
            self.sweep_holdings();
        }
        Ok(Reply::Serial(self.state.serial))
    }

    /// Drops the records of deleted tokens. Those of a machine stay for as long as the machine does.
    fn sweep_holdings(&mut self) {
        let acl = &self.state.acl;
        let is_over = |(accessor, holding): &(&Uuid, &Holding)| {
            !accessor.is_nil()
                && !acl.tokens.contains_key(*accessor)
                && holding.machine.as_ref().is_none_or(|node| !acl.machines.contains_key(node))
                && holding.until < self.at
        };
        for accessor in Vec::from_iter(self.state.holdings.iter().filter(is_over).map(|(accessor, _)| *accessor)) {
            self.state.holdings.remove(&accessor);
        }
    }

    /// Finds the services to which the holder of a newly revoked certificate may have open connections. Compares the tables, so that
    /// no kind of command can be missed.
    pub(super) fn record_revoked_callers(&mut self, before: &State) {
        let was = StateView::untracked(before);
        let is = StateView::untracked(&self.state);
        let new = Vec::from_iter(is.revoked().iter().filter(|(key, _)| !was.revoked().contains_key(*key)));
        let callers = Vec::from_iter(new.iter().flat_map(|(_, revocation)| &revocation.services));
        let has_new_of_peer = is.peers().iter().any(|(name, peer)| {
            !peer.revoked.is_empty() && was.peer(name).is_some_and(|former| !peer.revoked.is_subset(&former.revoked))
        });
        if new.is_empty() && !has_new_of_peer && was.revoked().len() == is.revoked().len() {
            return;
        }
        let admits = |service: &ServiceName| {
            let rules = Vec::from_iter(is.grants_to(service).into_iter().chain(is.enforced_intentions_to(service)));
            let allows = |rule: &Intention| rule.rule != Rule::Action(Action::Deny);
            let may_call = |caller: &&ServiceName| {
                let deciding = rules.iter().find(|rule| rule.source_peer.is_empty() && rule.source.covers(caller));
                caller.is_wildcard() || deciding.map_or(is.default_policy() != Some(DefaultPolicy::Deny), allows)
            };
            callers.iter().any(may_call) || (has_new_of_peer && !is.consumers_of(service).is_empty())
        };
        let services: BTreeSet<_> =
            is.registered_services().map(|one| one.proxy_identity().unwrap_or(&one.name)).collect();
        let linked = is
            .documents::<ServiceDefaults>()
            .filter(|one| one.destination.is_some())
            .map(|one| ServiceName::from(&one.name));
        let reached = Vec::from_iter(services.into_iter().cloned().chain(linked).filter(admits));
        self.state.revoked_callers.extend(reached.into_iter().map(|service| (service, self.index)));
        self.touch(Topic::Intentions(WILDCARD.into()));
    }
}

/// The revocations that have not ended.
fn lasting(ca: &CaState, now: Timestamp) -> impl Iterator<Item = (String, Revocation)> {
    ca.revoked.iter().filter(move |(_, one)| one.until > now).map(|(key, one)| (key.clone(), one.clone()))
}

impl State {
    /// Keeps in a restored state what the replaced one knows about revocations. No distrusted root comes back.
    pub(super) fn keep_revocations(&mut self, former: &Self, now: Timestamp) {
        self.revoked_callers = former.revoked_callers.clone();
        self.holdings.extend(former.holdings.clone());
        let Some((restored, present)) = self.ca.as_mut().zip(former.ca.as_ref()) else { return };
        if restored.value.roots.iter().any(|root| present.value.revoked.contains_key(&root.id)) {
            restored.value = Arc::clone(&present.value);
        } else if restored.value.trust_domain == present.value.trust_domain && !present.value.revoked.is_empty() {
            Arc::make_mut(&mut restored.value).revoked.extend(lasting(&present.value, now));
        }
    }
}
