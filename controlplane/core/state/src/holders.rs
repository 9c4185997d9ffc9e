//! Which tokens hold revocable leaves, and the list of revocations in the CA.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use weft_model::ca::Revocation;
use weft_model::feature::REVOCABLE_LEAVES;
use weft_model::names::WILDCARD;
use weft_model::revocation::{CLOCK_ERROR, Deletion, Holder, Issued};
use weft_model::{NodeName, ServiceName, Timestamp, Topic, settings};

use crate::{Legacy, State, StateView};

/// How long ended rows may wait, so that one sweep, and one update of the proxies, removes many.
const SWEEP_DELAY: Duration = Duration::from_secs(300);

/// The leaves that this datacenter has issued to one token. The record outlasts the token, so that they can still be revoked.
/// The nil ID has the record of the leaves that name no holder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holding {
    pub services: BTreeSet<ServiceName>,
    /// When the last of them expires.
    pub until: Timestamp,
    /// Of the leaves without a holder, the root of the last one.
    pub root: String,
    /// The machine that has had the token until it got another one.
    pub machine: Option<NodeName>,
}

/// The [holder](weft_names::holder) for the accessor ID of a token. Certificates are public, so they do not have the ID itself.
#[must_use]
pub fn holder_of(accessor: Uuid) -> u128 {
    Sha256::digest(accessor.as_bytes()).iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

/// The key of a token among the rows of revocations.
#[must_use]
pub fn holder(accessor: Uuid) -> Holder {
    Holder::new(holder_of(accessor))
}

/// The key of a token in the list of the CA.
#[must_use]
pub fn holder_text(accessor: Uuid) -> String {
    holder(accessor).to_string()
}

/// An ID for a set of revocations, which other clusters acknowledge like that of a root; `None` if the set is empty.
pub fn revocations_id<'a>(keys: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let all = Vec::from_iter(keys.into_iter().map(String::as_str)).join(" ");
    let digits = Sha256::digest(&all).iter().take(16).fold(0, |sum, byte| sum << 8 | u128::from(*byte));
    (!all.is_empty()).then(|| format!("{REVOCATIONS_ID}{digits:032x}"))
}

/// The beginning of such an ID.
pub const REVOCATIONS_ID: &str = "revoked:";

impl State {
    /// Whether new leaves name their holder.
    #[must_use]
    pub fn has_revocable_leaves(&self) -> bool {
        self.level >= REVOCABLE_LEAVES && StateView::untracked(self).resolve(&settings::REVOCABLE_LEAVES).value
    }

    /// Whether a leaf that names no holder may be valid.
    #[must_use]
    pub fn has_unrevocable_leaves(&self, now: Timestamp) -> bool {
        let is_valid = |it: &Holding| it.until > now && !StateView::untracked(self).revoked().contains_key(&it.root);
        !self.has_revocable_leaves()
            || self.holding(Uuid::nil()).map_or(self.may_have(Legacy::UnrecordedLeaves), is_valid)
    }

    /// The leaves that this datacenter has issued to these tokens.
    #[must_use]
    pub fn issued_to(&self, accessors: &[Uuid]) -> Issued {
        let mut issued = Issued::default();
        for holding in accessors.iter().filter_map(|accessor| self.holdings.get(accessor)) {
            issued.add(Issued { services: holding.services.clone(), until: holding.until });
        }
        issued
    }

    /// The accessor IDs whose certificates a deletion concerns. For a machine, these include its former tokens.
    #[must_use]
    pub fn tokens_deleted_by(&self, deletion: &Deletion) -> BTreeSet<Uuid> {
        match deletion {
            Deletion::Token(accessor) if accessor.is_nil() => BTreeSet::new(),
            // The deletion of an agent's token removes its machine.
            Deletion::Token(accessor) => {
                match self.acl.machines.iter().find(|(_, machine)| machine.agent_token == *accessor) {
                    Some((node, _)) => self.tokens_of_machine(node),
                    None => BTreeSet::from([*accessor]),
                }
            }
            Deletion::Machine(node) => self.tokens_of_machine(node),
            Deletion::AuthMethod(name) if self.acl.methods.contains_key(name) => self.tokens_of_method(name),
            Deletion::AuthMethod(_) => BTreeSet::new(),
        }
    }

    fn tokens_of_machine(&self, node: &NodeName) -> BTreeSet<Uuid> {
        let Some(machine) = self.acl.machines.get(node) else { return BTreeSet::new() };
        let present = machine.service_tokens.values().chain([&machine.agent_token]);
        let former = self.holdings.iter().filter(|(_, holding)| holding.machine.as_ref() == Some(node));
        present.chain(former.map(|(accessor, _)| accessor)).copied().collect()
    }

    /// The tokens that the logins of an auth method have created.
    pub(crate) fn tokens_of_method(&self, name: &str) -> BTreeSet<Uuid> {
        // The global tokens of a secondary datacenter come from the primary, whose auth method may have the same name.
        let own = self.acl.tokens.values().filter(|token| token.value.local || !self.is_secondary());
        own.filter(|token| token.value.auth_method == name).map(|token| token.value.accessor).collect()
    }

    /// Whether a token is known to be, or to have been, valid only in this datacenter.
    #[must_use]
    pub fn is_local_token(&self, accessor: Uuid) -> bool {
        self.acl.tokens.get(&accessor).is_some_and(|token| token.value.local)
            || self.holding(accessor).is_some_and(|holding| holding.machine.is_some())
    }

    /// Whether it is time for [`RevocationOp::Sweep`](weft_model::revocation::RevocationOp::Sweep).
    #[must_use]
    pub fn has_ended_holders(&self, now: Timestamp) -> bool {
        if !self.has_revocation_rows() {
            return false;
        }

        let overdue = now.minus(SWEEP_DELAY);
        let of_peers = self.revoked_holders.of_peers.values().flat_map(|stored| stored.rows.values());
        self.revoked_holders.rows.values().chain(of_peers).any(|row| row.until <= overdue)
            || self.ended_holdings(overdue).next().is_some()
    }

    /// The tokens whose leaves have all expired.
    pub(crate) fn ended_holdings(&self, now: Timestamp) -> impl Iterator<Item = Uuid> {
        let ended = self.holdings.iter().filter(move |(_, holding)| holding.until.plus(CLOCK_ERROR) <= now);
        ended.map(|(accessor, _)| *accessor).filter(|accessor| !accessor.is_nil())
    }

    #[must_use]
    pub fn holding(&self, accessor: Uuid) -> Option<&Holding> {
        self.holdings.get(&accessor)
    }
}

impl<'a> StateView<'a> {
    /// The list of revocations in the CA. Its changes touch the topic of the wildcard's intentions, which a rotation does not.
    #[must_use]
    pub fn revoked(&self) -> &'a BTreeMap<String, Revocation> {
        static NONE: BTreeMap<String, Revocation> = BTreeMap::new();
        self.note(Topic::Intentions(WILDCARD.into()));
        self.state().ca.as_ref().map_or(&NONE, |ca| &ca.value.revoked)
    }

    /// The log index at which a certificate was last revoked whose holder may have connections to a service; 0 if none was.
    #[must_use]
    pub fn last_revoked_caller(&self, service: &ServiceName) -> u64 {
        self.note(Topic::Intentions(WILDCARD.into()));
        self.state().revoked_callers.get(service).copied().unwrap_or(0)
    }
}
