//! User events: short messages to all agents, or to those that match filters.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A user event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    pub id: Uuid,
    pub name: String,
    pub payload: Bytes,
    /// Regular expressions that the agent's node name, the name of one of its services, and a tag of that service must
    /// match. Empty matches all.
    pub node_filter: String,
    pub service_filter: String,
    pub tag_filter: String,
    /// The number of this event in the order of all user events. Applying the Raft command sets it.
    pub time: u64,
}

impl UserEvent {
    /// The number of user events that are kept in the replicated state.
    pub const KEPT: usize = 256;
    /// The largest size of a user event's name and payload together, in bytes.
    pub const SIZE_MAX: usize = 512;

    /// The index that blocking queries get for a list of user events whose newest event is this one.
    #[must_use]
    pub fn index(&self) -> u64 {
        let (high, low) = self.id.as_u64_pair();
        high ^ low
    }
}
