//! Which tokens hold revocable leaves, and whose leaves are revoked.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use weft_model::ca::Revocation;
use weft_model::feature::REVOCABLE_LEAVES;
use weft_model::names::WILDCARD;
use weft_model::{NodeName, ServiceName, Timestamp, Topic, settings};

use crate::{Legacy, State, StateView};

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

/// The key of a token among the revocations.
#[must_use]
pub fn holder_text(accessor: Uuid) -> String {
    format!("{:032x}", holder_of(accessor))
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

    /// The leaves of each token, by its accessor ID.
    pub fn holdings(&self) -> impl Iterator<Item = (&Uuid, &Holding)> {
        self.holdings.iter()
    }

    #[must_use]
    pub fn holding(&self, accessor: Uuid) -> Option<&Holding> {
        self.holdings.get(&accessor)
    }
}

impl<'a> StateView<'a> {
    /// The revocations of this mesh. Their changes touch the topic of the wildcard's intentions, which a rotation does not.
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
