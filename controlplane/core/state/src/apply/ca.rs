//! Stores the state of the certificate authority, which is replaced as a whole, and counts certificate serial numbers.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;
use weft_model::ca::CaState;
use weft_model::ca::Revocation;
use weft_model::catalog::Indexed;
use weft_model::config_entry::ServiceDefaults;
use weft_model::feature::DETACHMENT;
use weft_model::intention::{Action, DefaultPolicy, Intention, Rule};
use weft_model::names::WILDCARD;
use weft_model::revocation::bounded;
use weft_model::{ApplyError, Reply, Topic};
use weft_model::{ServiceName, Timestamp};

use super::Txn;
use crate::Legacy;
use crate::holders::{self, Holding, holder_text};
use crate::{State, StateView};

/// Until revocations are rows, the records of deleted tokens are swept once per this many leaf certificates.
const SWEEP_EVERY: u64 = 1024;

impl Txn {
    /// Replaces the state of the CA, if it still has the expected modify index. Unexpired revocations are kept.
    pub(super) fn ca_update(&mut self, expected_modify_index: u64, ca: &CaState) -> Result<Reply, ApplyError> {
        let former = self.state.ca.as_ref();
        if former.map_or(0, |former| former.modify_index) != expected_modify_index {
            return Err(ApplyError::Stale);
        }

        // A datacenter that becomes a secondary takes the trust domain of its primary.
        let of_primary = self.state.federation.primary_roots.as_ref().map(|roots| &roots.trust_domain);
        let is_joining = of_primary == Some(&ca.trust_domain);
        if let Some(former) = former
            && former.value.trust_domain != ca.trust_domain
            && !is_joining
            && former.value.leaf_domain() != ca.trust_domain
        {
            return Err(ApplyError::Refused(format!(
                "the trust domain cannot be changed from {} to {}",
                former.value.trust_domain, ca.trust_domain
            )));
        }

        // New root certificates get their serial numbers from the same counter as leaf certificates.
        let highest = ca.roots.iter().map(|root| root.serial_number).max().unwrap_or(0);
        self.state.serial = self.state.serial.max(highest);

        let mut ca = ca.clone();
        if let Some(former) = former {
            ca.revoked.extend(lasting(&former.value, self.at));
        }
        // A datacenter that returns to a federation trusts its roots again, even those that it distrusted when it left.
        if is_joining
            && former.is_some_and(|former| former.value.trust_domain != ca.trust_domain)
            && self.state.level >= DETACHMENT
        {
            ca.revoked.retain(|id, _| ca.roots.iter().all(|root| root.id != *id));
        }
        self.state.ca = Some(Indexed::written(ca, former, self.index));
        self.touch(Topic::Ca);
        Ok(Reply::Done)
    }

    /// Reserves the next serial number for a leaf certificate that is valid `until` the given time. `holder` is the
    /// accessor ID of the requesting token, which is recorded so that its certificates can be revoked later.
    /// Refused if the CA has no active root, or while that token's certificates are revoked.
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

        // `holdings` records the issued leaves by token. The record with the nil ID stands for all leaves whose holder
        // is unknown. In an upgraded cluster, such leaves may precede the first recorded one.
        let is_first = self.state.holdings.is_empty() && self.state.may_have(Legacy::UnrecordedLeaves);
        if let Some(until) = until
            && (is_first || !self.state.has_revocable_leaves())
        {
            let untracked = self.state.holdings.entry(Uuid::nil()).or_default();
            untracked.until = untracked.until.max(until);
            untracked.root = root;
        }

        if let Some(accessor) = holder {
            if self.refuses_leaves(accessor) {
                return Err(ApplyError::Refused(
                    "the certificates of this token are revoked: use another token".into(),
                ));
            }

            let has_rows = self.state.has_revocation_rows();
            let holding = self.state.holdings.entry(accessor).or_default();
            holding.services.insert(service.clone());
            if has_rows {
                holding.services = bounded(std::mem::take(&mut holding.services));
            }
            holding.until = holding.until.max(until.unwrap_or_default());
        }

        self.state.serial += 1;
        if self.state.serial.is_multiple_of(SWEEP_EVERY) && !self.state.has_revocation_rows() {
            self.sweep_holdings();
        }
        Ok(Reply::Serial(self.state.serial))
    }

    fn refuses_leaves(&self, accessor: Uuid) -> bool {
        let listed = StateView::untracked(&self.state).revoked().get(&holder_text(accessor));
        if listed.is_some_and(|revocation| revocation.until > self.at) {
            return true;
        }

        // The accessor ID of a token that never had a leaf can be used again.
        let row = self.state.revoked_holders.rows.get(&holders::holder(accessor));
        row.is_some_and(|row| !row.services.is_empty() || !self.state.acl.tokens.contains_key(&accessor))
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

    /// Records the services to which the holder of a newly revoked certificate may have open connections. Compares the
    /// states before and after the command, so that no kind of command can be missed.
    pub(super) fn record_revoked_callers(&mut self, before: &State) {
        let old = StateView::untracked(before);
        let new = StateView::untracked(&self.state);
        let added: Vec<_> = new.revoked().iter().filter(|(key, _)| !old.revoked().contains_key(*key)).collect();
        let peer_has_revoked = new.peers().iter().any(|(name, peer)| {
            !peer.revoked.is_empty() && old.peer(name).is_some_and(|former| !peer.revoked.is_subset(&former.revoked))
        });
        if added.is_empty() && !peer_has_revoked && old.revoked().len() == new.revoked().len() {
            return;
        }

        // A revoked caller at a peer may have reached any exported service.
        let revoked_callers: Vec<_> = added.iter().flat_map(|(_, revocation)| &revocation.services).collect();
        let mut reachable = callable_services(&new);
        reachable.retain(|service| {
            admits_any(&new, service, &revoked_callers) || (peer_has_revoked && !new.consumers_of(service).is_empty())
        });

        for service in reachable {
            self.state.revoked_callers.insert(service, self.index);
        }
        self.touch(Topic::Intentions(WILDCARD.into()));
    }
}

/// The revocations that have not ended.
fn lasting(ca: &CaState, now: Timestamp) -> impl Iterator<Item = (String, Revocation)> {
    let unexpired = ca.revoked.iter().filter(move |(_, revocation)| revocation.until > now);
    unexpired.map(|(key, revocation)| (key.clone(), revocation.clone()))
}

/// The registered services, and the external destinations that `service-defaults` entries declare.
pub(super) fn callable_services(view: &StateView<'_>) -> BTreeSet<ServiceName> {
    let mut names = BTreeSet::new();
    for service in view.registered_services() {
        names.insert(service.proxy_identity().unwrap_or(&service.name).clone());
    }
    for defaults in view.documents::<ServiceDefaults>() {
        if defaults.destination.is_some() {
            names.insert(ServiceName::from(&defaults.name));
        }
    }
    names
}

/// Whether any of the callers may be allowed to connect to a service. In case of doubt, the answer is yes.
pub(super) fn admits_any(view: &StateView<'_>, service: &ServiceName, callers: &[&ServiceName]) -> bool {
    let mut rules: Vec<Intention> = view.grants_to(service);
    rules.extend(view.enforced_intentions_to(service));

    callers.iter().any(|caller| {
        if caller.is_wildcard() {
            return true;
        }
        match rules.iter().find(|rule| rule.source_peer.is_empty() && rule.source.covers(caller)) {
            Some(deciding) => deciding.rule != Rule::Action(Action::Deny),
            None => view.default_policy() != Some(DefaultPolicy::Deny),
        }
    })
}

impl State {
    /// Carries the revocations of the replaced state into this restored one, so that a restore brings back no revoked
    /// certificate or root.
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
