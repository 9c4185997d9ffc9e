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
use weft_model::acl::Token;
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceIntentions, Source};
use weft_model::feature::{CAREFUL_RESTORES, DATACENTERS, RECOVERY};
use weft_model::intention::Action;
use weft_model::mutant::{self, Mutant};
use weft_model::replication::Feed;
use weft_model::{NodeName, ServiceId, Timestamp};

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
    /// With each object, whether it has replaced a later form of itself, or is a restriction that the restore has removed.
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
    Query(Uuid),
    /// An instance that no agent keeps in step.
    Instance(NodeName, ServiceId),
    DefaultPolicy,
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

    /// Whether a revived object has replaced a later form, or is gone. Deleting it would not bring that form back.
    #[must_use]
    pub fn has_changed_back(&self, object: &Object) -> bool {
        self.recovery.revived.get(object) == Some(&true)
    }

    /// The ACL objects of this state that `after` lacks or has with other content, except for expired tokens. Tokens come
    /// last, because there can be very many.
    #[must_use]
    pub fn acl_losses(&self, after: &Self, now: Timestamp) -> Vec<Object> {
        let is_lost = |object: &Object| match (self.token_of(object), after.token_of(object)) {
            (Some(old), _) if old.expires.is_some_and(|expires| expires <= now) => false,
            // Each cluster creates the same anonymous token at another time.
            (Some(old), Some(new)) => *old != Token { created: old.created, ..new.clone() },
            _ => !is_same(object, self, after),
        };

        let policies = self.acl.policies.keys().copied().map(Object::Policy);
        policies
            .chain(self.acl.roles.keys().copied().map(Object::Role))
            .chain(self.acl.methods.keys().cloned().map(Object::AuthMethod))
            .chain(self.acl.rules.keys().copied().map(Object::BindingRule))
            .chain(self.acl.tokens.keys().copied().map(Object::Token))
            .filter(is_lost)
            .collect()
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

    /// Updates two recovery tables after a command. In a federation, `tombstones` gets the rules and credentials that
    /// the command has deleted. `revived` gets those that a restore, or the first replication from a new primary, has
    /// brought back; they are only listed, not deleted again. Compares the states, so that no kind of command can be
    /// missed.
    pub(crate) fn record_deletions(&mut self, before: &Self, revives: Revives, now: Timestamp) {
        let is_restore = revives == Revives::All;
        if self.level >= CAREFUL_RESTORES {
            if is_restore {
                self.record_changed_back(before);
            } else {
                self.unlist_rewritten(before);
            }
        }

        let is_federated = before.place().is_some();
        let is_unchanged = self.config.ptr_eq(&before.config) && self.acl.changed_at == before.acl.changed_at;
        let has_nothing_to_track = !is_federated && revives == Revives::None && self.revived().len() == 0;
        if self.level < RECOVERY || is_unchanged || has_nothing_to_track {
            return;
        }

        // The objects in the changed rows, before and after the command, each with its row's create index.
        let former = differing(before, self);
        let present = differing(self, before);
        let has_expired = |token: &Token| token.expires.is_some_and(|expires| expires <= now);

        // The objects that the command has deleted.
        for (object, created) in former.iter().filter(|(object, _)| !present.contains_key(object)) {
            // `true` marks what a restore has overwritten or removed, so the restore itself must leave it listed.
            if !is_restore || self.recovery.revived.get(object) != Some(&true) {
                self.recovery.revived.remove(object);
            }
            // Local tokens come back only by a restore, and expired ones do no harm.
            if is_federated && before.token_of(object).is_none_or(|token| !token.local && !has_expired(token)) {
                push_bounded(&mut self.recovery.tombstones, (object.clone(), *created), TOMBSTONES_MAX);
            }
        }
        if revives == Revives::None {
            return;
        }

        // The objects that the command has added.
        let tombstones: BTreeMap<_, _> = before.recovery.tombstones.iter().map(|(object, at)| (object, *at)).collect();
        for (object, created) in present.into_iter().filter(|(object, _)| !former.contains_key(object)) {
            // A rebuilt primary (`DeletedNames`) has other log indexes, so create indexes cannot be compared.
            let was_deleted =
                tombstones.get(&object).is_some_and(|at| revives == Revives::DeletedNames || *at == created);
            if (is_restore || was_deleted) && !self.token_of(&object).is_some_and(has_expired) {
                // An intention with another action is another object: it has overwritten the one with these names.
                let is_changed = matches!(&object, Object::Intention { destination, peer, source, .. }
                    if StateView::new(before).intention_of_peer(peer, &source.into(), &destination.into()).is_some());
                self.recovery.revived.insert(object, is_changed);
            }
        }
    }

    /// The stored token, if the object is one.
    fn token_of(&self, object: &Object) -> Option<&Token> {
        let Object::Token(accessor) = object else { return None };
        Some(&self.acl.tokens.get(accessor)?.value)
    }
}

impl State {
    /// Takes the objects that a command has written off the list of what a restore has undone.
    fn unlist_rewritten(&mut self, before: &Self) {
        let is_decided = |object: &Object, is_changed: bool| {
            (is_changed || matches!(object, Object::Query(_) | Object::Instance(..))) && !is_same(object, before, self)
        };
        let decided = self.recovery.revived.iter().filter(|(object, is_changed)| is_decided(object, **is_changed));
        for object in Vec::from_iter(decided.map(|(object, _)| object.clone())) {
            self.recovery.revived.remove(&object);
        }
    }

    /// Adds to `revived` what a restore has undone, besides the deletions of rules and credentials. `self` is the restored
    /// state, and `before` the one that it replaces.
    fn record_changed_back(&mut self, before: &Self) {
        // The values of `revived`: the restore has overwritten or removed a later form, or has brought a deleted object back.
        const OVERWRITTEN: bool = true;
        const UNDELETED: bool = false;

        // Rules and credentials that have older content again are in both maps. Of the removed ones, only restrictions count.
        let changed_or_removed = differing(before, self);
        let changed_or_added = differing(self, before);
        let restricts = |object: &Object| match object {
            Object::Intention { allows, destination, peer, source } => {
                *allows != Some(true) && intention(self, destination, peer, source).is_none()
            }
            Object::Entry(kind, _) => !matches!(kind, Kind::Grant | Kind::Canary),
            Object::BindingRule(_) | Object::AuthMethod(_) | Object::Token(_) | Object::Role(_) | Object::Policy(_) => {
                false
            }
            Object::Query(_) | Object::Instance(..) | Object::DefaultPolicy => false,
        };
        let changed =
            changed_or_removed.into_keys().filter(|object| changed_or_added.contains_key(object) || restricts(object));

        // An entry of intentions stands only for its JWT requirement, because its sources are separate objects.
        let jwt_requirements = before
            .entries_of(Kind::ServiceIntentions)
            .map(|(name, _)| Object::Entry(Kind::ServiceIntentions, name.clone()));

        let mut undone = Vec::new();
        for object in changed.chain(jwt_requirements).chain([Object::DefaultPolicy]) {
            if !is_same(&object, before, self) {
                undone.push((object, OVERWRITTEN));
            }
        }
        for id in self.queries.keys() {
            let query = Object::Query(*id);
            if !is_same(&query, before, self) {
                undone.push((query, if before.queries.contains_key(id) { OVERWRITTEN } else { UNDELETED }));
            }
        }

        // Instances that are back on a node without an agent that would remove them again.
        let has_agent =
            |node: &NodeName| self.checks.contains_key(&(node.clone(), weft_model::health::SERF_HEALTH.into()));
        let instances = self.services.keys().filter(|key| !before.services.contains_key(*key) && !has_agent(&key.0));
        for (node, id) in instances.take(TOMBSTONES_MAX) {
            undone.push((Object::Instance(node.clone(), id.clone()), UNDELETED));
        }

        self.recovery.revived.extend(undone);
    }
}

fn intention<'a>(state: &'a State, destination: &str, peer: &str, source: &str) -> Option<&'a Source> {
    let entry = StateView::untracked(state).document::<ServiceIntentions>(destination)?;
    entry.sources.iter().find(|stored| stored.peer == peer && stored.name.as_str() == source)
}

/// Whether two states have an object with the same content, or both lack it.
fn is_same(object: &Object, one: &State, other: &State) -> bool {
    fn row<K: Ord, T: PartialEq>(key: &K, one: &OrdMap<K, Indexed<T>>, other: &OrdMap<K, Indexed<T>>) -> bool {
        one.get(key).map(|row| &row.value) == other.get(key).map(|row| &row.value)
    }

    match object {
        Object::Intention { destination, peer, source, .. } => {
            let rule =
                |state| intention(state, destination, peer, source).map(|stored| (stored.action, &stored.permissions));
            rule(one) == rule(other)
        }
        // Compare only the entry's JWT requirement. Each of its sources is a separate `Object::Intention`.
        Object::Entry(Kind::ServiceIntentions, name) => {
            let tokens = |state| {
                StateView::untracked(state).document::<ServiceIntentions>(name).and_then(|entry| entry.jwt.as_ref())
            };
            tokens(one) == tokens(other)
        }
        Object::Entry(kind, name) => row(&(*kind, name.clone()), &one.config, &other.config),
        Object::BindingRule(id) => row(id, &one.acl.rules, &other.acl.rules),
        Object::AuthMethod(name) => row(name, &one.acl.methods, &other.acl.methods),
        Object::Token(id) => row(id, &one.acl.tokens, &other.acl.tokens),
        Object::Role(id) => row(id, &one.acl.roles, &other.acl.roles),
        Object::Policy(id) => row(id, &one.acl.policies, &other.acl.policies),
        Object::Query(id) => row(id, &one.queries, &other.queries),
        Object::Instance(node, id) => {
            let key = (node.clone(), id.clone());
            one.services.contains_key(&key) == other.services.contains_key(&key)
        }
        Object::DefaultPolicy => {
            StateView::untracked(one).default_policy() == StateView::untracked(other).default_policy()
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
    let own = &state.acl;
    let theirs = &other.acl;
    entries
        .flat_map(|row| objects_of(&row.value).into_iter().map(|object| (object, row.create_index)))
        .chain(rows(&own.rules, &theirs.rules, Object::BindingRule))
        .chain(rows(&own.methods, &theirs.methods, Object::AuthMethod))
        .chain(rows(&own.tokens, &theirs.tokens, Object::Token))
        .chain(rows(&own.roles, &theirs.roles, Object::Role))
        .chain(rows(&own.policies, &theirs.policies, Object::Policy))
        .collect()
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
