//! The topics of the state from which the resources of a proxy are built.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use weft_model::Topic;
use weft_state::State;

/// The topics of one proxy: its own, and those that it shares with other instances. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Topics(pub(super) [Arc<TopicSet>; 2]);

/// Topics whose indexes are looked up once for each state, however many streams ask.
#[derive(Debug, Default)]
pub(super) struct TopicSet {
    pub(super) topics: Arc<BTreeSet<Topic>>,
    last: Mutex<Option<(u64, Indexes)>>,
}

/// When some topics have last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes {
    highest: u64,
    /// Also differs if an index has fallen, as after the removal of a row.
    checksum: u64,
}

impl TopicSet {
    pub(super) fn new(topics: BTreeSet<Topic>) -> Arc<Self> {
        Arc::new(Self { topics: Arc::new(topics), last: Mutex::default() })
    }

    pub(super) fn indexes(&self, state: &State) -> Indexes {
        let mut last = self.last.lock();
        if let Some((_, known)) = last.filter(|(index, _)| *index == state.index()) {
            return known;
        }
        let add = |indexes: Indexes, at: u64| Indexes {
            highest: indexes.highest.max(at),
            checksum: indexes.checksum.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(at),
        };
        // Pruning can hide a change, so it changes the checksum. It must not raise `highest`, because it wakes no stream.
        let start = Indexes { highest: 0, checksum: state.retained_since() };
        let indexes = self.topics.iter().map(|topic| state.touched_at(topic)).fold(start, add);
        *last = Some((state.index(), indexes));
        indexes
    }
}

impl Topics {
    /// All topics; some may come twice.
    pub fn iter(&self) -> impl Iterator<Item = &Topic> {
        self.sets().flat_map(|set| set.iter())
    }

    /// The topics in the sets in which streams share them.
    pub fn sets(&self) -> impl Iterator<Item = &Arc<BTreeSet<Topic>>> {
        self.0.iter().map(|set| &set.topics)
    }

    /// Whether the resources are built from this topic.
    #[must_use]
    pub fn contains(&self, topic: &Topic) -> bool {
        self.sets().any(|set| set.contains(topic))
    }

    /// The topics of `others` that are among these.
    pub fn intersection<'a>(&'a self, others: &'a BTreeSet<Topic>) -> impl Iterator<Item = &'a Topic> {
        others.iter().filter(|topic| self.contains(topic))
    }

    /// Whether none of `others` is among these topics.
    #[must_use]
    pub fn is_disjoint(&self, others: &BTreeSet<Topic>) -> bool {
        self.sets().all(|set| set.is_disjoint(others))
    }

    /// The log index of the last change of any of the topics.
    #[must_use]
    pub fn changed_at(&self, state: &State) -> u64 {
        self.0.iter().map(|set| set.indexes(state).highest).fold(0, u64::max)
    }
}
