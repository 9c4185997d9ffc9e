//! What a cluster keeps for the recovery from a loss: its recent deletions, the objects that have come back nevertheless,
//! and what a rebuilt cluster still has to hear from other clusters.
//!
//! ```text
//! deletion ─> tombstone ─first copy from a new primary has the object─┬─> revived ─deleted again, or kept─> unlisted
//! restore of the cluster's own snapshot adds an object ───────────────┘
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_model::Timestamp;
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceIntentions};
use weft_model::feature::{DATACENTERS, RECOVERY};
use weft_model::intention::Action;
use weft_model::mutant::{self, Mutant};
use weft_model::replication::Feed;
use weft_ordered::CollectOrdered as _;

use crate::StateView;
use crate::diff::differences;
use crate::state::State;

/// The largest numbers of deleted objects and of deleted peerings or datacenters that a cluster remembers.
const TOMBSTONES_MAX: usize = 10_000;
const RELATIONS_MAX: usize = 1024;

/// For how long a rebuilt cluster waits for other clusters before it configures running proxies.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Recovery {
    /// When this cluster took the place of a lost one, by restoring its snapshot.
    pub(crate) rebuilt: Option<Timestamp>,
    /// The feeds that have not worked since then. [`Feed::Primary`] names the other datacenter, whichever is the primary.
    pub(crate) awaited: OrdSet<Feed>,
    /// The objects that a datacenter of a federation has deleted, with their create indexes; oldest first.
    pub(crate) tombstones: Vector<(Object, u64)>,
    /// With each object, whether it has replaced a later form of itself.
    pub(crate) revived: OrdMap<Object, bool>,
    pub(crate) deleted_peerings: Vector<Uuid>,
    /// Whether the cluster has had peerings at a feature level that did not record their deletion.
    pub(crate) has_older_peerings: bool,
    /// The cluster IDs of forgotten datacenters.
    pub(crate) forgotten: Vector<String>,
}

/// A rule or a credential that can be deleted. The variants are in an order in which they can be.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Object {
    /// `allows` is `None` for an intention with permissions. A changed action makes another object.
    Intention {
        destination: String,
        peer: String,
        source: String,
        allows: Option<bool>,
    },
    Entry(Kind, String),
    BindingRule(Uuid),
    AuthMethod(String),
    Token(Uuid),
    Role(Uuid),
    Policy(Uuid),
}

/// Which of the objects that a log entry adds were deleted before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Revives {
    None,
    /// Those with a tombstone of the same create index: the first copy from a promoted primary.
    Deleted,
    /// Those with any tombstone: the first copy from a rebuilt primary, whose log has other indexes.
    DeletedNames,
    /// The restore of a snapshot of this cluster.
    All,
}

impl State {
    /// When this cluster took the place of a lost one.
    #[must_use]
    pub const fn rebuilt_at(&self) -> Option<Timestamp> {
        self.recovery.rebuilt
    }

    /// The feeds that have not worked since this cluster was rebuilt.
    pub fn awaited(&self) -> impl Iterator<Item = &Feed> {
        self.recovery.awaited.iter()
    }

    /// Whether running proxies may know more about other clusters than this rebuilt one does.
    #[must_use]
    pub fn is_catching_up(&self, now: Timestamp) -> bool {
        !self.recovery.awaited.is_empty() && self.rebuilt_at().is_some_and(|at| now.since(at) < CATCH_UP_MAX)
    }

    /// The objects that were deleted, and that a restore or a new primary has brought back.
    pub fn revived(&self) -> impl ExactSizeIterator<Item = &Object> {
        self.recovery.revived.keys()
    }

    /// Whether a revived intention has replaced one with another action. Deleting it would not bring that one back.
    #[must_use]
    pub fn has_changed_back(&self, object: &Object) -> bool {
        self.recovery.revived.get(object) == Some(&true)
    }

    /// Whether an operator has removed the datacenter with this cluster ID.
    #[must_use]
    pub fn has_forgotten(&self, cluster: &str) -> bool {
        self.recovery.forgotten.iter().any(|forgotten| forgotten == cluster)
    }

    pub(crate) fn record_forgotten(&mut self, cluster: String) {
        if self.level >= RECOVERY {
            push_bounded(&mut self.recovery.forgotten, cluster, RELATIONS_MAX);
        }
    }

    /// Whether this cluster has deleted a peering that it does not have. An empty cluster has deleted none.
    #[must_use]
    pub fn has_deleted_peering(&self, id: Uuid) -> bool {
        (DATACENTERS..RECOVERY).contains(&self.level)
            || self.recovery.deleted_peerings.contains(&id)
            || mutant::active(Mutant::UnknownPeeringIsDeleted)
            || self.recovery.has_older_peerings
    }

    pub(crate) fn record_deleted_peering(&mut self, id: Uuid) {
        if self.level >= RECOVERY {
            push_bounded(&mut self.recovery.deleted_peerings, id, RELATIONS_MAX);
        }
    }

    /// Compares the tables, so that no kind of command can be missed.
    pub(crate) fn record_deletions(&mut self, before: &Self, revives: Revives, now: Timestamp) {
        let is_federated = before.place().is_some();
        let is_same = self.config.ptr_eq(&before.config) && self.acl.changed_at == before.acl.changed_at;
        if self.level < RECOVERY || is_same || (!is_federated && revives == Revives::None && self.revived().len() == 0)
        {
            return;
        }
        let (former, present) = (differing(before, self), differing(self, before));
        // Local tokens come back only by a restore, and expired ones do no harm.
        let token = |state: &Self, object: &Object| {
            let Object::Token(accessor) = object else { return None };
            state
                .acl
                .tokens
                .get(accessor)
                .map(|token| (token.value.local, token.value.expires.is_some_and(|at| at <= now)))
        };
        for (object, created) in former.iter().filter(|(object, _)| !present.contains_key(object)) {
            self.recovery.revived.remove(object);
            if is_federated && token(before, object).is_none_or(|(is_local, has_expired)| !is_local && !has_expired) {
                push_bounded(&mut self.recovery.tombstones, (object.clone(), *created), TOMBSTONES_MAX);
            }
        }
        if revives == Revives::None {
            return;
        }
        let tombstones: BTreeMap<_, _> =
            before.recovery.tombstones.iter().map(|(object, at)| (object, *at)).collect_ordered();
        for (object, created) in present.into_iter().filter(|(object, _)| !former.contains_key(object)) {
            let deleted = tombstones.get(&object).filter(|at| revives == Revives::DeletedNames || **at == created);
            let has_expired = token(self, &object).is_some_and(|(_, has_expired)| has_expired);
            if (revives == Revives::All || deleted.is_some()) && !has_expired {
                let is_changed = matches!(&object, Object::Intention { destination, peer, source, .. }
                    if StateView::new(before).intention_of_peer(peer, &source.into(), &destination.into()).is_some());
                self.recovery.revived.insert(object, is_changed);
            }
        }
    }
}

fn push_bounded<T: Clone>(list: &mut Vector<T>, item: T, len_max: usize) {
    list.push_back(item);
    if list.len() > len_max {
        list.pop_front();
    }
}

/// The objects in those rows of `state` that differ in `other`, each with the create index of its row.
fn differing(state: &State, other: &State) -> BTreeMap<Object, u64> {
    fn rows<'a, K: Ord + Clone, T: PartialEq>(
        own: &'a OrdMap<K, Indexed<T>>,
        other: &'a OrdMap<K, Indexed<T>>,
        object: fn(K) -> Object,
    ) -> impl Iterator<Item = (Object, u64)> + 'a {
        differences(own, other).filter_map(move |(key, row, _)| Some((object(key.clone()), row?.create_index)))
    }
    let entries = differences(&state.config, &other.config).filter_map(|(_, row, _)| row);
    let (own, theirs) = (&state.acl, &other.acl);
    entries
        .flat_map(|row| objects_of(&row.value).into_iter().map(|object| (object, row.create_index)))
        .chain(rows(&own.rules, &theirs.rules, Object::BindingRule))
        .chain(rows(&own.methods, &theirs.methods, Object::AuthMethod))
        .chain(rows(&own.tokens, &theirs.tokens, Object::Token))
        .chain(rows(&own.roles, &theirs.roles, Object::Role))
        .chain(rows(&own.policies, &theirs.policies, Object::Policy))
        .collect_ordered()
}

fn objects_of(entry: &ConfigEntry) -> Vec<Object> {
    let Some(intentions) = entry.document::<ServiceIntentions>() else {
        return vec![Object::Entry(entry.kind(), entry.name().to_owned())];
    };
    let sources = intentions.sources.iter().map(|source| Object::Intention {
        destination: entry.name().to_owned(),
        peer: source.peer.clone(),
        source: source.name.to_string(),
        allows: source.action.map(|action| action == Action::Allow),
    });
    sources.collect()
}
