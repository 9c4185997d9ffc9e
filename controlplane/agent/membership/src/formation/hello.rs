//! Messages that servers exchange to form a cluster, before they replicate a Raft log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weft_model::{Timestamp, is_default};
use weft_raft::{LogEnd, Server};

use super::identity::{Pledge, Recovery};
use super::incarnation::Incarnation;

/// The version of the messages with which servers form a cluster.
pub(super) const PROTOCOL: u32 = 1;

/// The hello message: a server's identity and state, which it sends to other servers while a cluster forms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    pub(super) protocol: u32,
    pub(super) raft_id: u64,
    pub(super) server: Server,
    pub(super) datacenter: String,
    pub(super) version: String,
    /// The highest feature level that the server supports. Older servers do not send it, which counts as 0.
    pub(super) level: u32,
    /// The server's wall clock.
    pub(super) time: Timestamp,
    /// A random number, new at each start of the server.
    pub(super) nonce: u64,
    /// The server's [`Identity::count`](super::identity::Identity::count), which reveals older copies of its data
    /// directory.
    pub(super) count: u64,
    /// The server's cluster.
    pub(super) cluster: Option<String>,
    /// Whether the server's log contains a Raft configuration.
    pub(super) initialized: bool,
    /// `bootstrap_expect`; 0: the server does not bootstrap a cluster.
    pub(super) expect: u32,
    pub(super) pledge: Option<Pledge>,
    /// The number of the server's attempt to bootstrap a cluster:
    /// [`Identity::attempt`](super::identity::Identity::attempt).
    pub(super) attempt: u64,
    /// Whether the server takes part in its cluster: other servers have accepted it since its start.
    pub(super) settled: bool,
    /// The index of the server's last log entry.
    pub(super) last_log: u64,
    /// Servers before 0.5.0 send neither this field nor the following ones.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) log_end: Option<LogEnd>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) incarnation: Option<Incarnation>,
    /// The recovery for which the server offers its log.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) candidacy: Option<Recovery>,
    /// The ID of another server's recovery that this one supports.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) supports: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) leadership: Leadership,
    /// The number of voters in the server's Raft configuration.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) voters: usize,
}

/// Whether a server has a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Leadership {
    #[default]
    None,
    New,
    /// The server has had a leader for some seconds, without interruption.
    Stable,
}

impl Hello {
    /// The server's Raft ID, and its entry in the Raft configuration.
    pub(super) fn raft_entry(&self) -> (u64, Server) {
        (self.raft_id, self.server.clone())
    }
}

/// A request to another server while a cluster forms. Every request and answer also contains a hello.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Question {
    /// Only exchanges hello messages.
    Greet,
    /// An operator wants both servers in one cluster.
    Invite,
    /// Asks for the promise to join this cluster and no other.
    Pledge(Pledge),
    /// Asks to be added to the cluster. The request is forwarded to the leader.
    Join,
}

/// A request from another server, with that server's hello.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Asked {
    pub(super) hello: Hello,
    pub(super) question: Question,
}

/// A server's answer to any request of another server while a cluster forms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Answer {
    pub(super) hello: Hello,
    pub(super) verdict: Verdict,
    /// The servers that were recently in contact with the answering one.
    pub(super) known: BTreeMap<u64, Server>,
    /// The result of the answered request.
    pub(super) outcome: JoinProgress,
}

/// Whether the answering server accepts the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Verdict {
    /// The answering server accepts the sender of the request.
    Fine,
    /// Not decided yet.
    #[default]
    Pending,
    /// The answering server refuses the sender of the request.
    Refused(Refused),
}

/// Why a server refuses another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Refused {
    pub(super) why: String,
    pub(super) kind: Kind,
}

/// What a refusal by another server means for the refused server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// The two servers do not belong to the same cluster. Other servers may accept the refused one.
    Foreign,
    /// The refused server must not start with this configuration.
    Mendable,
    /// The refused server must not start with this data directory.
    Lasting,
    /// The refused server was removed from the cluster.
    Removed,
}

/// The result of a request to another server while a cluster forms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JoinProgress {
    /// There is no result besides the hello and whether the sender is accepted.
    #[default]
    Nothing,
    /// The server cannot pledge, for instance because it has already pledged to join another cluster. A successful
    /// pledge is part of the hello.
    NotPledged,
    /// The sender of the request is now a member of this cluster.
    Joined(String),
    /// The sender should ask to join again later, for this reason.
    NotNow(String),
}
