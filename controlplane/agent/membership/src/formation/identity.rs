//! A server's durable identity: `server.json` in the data directory, replaced atomically and synced.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weft_raft::{LogEnd, Server};

use super::incarnation::Incarnation;

/// The state of cluster formation that a server keeps on disk.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    /// The server's Raft ID: random, and never used again.
    pub raft_id: u64,
    pub datacenter: String,
    /// Incremented at each start and after each minute of running. Other servers record it: a lower count than before
    /// reveals an older copy of the data directory.
    pub count: u64,
    /// The ID of the server's cluster, which never changes.
    pub cluster: Option<String>,
    pub(crate) pledge: Option<Pledge>,
    /// Incremented whenever this server begins or abandons an attempt to bootstrap a cluster.
    pub attempt: u64,
    /// All servers have pledged to join the new cluster, so this server must complete the bootstrap, even after a
    /// crash.
    pub(crate) founding: bool,
    /// Whether the server has left its cluster.
    pub left: bool,
    /// Why the cluster has refused this data directory for good. Later starts fail with this reason.
    pub refused: Option<String>,
    /// The last known [`Identity::count`] of each peer.
    pub peers: BTreeMap<u64, Count>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) incarnation: Option<Incarnation>,
    /// The addresses of the servers before the last recovery, at which other survivors may return.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) former_addresses: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) recovery: Option<Recovery>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) support: Option<Support>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transition: Option<Transition>,
}

/// An operator's request to recover the cluster from this server's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    /// The ID of the incarnation that the recovery would begin.
    pub(crate) id: String,
    /// The servers that the operator wants to keep, including this one.
    pub(crate) peers: BTreeMap<u64, Server>,
    /// A better survivor, and the end of its log. This is final, because an operator has to stop that server in order
    /// to recover it.
    pub(crate) yielded_to: Option<(Server, LogEnd)>,
}

/// A promise to follow the recovery of one server and no other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Support {
    /// See [`Recovery::id`].
    pub(crate) recovery: String,
    pub(crate) candidate: Server,
    /// The candidate's [`Identity::count`] at the time of the promise.
    pub(crate) count: u64,
}

/// A change of the log that the next start makes before it opens Raft. A refused server waits for `--rejoin-as-new`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Transition {
    /// Become the only voter of this incarnation.
    Found(Incarnation),
    /// Set the log aside, and join this incarnation as a new server.
    Follow(Option<Incarnation>),
}

/// The [`Identity::count`] in a server's hello, and the nonce of the start in which the server sent it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    pub count: u64,
    pub nonce: u64,
}

/// A promise to join one cluster and no other.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pledge {
    pub(crate) cluster: String,
    /// The Raft ID of the server that bootstraps the cluster.
    pub(crate) founder: u64,
    pub(crate) attempt: u64,
    pub(crate) members: BTreeMap<u64, Server>,
}

impl Identity {
    /// The identity of a new server.
    pub fn new(raft_id: u64, datacenter: &str) -> Self {
        Self { raft_id, datacenter: datacenter.to_owned(), ..Self::default() }
    }

    /// The cluster whose servers may call this one: its own, or the one that it has pledged to join.
    pub(crate) fn cluster_or_pledge(&self) -> Option<&str> {
        self.cluster.as_deref().or_else(|| self.pledge.as_ref().map(|pledge| pledge.cluster.as_str()))
    }

    /// The name of the cluster in Raft's messages. It includes the incarnation, so that no other one can take part.
    pub fn raft_cluster(&self) -> Option<String> {
        let cluster = self.cluster_or_pledge()?;
        match &self.incarnation {
            Some(incarnation) => Some(format!("{cluster}/{}", incarnation.id)),
            None => Some(cluster.to_owned()),
        }
    }

    /// Whether a recovery keeps this server out of Raft until it restarts.
    pub fn awaits_recovery(&self) -> bool {
        self.recovery.is_some() || self.transition.is_some()
    }

    /// The recovery for which this server still offers its log.
    pub(crate) fn candidacy(&self) -> Option<&Recovery> {
        self.recovery.as_ref().filter(|recovery| recovery.yielded_to.is_none())
    }
}
