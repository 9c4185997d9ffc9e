//! Revocations on the stream of a peering.
//!
//! A peer that announces [`READS_ROWS`] gets each revocation once, and confirms the log index up to which its proxies
//! refuse them. An older peer gets the newest ones as a list in this cluster's description, and confirms the list's ID.
//! Announcements and confirmations travel among the IDs of trusted roots, where older versions ignore them.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::ca::Revocation;
use weft_model::replication::{Change, Row};
use weft_model::revocation::Holder;
use weft_state::holders::revocations_id;
use weft_state::revoked::OWN_REVOCATIONS;
use weft_state::{State, StateView};

pub(super) const READS_ROWS: &str = "revocation-rows";

/// Precedes the log index in a confirmation.
const THROUGH: &str = "revoked-through:";

/// The IDs with which this cluster confirms the revocations that it has stored of a peer.
pub(super) fn confirmations(state: &State, peer: &str) -> Vec<String> {
    let list = StateView::untracked(state).peer(peer).and_then(|cluster| revocations_id(&cluster.revoked));
    let through = state.revoked_through(peer);
    list.into_iter().chain((through > 0).then(|| format!("{THROUGH}{through}"))).collect()
}

/// The list for a peer that gets rows.
pub(super) fn distrusted_roots(state: &State) -> BTreeSet<String> {
    StateView::untracked(state).revoked().keys().filter(|key| Holder::parse(key).is_none()).cloned().collect()
}

/// The list for an older peer.
pub(super) fn newest(state: &State) -> BTreeSet<String> {
    state.revocation_list(Revocation::COUNT_MAX).into_keys().collect()
}

/// The rows that a peer lacks which has those of the state `sent`.
pub(super) fn changes(state: &State, sent: &State) -> Vec<Change> {
    let through = state.touched_at(&OWN_REVOCATIONS);
    if through == sent.touched_at(&OWN_REVOCATIONS) {
        return Vec::new();
    }

    let rows = state.revocations_since(sent).filter(|(_, row)| !row.services.is_empty());
    let rows = rows.map(|(holder, row)| Row::Revocation(holder, Arc::new(row.for_peer())));
    rows.chain([Row::RevokedThrough(through)]).map(Change::Set).collect()
}

/// What a peer has to confirm for the revocations of one state.
pub(crate) struct Awaited {
    /// `None`: this cluster sends no rows.
    through: Option<u64>,
    roots_id: Option<String>,
    /// `None`: no list holds all revocations.
    list_id: Option<String>,
}

impl Awaited {
    /// `list_id` is the ID of the primary's list.
    pub(crate) fn of(state: &State, list_id: &str) -> Self {
        Self {
            through: state.has_revocation_rows().then(|| state.touched_at(&OWN_REVOCATIONS)),
            roots_id: revocations_id(&distrusted_roots(state)),
            list_id: (state.revocation_count() <= Revocation::COUNT_MAX).then(|| list_id.to_owned()),
        }
    }

    pub(crate) fn is_confirmed_by(&self, ids: &BTreeSet<String>) -> bool {
        if let Some(through) = self.through
            && ids.contains(READS_ROWS)
        {
            let confirmed = ids.iter().find_map(|id| id.strip_prefix(THROUGH)?.parse::<u64>().ok()).unwrap_or(0);
            return confirmed >= through && self.roots_id.as_ref().is_none_or(|id| ids.contains(id));
        }
        self.list_id.as_ref().is_some_and(|id| ids.contains(id))
    }
}
