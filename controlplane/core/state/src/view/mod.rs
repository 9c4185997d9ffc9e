//! Queries of the replicated state. Each goes through a [`StateView`], which notes the topics that the answer depends
//! on.

mod acl;
mod ca;
mod catalog;
mod config_entry;
mod coordinate;
mod datacenter;
mod event;
mod gateway;
mod intention;
mod kv;
mod machine;
mod peering;
mod permissions;
mod ports;
mod prepared_query;
mod rate_limit_key;
mod session;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use weft_model::Topic;

use crate::state::State;

pub use catalog::Instance;
pub use datacenter::OwnData;
pub use gateway::IngressRoute;
pub use permissions::{CatalogPermissions, NEW_MESH_GATEWAY};
pub use prepared_query::{FailoverResult, NEAR_IP};

/// A view of the replicated state that notes the topics that queries depend on.
pub struct StateView<'a> {
    pub(crate) state: &'a State,
    topics: RefCell<BTreeSet<Topic>>,
    notes_topics: bool,
}

thread_local! {
    static QUERIES: Cell<u64> = const { Cell::new(0) };
}

/// Runs `work`, and counts its queries in all views. Tests compare this number for states of different sizes.
pub fn count_queries<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let before = QUERIES.get();
    (work(), QUERIES.get() - before)
}

/// The topics of the state that an answer depends on, with the index of their last change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reads {
    pub topics: BTreeSet<Topic>,
    /// The highest log index at which one of the answer's topics [may have changed](State::changed_at).
    pub changed_at: u64,
    /// The index to report to the client with the answer. This is `changed_at`, or the index of the whole table for
    /// missing keys and for objects that never existed. It is never 0.
    pub index: u64,
}

impl<'a> StateView<'a> {
    /// Creates a view of `state` that has not noted any topics.
    #[must_use]
    pub fn new(state: &'a State) -> Self {
        Self { state, topics: RefCell::default(), notes_topics: true }
    }

    /// Creates a view that notes no topics, for large reads that wait for whole tables or not at all.
    #[must_use]
    pub fn untracked(state: &'a State) -> Self {
        Self { notes_topics: false, ..Self::new(state) }
    }

    /// The state, for reads whose topics must not be noted in this view.
    #[must_use]
    pub fn state(&self) -> &'a State {
        self.state
    }

    /// The log index of the viewed state.
    #[must_use]
    pub fn state_index(&self) -> u64 {
        self.state.index
    }

    /// Notes that the answer of a query depends on `topic`.
    pub fn note(&self, topic: Topic) {
        QUERIES.set(QUERIES.get() + 1);
        if self.notes_topics {
            self.topics.borrow_mut().insert(topic);
        }
    }

    /// Whether a query so far depends on this topic.
    #[must_use]
    pub fn has_noted(&self, topic: &Topic) -> bool {
        self.topics.borrow().contains(topic)
    }

    /// The topics that the queries depend on.
    #[must_use]
    pub fn into_topics(self) -> BTreeSet<Topic> {
        self.topics.into_inner()
    }

    /// The topics that the queries so far depend on, and their indexes.
    #[must_use]
    pub fn reads(&self) -> Reads {
        let topics = self.topics.borrow().clone();
        let mut changed_at = 0;
        let mut index = 0;
        let mut floor = 0;
        for topic in &topics {
            let (topic_changed_at, topic_index) = self.state.indexes_of(topic);
            changed_at = changed_at.max(topic_changed_at);
            index = index.max(topic_index);
            if topic_changed_at == 0 {
                floor = floor.max(self.state.retention.floor(topic));
            }
        }

        // None of the objects has an index, so report the index of their tables.
        if index == 0 {
            index = topics.iter().filter_map(table).map(|table| self.state.touched_at(&table)).max().unwrap_or(0);
        }
        Reads { topics, changed_at: changed_at.max(floor), index: index.max(floor).max(1) }
    }
}

/// The topic of the table that contains the object of `topic`: for a node, the topic of all nodes.
pub(crate) fn table(topic: &Topic) -> Option<Topic> {
    match topic {
        Topic::Node(_) => Some(Topic::Nodes),
        Topic::Instance(..) | Topic::Service(_) | Topic::Connect(_) => Some(Topic::Services),
        Topic::ConfigEntry(kind, _) => Some(Topic::ConfigKind(*kind)),
        Topic::Intentions(_) => Some(Topic::AllIntentions),
        Topic::NodeSessions(_) => Some(Topic::Sessions),
        Topic::Imported(origin, _) => Some(Topic::Imports(origin.clone())),

        // These topics are whole tables, or need no table's index.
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
        | Topic::Acl(_)
        | Topic::AclObject(_)
        | Topic::Queries
        | Topic::Coordinates
        | Topic::Events
        | Topic::DefaultPolicy
        | Topic::JwtKeys
        | Topic::Revoked(_)
        | Topic::MeshDestinations
        | Topic::Transparent(_)
        | Topic::Datacenters
        | Topic::Replication
        | Topic::Imports(_)
        | Topic::Peerings
        | Topic::Trial
        | Topic::Cut(_)
        | Topic::Everything => None,
    }
}
