//! The table of revoked holders, and its queries. `apply/revoked.rs` writes it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weft_model::ca::Revocation;
use weft_model::feature::REVOCATION_ROWS;
use weft_model::names::ALL;
use weft_model::revocation::{Closes, Holder, RevokedHolder, RevokedTopic, bounded};
use weft_model::{ServiceName, Timestamp, Topic};

use crate::diff::differences;
use crate::{State, StateView};

/// The topic of all revocations of this mesh, and that of the revocations of its peers.
pub const OWN_REVOCATIONS: Topic = Topic::Revoked(RevokedTopic::Own);
pub const PEER_REVOCATIONS: Topic = Topic::Revoked(RevokedTopic::Peers);

/// Revocations by their holders. A clone shares the rows.
pub type Holders = OrdMap<Holder, Arc<RevokedHolder>>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RevokedHolders {
    /// The revocations of all datacenters of this mesh.
    pub(crate) rows: Holders,
    /// The rows that the primary is not known to have in full, and since when.
    pub(crate) undelivered: OrdMap<Holder, Timestamp>,
    pub(crate) of_peers: OrdMap<String, PeerRevocations>,
    /// The log index of the last change of each topic. Older servers could not decode these in `State::touched`.
    pub(crate) touched: OrdMap<RevokedTopic, u64>,
    #[serde(skip)]
    by_service: OrdMap<ServiceName, Holders>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PeerRevocations {
    pub(crate) rows: Holders,
    /// The peer's log index up to which the rows are complete.
    pub(crate) through: u64,
}

impl RevokedHolders {
    /// Builds the index of a decoded table.
    pub(crate) fn derive(&mut self) {
        for (holder, row) in self.rows.clone() {
            self.index(holder, &row);
        }
    }

    /// Replaces or removes a row, and returns the topics that this changes.
    pub(crate) fn set(&mut self, holder: Holder, row: Option<Arc<RevokedHolder>>) -> Vec<RevokedTopic> {
        let mut topics = vec![RevokedTopic::Own];
        let former = self.rows.remove(&holder);
        for service in former.iter().flat_map(|former| &former.services) {
            topics.push(topic_of(service));
            let holders = self.by_service.entry(service.clone()).or_default();
            holders.remove(&holder);
            if holders.is_empty() {
                self.by_service.remove(service);
            }
        }

        if let Some(row) = row {
            topics.extend(row.services.iter().map(topic_of));
            self.index(holder, &row);
            self.rows.insert(holder, row);
        } else {
            self.undelivered.remove(&holder);
        }
        topics
    }

    fn index(&mut self, holder: Holder, row: &Arc<RevokedHolder>) {
        for service in &row.services {
            self.by_service.entry(service.clone()).or_default().insert(holder, Arc::clone(row));
        }
    }
}

fn topic_of(service: &ServiceName) -> RevokedTopic {
    // Every proxy reads the topic of the wildcard, so no service shares it.
    if service.is_wildcard() {
        return RevokedTopic::Services(0);
    }
    let hash = service.as_str().bytes().fold(0, |hash: u8, byte| hash.wrapping_mul(31).wrapping_add(byte));
    RevokedTopic::Services(hash.max(1))
}

fn root_hash(id: &str) -> u64 {
    Sha256::digest(id).iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// The holders in the list of a CA, as rows.
pub(crate) fn rows_of_list(list: &BTreeMap<String, Revocation>) -> Vec<(Holder, RevokedHolder)> {
    let mut rows = Vec::new();
    for (key, Revocation { services, subject, until }) in list {
        let Some(holder) = Holder::parse(key) else { continue };
        let services = if services.is_empty() { vec![ALL.into()] } else { Vec::from_iter(bounded(services.clone())) };
        rows.push((holder, RevokedHolder { services, subject: subject.clone(), until: *until, ..Default::default() }));
    }
    rows
}

/// Whether the holder of a row may still have open connections or streams at Envoy.
#[must_use]
pub fn keeps_connections(row: &RevokedHolder) -> bool {
    // A row with services and without a time comes from the list of a CA, whose write has closed all connections.
    let was_listed = row.at == Timestamp::default() && !row.services.is_empty();
    row.closes != Closes::All && !was_listed
}

/// The roots of a mesh, in the form of [`RevokedHolder::roots`].
#[derive(Default)]
pub(crate) struct KnownRoots {
    pub(crate) trusted: BTreeSet<u64>,
    pub(crate) distrusted: BTreeSet<u64>,
}

impl KnownRoots {
    pub(crate) fn of(state: &State) -> Self {
        let mut known = Self::default();
        let copied = if state.is_secondary() { state.federation.primary_roots.as_ref() } else { None };
        for ca in state.ca.iter().map(|ca| &ca.value).chain(copied) {
            known.trusted.extend(ca.roots.iter().map(|root| root_hash(&root.id)));
            known
                .distrusted
                .extend(ca.revoked.keys().filter(|key| Holder::parse(key).is_none()).map(|id| root_hash(id)));
        }
        known
    }

    /// Whether no root of a row can be trusted again. A root that is merely absent could return with a restore.
    pub(crate) fn have_ended(&self, row: &RevokedHolder) -> bool {
        row.roots.iter().any(|root| self.distrusted.contains(root))
            && !row.roots.iter().any(|root| self.trusted.contains(root))
    }
}

impl State {
    /// Whether revocations are rows, instead of a list in the CA.
    #[must_use]
    pub const fn has_revocation_rows(&self) -> bool {
        self.level >= REVOCATION_ROWS
    }

    /// The number of rows of this mesh.
    #[must_use]
    pub fn revocation_count(&self) -> usize {
        self.revoked_holders.rows.len()
    }

    /// The number of revocations whose holders may still have open connections or streams at Envoy.
    #[must_use]
    pub fn revocations_keeping_connections(&self) -> usize {
        let roots = KnownRoots::of(self);
        let rows = self.revoked_holders.rows.values();
        rows.filter(|row| keeps_connections(row) && !row.services.is_empty() && !roots.have_ended(row)).count()
    }

    #[must_use]
    pub fn revocation_count_of_peer(&self, peer: &str) -> usize {
        self.revoked_holders.of_peers.get(peer).map_or(0, |stored| stored.rows.len())
    }

    /// A peer's log index up to which this cluster has its revocations.
    #[must_use]
    pub fn revoked_through(&self, peer: &str) -> u64 {
        self.revoked_holders.of_peers.get(peer).map_or(0, |stored| stored.through)
    }

    /// Whether a peer's revocation adds nothing to the stored one.
    #[must_use]
    pub fn has_revocation_of_peer(&self, peer: &str, holder: Holder, row: &RevokedHolder) -> bool {
        let stored = self.revoked_holders.of_peers.get(peer).and_then(|stored| stored.rows.get(&holder));
        stored.is_some_and(|stored| stored.until >= row.until && stored.closes >= row.closes)
    }

    /// The row of a holder of this mesh.
    #[must_use]
    pub fn revocation(&self, holder: Holder) -> Option<&RevokedHolder> {
        self.revoked_holders.rows.get(&holder).map(|row| &**row)
    }

    /// The selected rows that have closed less than `closes`, changed to close that.
    #[must_use]
    pub fn revocations_raised_to(
        &self,
        closes: Closes,
        selects: &dyn Fn(&RevokedHolder) -> bool,
    ) -> Vec<(Holder, Arc<RevokedHolder>)> {
        let mut raised = Vec::new();
        for (holder, row) in &self.revoked_holders.rows {
            if row.closes < closes && keeps_connections(row) && selects(row) {
                raised.push((*holder, Arc::new(RevokedHolder { closes, ..RevokedHolder::clone(row) })));
            }
        }
        raised
    }

    /// Whether proxies refuse the certificates of a holder.
    #[must_use]
    pub fn is_revoked(&self, holder: Holder) -> bool {
        self.revoked_holders.rows.get(&holder).is_some_and(|row| !row.services.is_empty())
            || StateView::untracked(self).revoked().contains_key(&holder.to_string())
    }

    /// The log index of the last change of the roots or the revocations of this mesh.
    #[must_use]
    pub fn trust_changed_at(&self) -> u64 {
        self.touched_at(&Topic::Ca).max(self.touched_at(&OWN_REVOCATIONS))
    }

    /// The distrusted roots, and the newest `holders_max` rows that revoke certificates, in the form of the CA's list.
    #[must_use]
    pub fn revocation_list(&self, holders_max: usize) -> BTreeMap<String, Revocation> {
        let roots = KnownRoots::of(self);
        let rows = self.revoked_holders.rows.iter();
        let mut rows: Vec<_> = rows.filter(|(_, row)| !row.services.is_empty() && !roots.have_ended(row)).collect();
        if rows.len() > holders_max {
            rows.select_nth_unstable_by_key(holders_max, |(holder, row)| (Reverse(row.at), **holder));
            rows.truncate(holders_max);
        }

        let mut list = StateView::untracked(self).revoked().clone();
        for (holder, row) in rows {
            let subject = match row.accessor {
                Some(accessor) if row.subject.is_empty() => format!("token {accessor}"),
                Some(_) | None => row.subject.clone(),
            };
            let services = row.services.iter().cloned().collect();
            list.insert(holder.to_string(), Revocation { services, subject, until: row.until });
        }
        list
    }

    /// The rows that were added or extended since the state `older`. The cost depends on the differences alone.
    pub fn revocations_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = (Holder, &'a Arc<RevokedHolder>)> {
        let changes = differences(&older.revoked_holders.rows, &self.revoked_holders.rows);
        changes.filter_map(|(holder, _, row)| Some((*holder, row?)))
    }

    /// The rows of this secondary that its primary still lacks, and since when. The oldest come first.
    pub fn undelivered_revocations(&self) -> impl Iterator<Item = (Holder, &RevokedHolder, Timestamp)> {
        let mut rows = Vec::new();
        if !self.is_secondary() {
            return rows.into_iter();
        }

        // A primary with an older version confirms a revocation in its list.
        let list = self.federation.primary_roots.as_ref().map(|ca| &ca.revoked).filter(|list| !list.is_empty());
        for (holder, since) in &self.revoked_holders.undelivered {
            if let Some(row) = self.revoked_holders.rows.get(holder)
                && !list.is_some_and(|list| list.contains_key(&holder.to_string()))
            {
                rows.push((*holder, &**row, *since));
            }
        }
        rows.sort_by_key(|(.., since)| *since);
        rows.into_iter()
    }
}

impl StateView<'_> {
    /// The revoked holders of the services that these names or wildcards cover, by service. Holders whose services are
    /// not known are listed for `*/*`, unless there are no names.
    #[must_use]
    pub fn revoked_holders(&self, names: &BTreeSet<&ServiceName>) -> BTreeMap<ServiceName, Holders> {
        let mut found = BTreeMap::new();
        if names.is_empty() {
            return found;
        }

        let mut listed = RevokedHolders::default();
        let table = if self.state.has_revocation_rows() {
            &self.state.revoked_holders
        } else {
            for (holder, row) in rows_of_list(self.revoked()) {
                listed.index(holder, &Arc::new(row));
            }
            &listed
        };

        let mut add = |service: &ServiceName| {
            if let Some(holders) = table.by_service.get(service) {
                found.insert(service.clone(), holders.clone());
            }
        };
        let unknown = ServiceName::from(ALL);
        self.note(Topic::Revoked(topic_of(&unknown)));
        add(&unknown);

        for name in names {
            if name.is_wildcard() {
                self.note(OWN_REVOCATIONS);
                table.by_service.keys().filter(|service| name.covers(service)).for_each(&mut add);
            } else {
                self.note(Topic::Revoked(topic_of(name)));
                add(name);
            }
        }
        found
    }

    /// The holders that a cluster peer has revoked, in rows or in its description.
    #[must_use]
    pub fn revoked_by_peer(&self, name: &str) -> Holders {
        self.note(PEER_REVOCATIONS);
        let Some(peer) = self.peer(name) else { return Holders::new() };

        let stored = self.state.revoked_holders.of_peers.get(name);
        let mut holders = stored.map(|stored| stored.rows.clone()).unwrap_or_default();
        for holder in peer.revoked.iter().filter_map(|key| Holder::parse(key)) {
            holders.entry(holder).or_default();
        }
        holders
    }
}
