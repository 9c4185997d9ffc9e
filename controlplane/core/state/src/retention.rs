//! How long the state remembers deleted objects, and what replaces their rows afterwards.
//!
//! ```text
//! deletion ─> row with its index ─two Prune commands later─> no row, and a floor for its table
//! ```

use std::time::Duration;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use weft_model::feature::PRUNING;
use weft_model::{Timestamp, Topic};

use crate::state::State;
use crate::view::table;

/// The time between two [`Prune`](weft_model::Command::Prune) commands. Each drops what was deleted before the previous one.
pub const RETENTION: Duration = Duration::from_secs(3600);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Retention {
    pub(crate) period: Period,
    /// For the topic of each table, the log index up to which it has dropped rows.
    floors: OrdMap<Topic, u64>,
    pub(crate) dropped: DroppedCuts,
    /// The Raft node IDs of removed servers, oldest first. Those removed below the feature level [`PRUNING`] are missing.
    pub(crate) retired: Vector<u64>,
}

/// The beginning of the current retention period. It is stored, so that it continues under a new leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Period {
    pub(crate) at: Timestamp,
    pub(crate) index: u64,
    /// The ID of the snapshot restore that was in progress, and its number of chunks.
    pub(crate) restore: Option<(Uuid, usize)>,
}

/// The highest index that was dropped from each of the tables that make proxies close connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DroppedCuts {
    pub(crate) cuts: u64,
    pub(crate) revocations: u64,
    pub(crate) revoked_callers: u64,
}

impl Retention {
    /// The highest log index at which a topic without a row may have changed.
    pub(crate) fn floor(&self, topic: &Topic) -> u64 {
        floor_key(topic).and_then(|key| self.floors.get(&key).copied()).unwrap_or(0)
    }

    /// Records that the row of a topic was dropped.
    pub(crate) fn raise_floor(&mut self, topic: &Topic) {
        self.floors.extend(floor_key(topic).map(|key| (key, self.period.index)));
    }
}

/// The key of a topic's floor. It contains no name, so that the number of floors is fixed.
fn floor_key(topic: &Topic) -> Option<Topic> {
    if matches!(topic, Topic::Imported(..) | Topic::Imports(_)) {
        Some(Topic::Datacenters)
    } else if matches!(topic, Topic::Cut(_)) {
        Some(Topic::Services)
    } else {
        table(topic)
    }
}

impl State {
    /// Whether a retention period has ended. A clock that was set back ends it too, or pruning could stop for years.
    #[must_use]
    pub fn is_prune_due(&self, now: Timestamp) -> bool {
        let begun = self.retention.period.at;
        self.level >= PRUNING && now.since(begun).max(begun.since(now)) >= RETENTION
    }

    /// The log index at which the current retention period began. No row of a later change has been dropped.
    #[must_use]
    pub const fn retained_since(&self) -> u64 {
        self.retention.period.index
    }

    /// A log index after which the data of `topic` have not changed. Unlike [`State::touched_at`], it does not fall when an
    /// old row is dropped, so use it to validate a cache or to look for missed changes. It can rise without waking readers.
    #[must_use]
    pub fn changed_at(&self, topic: &Topic) -> u64 {
        if let Topic::Transparent(topic) = topic {
            return self.transparent_indexes.changed_at(topic);
        }
        match self.touched_at(topic) {
            0 => self.retention.floor(topic),
            index => index,
        }
    }
}
