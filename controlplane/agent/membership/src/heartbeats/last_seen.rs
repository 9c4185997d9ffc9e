//! The last heartbeat of each client agent, received by this server or reported by another one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_model::NodeName;

/// A client agent without a heartbeat for this long is forgotten.
const KEPT: Duration = Duration::from_secs(60);

/// The time of each agent's last heartbeat. Clones share it.
#[derive(Clone, Default)]
pub struct LastSeen(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    last_heartbeats: HashMap<NodeName, Instant>,
    /// When the leader last accepted a report of this server, or this server last was the leader.
    leader_contact: Option<Instant>,
}

impl LastSeen {
    /// Records that a client agent's heartbeat was received the time `ago` before now.
    pub fn record(&self, node: NodeName, ago: Duration) {
        let Some(at) = Instant::now().checked_sub(ago) else { return };
        let mut inner = self.0.lock();
        let last = inner.last_heartbeats.entry(node).or_insert(at);
        *last = at.max(*last);
    }

    /// Forgets the heartbeats of a client agent that has left the cluster.
    pub fn remove(&self, node: &NodeName) {
        self.0.lock().last_heartbeats.remove(node);
    }

    /// The client agents whose last heartbeat was within `time`, and how long ago it was.
    pub(super) fn seen_within(&self, time: Duration) -> BTreeMap<NodeName, Duration> {
        let now = Instant::now();
        let mut inner = self.0.lock();
        inner.last_heartbeats.retain(|_, at| now.duration_since(*at) < KEPT);
        let heard = inner.last_heartbeats.iter().map(|(node, at)| (node.clone(), now.duration_since(*at)));
        heard.filter(|(_, ago)| *ago < time).collect()
    }

    pub(super) fn record_leader_contact(&self) {
        self.0.lock().leader_contact = Some(Instant::now());
    }

    /// Whether this server was in contact with the leader within this time.
    pub fn has_leader_contact(&self, within: Duration) -> bool {
        self.0.lock().leader_contact.is_some_and(|at| at.elapsed() < within)
    }
}
