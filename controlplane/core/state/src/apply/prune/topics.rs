//! Drops the indexes of deleted objects. An object that exists keeps its index, so its readers notice nothing.

use weft_model::config_entry::{Kind, PROXY_DEFAULTS_NAME};
use weft_model::names::WILDCARD;
use weft_model::replication::Listing;
use weft_model::{ServiceName, Topic};

use crate::history::Subject;
use crate::{State, StateView};

/// The most rows that one command drops, because all other writes wait for it.
const ROWS_MAX: usize = 100_000;

impl State {
    /// Returns whether all rows that are due were dropped.
    pub(super) fn prune_topics(&mut self) -> bool {
        let upto = self.retained_since();
        let rows = self.touched.iter().chain(&self.federation.touched);
        let due = rows.filter(|(topic, index)| **index <= upto && !self.needs_row(topic, **index));
        let due = Vec::from_iter(due.take(ROWS_MAX).map(|(topic, _)| topic.clone()));

        for topic in &due {
            let table = if topic.is_about_other_clusters() { &mut self.federation.touched } else { &mut self.touched };
            table.remove(topic);
            self.retention.raise_floor(topic);
        }
        due.len() < ROWS_MAX
    }

    /// Whether a topic that last changed at `index` still has data, or a report needs that index.
    fn needs_row(&self, topic: &Topic, index: u64) -> bool {
        match topic {
            Topic::Node(name) | Topic::NodeSessions(name) => self.nodes.contains_key(name),
            // An instance that exists has a modify index instead of a row.
            Topic::Instance(..) => false,
            Topic::Service(name) => self.has_service(name) || self.departed_gateways.contains(name),
            Topic::Connect(name) => self.has_service(name),
            Topic::Cut(name) => *name == WILDCARD || self.is_recent_service(name),
            Topic::Intentions(name) => {
                *name == WILDCARD || self.has_rules(name) || self.is_recent_service(name) || self.is_in_trial(index)
            }
            // A decoded state takes the index of `ListenerDefaults` from this row.
            Topic::ConfigEntry(Kind::ProxyDefaults, name) if name == PROXY_DEFAULTS_NAME => true,
            Topic::ConfigEntry(kind, name) => {
                // Other datacenters find their copy of a revision by these rows.
                let subject = Subject::Entry(*kind, name.clone());
                self.config.contains_key(&(*kind, name.clone()))
                    || self.config.contains_key(&(Kind::Canary, name.clone()))
                    || self.revision(index).is_some_and(|revision| revision.before(&subject).is_some())
                    || self.is_in_trial(index)
            }
            Topic::Imported(origin, listing) => {
                self.federation.imported_from(origin, listing).next().is_some_and(|((_, of, ..), _)| of == listing)
            }
            Topic::Imports(origin) => self.federation.imported_from(origin, &Listing::MeshGateways).next().is_some(),

            // There is a fixed number of these topics, or they have no rows.
            Topic::Nodes
            | Topic::Services
            | Topic::Checks
            | Topic::ConfigKind(_)
            | Topic::AllIntentions
            | Topic::Ca
            | Topic::TrustDomain
            | Topic::ListenerDefaults
            | Topic::Kv(_)
            | Topic::KvPrefix(_)
            | Topic::Session(_)
            | Topic::Sessions
            | Topic::LockDelays
            | Topic::Timekeeper
            | Topic::Autopilot
            | Topic::Queries
            | Topic::Coordinates
            | Topic::Events
            | Topic::Acl(_)
            | Topic::AclObject(_)
            | Topic::DefaultPolicy
            | Topic::JwtKeys
            | Topic::Datacenters
            | Topic::Replication
            | Topic::Peerings
            | Topic::Trial
            | Topic::Revoked(_)
            | Topic::MeshDestinations
            | Topic::Transparent(_)
            | Topic::Everything => true,
        }
    }

    /// Whether a proxy may serve this name. A service behind a terminating gateway has a virtual IP or `service-defaults`.
    fn has_service(&self, name: &ServiceName) -> bool {
        self.derived.names_service(name)
            || self.virtual_ips.by_name.contains_key(name)
            || self.config.contains_key(&(Kind::ServiceDefaults, name.to_string()))
    }

    /// Whether a service exists, or has left during the current retention period.
    fn is_recent_service(&self, name: &ServiceName) -> bool {
        let is_recent = |topic: Topic| self.touched_at(&topic) > self.retained_since();
        self.has_service(name) || is_recent(Topic::Service(name.clone())) || is_recent(Topic::Connect(name.clone()))
    }

    /// Whether a service exists, or the rows of its deletion do. That of a departed mesh gateway only tells its age.
    pub(super) fn knows_service(&self, name: &ServiceName) -> bool {
        self.has_service(name)
            || (self.touched.contains_key(&Topic::Service(name.clone())) && !self.departed_gateways.contains(name))
            || self.touched.contains_key(&Topic::Connect(name.clone()))
    }

    /// Whether intentions or grants have exactly this destination.
    pub(super) fn has_rules(&self, destination: &ServiceName) -> bool {
        self.config.contains_key(&(Kind::ServiceIntentions, destination.to_string()))
            || !StateView::untracked(self).grants_to(destination).is_empty()
    }

    /// Whether a running trial began before this log index. Its report says whether the policy has changed since.
    fn is_in_trial(&self, index: u64) -> bool {
        StateView::untracked(self).trials().any(|trial| trial.value.based_on < index)
    }
}
