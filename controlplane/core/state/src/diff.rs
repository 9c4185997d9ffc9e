//! Finds the differences between two versions of the replicated state. The cost depends on the differences alone,
//! because shared subtrees are skipped.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use weft_model::catalog::Indexed;
use weft_model::health::Check;
use weft_model::{NodeName, ServiceId, Session, SessionId, Topic};

use crate::state::State;
use crate::waiters::Changes;

/// A health check that differs between two states.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CheckChange<'a> {
    /// The former health check; `None` if the check was added.
    pub before: Option<&'a Indexed<Check>>,
    /// The current health check; `None` if the check was removed.
    pub after: Option<&'a Indexed<Check>>,
}

impl State {
    /// All topics that differ from the state `older`, to wake their readers.
    #[must_use]
    pub fn changes_since(&self, older: &Self) -> Changes {
        // These topics have a row that records their last change.
        let touched = differences(&older.touched, &self.touched)
            .chain(differences(&older.federation.touched, &self.federation.touched))
            .chain(differences(&older.narrow.0, &self.narrow.0));
        let mut topics: Vec<Topic> = touched.map(|(topic, ..)| topic.clone()).collect();
        topics.extend(self.transparent_indexes.since(&older.transparent_indexes));
        let revoked = differences(&older.revoked_holders.touched, &self.revoked_holders.touched);
        topics.extend(revoked.map(|(topic, ..)| Topic::Revoked(*topic)));

        // The others are found by comparing the data itself.
        topics.extend(differences(&older.kv.entries, &self.kv.entries).map(|(key, ..)| Topic::Kv(key.clone())));
        topics.extend(self.changed_instances(older).map(|(node, id)| Topic::Instance(node.clone(), id.clone())));
        topics.extend(self.session_changes(older).map(|(id, _)| Topic::Session(id)));
        topics.extend(self.changed_acl_objects(older));

        if self.default_policy != older.default_policy {
            topics.push(Topic::DefaultPolicy);
        }
        if self.jwt_keys != older.jwt_keys {
            topics.push(Topic::JwtKeys);
        }
        if self.destinations_changed_at.0 != older.destinations_changed_at.0 {
            topics.push(Topic::MeshDestinations);
        }
        Changes(topics.into_iter().collect())
    }

    /// The topics of the ACL tokens, policies and roles that differ from the state `older`.
    pub(crate) fn changed_acl_objects(&self, older: &Self) -> Vec<Topic> {
        let old = &older.acl;
        let new = &self.acl;
        if old.changed_at == new.changed_at {
            return Vec::new();
        }
        let tokens = differences(&old.tokens, &new.tokens).map(|(id, ..)| *id);
        let policies = differences(&old.policies, &new.policies).map(|(id, ..)| *id);
        let roles = differences(&old.roles, &new.roles).map(|(id, ..)| *id);
        tokens.chain(policies).chain(roles).map(Topic::AclObject).collect()
    }

    /// The sessions that were added or changed (`Some`) or removed (`None`) since the state `older`.
    pub fn session_changes<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (SessionId, Option<&'a Indexed<Session>>)> {
        differences(&older.sessions, &self.sessions).map(|(id, _, session)| (*id, session))
    }

    /// The health checks that were added, changed or removed since the state `older`, in no particular order.
    pub fn check_changes<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = CheckChange<'a>> {
        differences(&older.checks, &self.checks).map(|(_, before, after)| CheckChange { before, after })
    }

    /// The service instances that were added, changed or removed since the state `older`, in no particular order.
    pub fn changed_instances<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a (NodeName, ServiceId)> {
        differences(&older.services, &self.services).map(|(key, ..)| key)
    }
}

/// The keys whose rows differ between two versions of a table, each with its former and its current row.
pub(crate) fn differences<'a, K: Ord, V: PartialEq>(
    older: &'a OrdMap<K, V>,
    newer: &'a OrdMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    older.diff(newer).map(|item| match item {
        DiffItem::Add(key, after) => (key, None, Some(after)),
        DiffItem::Update { old: (_, before), new: (key, after) } => (key, Some(before), Some(after)),
        DiffItem::Remove(key, before) => (key, Some(before), None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_changed_and_removed_topics_are_reported() {
        let state = |topics: &[(Topic, u64)]| State { touched: topics.iter().cloned().collect(), ..State::default() };
        let older = state(&[(Topic::Nodes, 3), (Topic::Services, 4), (Topic::Checks, 5)]);
        let newer = state(&[(Topic::Nodes, 3), (Topic::Services, 9), (Topic::Ca, 8)]);
        let changes = newer.changes_since(&older);
        assert_eq!(changes.0.into_iter().collect::<Vec<_>>(), [Topic::Services, Topic::Checks, Topic::Ca]);
    }
}
