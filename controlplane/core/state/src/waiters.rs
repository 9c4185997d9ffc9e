//! The subscribers of each topic of the replicated state. A commit wakes only the readers of the topics that it
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;
use weft_model::mutant::{self, Mutant};
use weft_model::{Key, Topic};

/// The topics of the state that one or more commits changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes(pub BTreeSet<Topic>);

impl Changes {
    /// Adds the topics that later commits changed.
    pub fn extend(&mut self, later: Self) {
        if self.0.is_empty() { *self = later } else { self.0.extend(later.0) }
    }

    /// Whether the commits changed no topic.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The waiters of one topic by subscription number, so that removing one stays cheap with thousands of others.
type TopicWaiters = BTreeMap<u64, Weak<Waiter>>;

// A hash map is allowed here, because the order in which readers are woken does not matter.
#[allow(clippy::disallowed_types)]
type ByTopic = std::collections::HashMap<Topic, TopicWaiters>;

/// The waiters of all topics of the state.
#[derive(Default)]
struct Index {
    by_topic: ByTopic,
    /// How many KV key prefixes of each length are watched. A changed key takes one lookup per length, however many
    /// prefixes are watched.
    prefix_lengths: BTreeMap<usize, usize>,
    /// The highest subscription number that was assigned.
    newest: u64,
    /// Used by mutant M13, a deliberate bug for tests: topics whose next change wakes no reader.
    muted: BTreeSet<Topic>,
}

#[derive(Default)]
pub(crate) struct Waiters(Mutex<Index>);

#[derive(Default)]
struct Waiter {
    wake: Notify,
    fired: Mutex<BTreeSet<Topic>>,
}

/// A subscription to changes of topics in the state. Dropping it unsubscribes.
pub struct Subscription {
    number: u64,
    waiter: Arc<Waiter>,
    waiters: Arc<Waiters>,
    sets: Vec<Arc<BTreeSet<Topic>>>,
}

impl Waiters {
    pub(crate) fn subscribe(self: &Arc<Self>, topics: BTreeSet<Topic>) -> Subscription {
        let number = {
            let mut index = self.0.lock();
            index.newest += 1;
            index.newest
        };
        let waiter = Arc::default();
        let waiters = Arc::clone(self);
        let mut subscription = Subscription { number, waiter, waiters, sets: Vec::new() };
        subscription.watch(topics);
        subscription
    }

    pub(crate) fn watched_topics(&self) -> usize {
        self.0.lock().by_topic.len()
    }

    /// Runs `publish` and wakes the waiters in one step, as seen by [`Subscription::take_with`].
    pub(crate) fn wake_after<T>(&self, publish: impl FnOnce() -> T, changes: &Changes) -> T {
        let mut index = self.0.lock();
        let published = publish();
        if mutant::active(Mutant::DropWakeupAfterElection) {
            index.wake_except_muted(changes);
        } else {
            index.wake(changes);
        }
        published
    }
}

impl Index {
    fn wake(&self, changes: &Changes) {
        if changes.0.contains(&Topic::Everything) {
            for (topic, waiters) in &self.by_topic {
                fire(topic, waiters);
            }
            return;
        }

        for topic in &changes.0 {
            if let Some(waiters) = self.by_topic.get(topic) {
                fire(topic, waiters);
            }
            if let Topic::Kv(key) = topic {
                self.wake_prefixes_of(key);
            }
        }
    }

    fn wake_prefixes_of(&self, key: &Key) {
        for length in self.prefix_lengths.keys().take_while(|length| **length <= key.len()) {
            let Some(prefix) = key.get(..*length) else { continue };
            if let Some((topic, waiters)) = self.by_topic.get_key_value(&Topic::KvPrefix(prefix.into())) {
                fire(topic, waiters);
            }
        }
    }

    fn add(&mut self, topic: &Topic, number: u64, waiter: &Arc<Waiter>) {
        if let Some(waiters) = self.by_topic.get_mut(topic) {
            waiters.insert(number, Arc::downgrade(waiter));
            return;
        }

        if let Topic::KvPrefix(prefix) = topic {
            *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
        }
        let waiters = self.by_topic.entry(topic.clone()).or_default();
        waiters.insert(number, Arc::downgrade(waiter));
    }

    fn remove(&mut self, topic: &Topic, number: u64) {
        let Some(waiters) = self.by_topic.get_mut(topic) else { return };
        waiters.remove(&number);
        if !waiters.is_empty() {
            return;
        }

        self.by_topic.remove(topic);
        if let Topic::KvPrefix(prefix) = topic
            && let Some(count) = self.prefix_lengths.get_mut(&prefix.len())
        {
            *count -= 1;
            if *count == 0 {
                self.prefix_lengths.remove(&prefix.len());
            }
        }
    }

    /// Mutant M13, a deliberate bug for tests: the first change of each watched topic under a new leader wakes no
    /// reader. Every topic has to miss one, because the next change to a busy topic would otherwise make up for the
    /// loss at once.
    fn wake_except_muted(&mut self, changes: &Changes) {
        let kept = changes.0.iter().filter(|topic| !self.muted.remove(*topic)).cloned().collect();
        if changes.0.contains(&Topic::Timekeeper) {
            self.muted = self.by_topic.keys().cloned().collect();
        }
        self.wake(&Changes(kept));
    }
}

fn fire(topic: &Topic, waiters: &TopicWaiters) {
    for waiter in waiters.values().filter_map(Weak::upgrade) {
        waiter.fired.lock().insert(topic.clone());
        waiter.wake.notify_one();
    }
}

/// The topics that are in one of `sets` and in none of `others`.
fn difference<'a>(sets: &'a [Arc<BTreeSet<Topic>>], others: &[Arc<BTreeSet<Topic>>]) -> Vec<&'a Topic> {
    let unshared = sets.iter().filter(|set| !others.iter().any(|other| Arc::ptr_eq(set, other)));
    unshared.flat_map(|set| set.iter()).filter(|topic| !others.iter().any(|other| other.contains(topic))).collect()
}

impl Subscription {
    /// Replaces the topics of a subscription. Earlier commits do not wake the subscriber, so read the store's current
    /// state afterwards.
    pub fn watch(&mut self, topics: impl Into<Arc<BTreeSet<Topic>>>) {
        self.watch_all(vec![topics.into()]);
    }

    /// Like [`Self::watch`], for sets of topics that several subscriptions share. A set that stays costs nothing.
    pub fn watch_all(&mut self, sets: Vec<Arc<BTreeSet<Topic>>>) {
        let gone = difference(&self.sets, &sets);
        let added = difference(&sets, &self.sets);

        let mut index = self.waiters.0.lock();
        for topic in gone {
            index.remove(topic, self.number);
        }
        for topic in added {
            index.add(topic, self.number, &self.waiter);
        }
        drop(index);

        self.sets = sets;
    }

    /// Runs `read` and takes the changed topics, with no publication in between.
    pub(crate) fn take_with<T>(&mut self, read: impl FnOnce() -> T) -> (T, BTreeSet<Topic>) {
        let _index = self.waiters.0.lock();
        (read(), std::mem::take(&mut *self.waiter.fired.lock()))
    }

    /// Waits until a commit changes a topic of the subscription. Returns the topics that changed since the last call.
    pub async fn changed(&mut self) -> BTreeSet<Topic> {
        loop {
            let fired = std::mem::take(&mut *self.waiter.fired.lock());
            if !fired.is_empty() {
                return fired;
            }
            self.waiter.wake.notified().await;
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut index = self.waiters.0.lock();
        for topic in self.sets.iter().flat_map(|set| set.iter()) {
            index.remove(topic, self.number);
        }
    }
}
