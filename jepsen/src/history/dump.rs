//! The raft states that servers reported during a test run, and measurements and exits of their processes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One response of `GET /v1/weft/debug/raft`, a line of `dumps/<server>.jsonl`. Fields that a server may leave out are
/// optional; those that exist must be right.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dump {
    /// When the harness had received the complete response.
    pub ns: u64,
    pub server: String,
    /// How many times the server was started: a restarted server may have lost data that was not durable.
    pub boot: u64,
    /// The server's data directory was emptied or replaced before this start of the server, so checkers must not
    /// compare this state with the server's earlier ones.
    pub fresh: bool,
    /// Whether the server ran the released version, in an upgrade test.
    pub released: bool,
    pub body: Value,
}

/// The term and the index of a raft log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

impl Dump {
    /// A numeric field of the reported raft state, e.g. `Term`.
    #[must_use]
    pub fn number(&self, key: &str) -> Option<u64> {
        self.body.get(key).and_then(Value::as_u64)
    }

    /// A text field of the reported raft state, e.g. `Cluster`.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<&str> {
        self.body.get(key).and_then(Value::as_str)
    }

    /// Whether the server believes that it is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.text("Role") == Some("Leader")
    }

    /// The last entry of the server's raft log.
    #[must_use]
    pub fn last(&self) -> Option<LogId> {
        Some(LogId { term: self.number("LastLogTerm")?, index: self.number("LastLogIndex")? })
    }

    /// The last entry of the server's raft log, if it is committed. It is the only committed entry whose term the
    /// server reports.
    #[must_use]
    pub fn committed(&self) -> Option<LogId> {
        self.last().filter(|last| last.index > 0 && self.number("CommitIndex") == Some(last.index))
    }

    /// The ids of the members in the server's raft configuration.
    #[must_use]
    pub fn members(&self) -> Option<Vec<u64>> {
        let members = self.body.get("Members")?.as_array()?;
        members.iter().map(|member| member.get("ID")?.as_u64()).collect()
    }

    /// The index of the last log entry applied to the hashed state, and the hash of this state.
    #[must_use]
    pub fn state_hash(&self) -> Option<(u64, &str)> {
        Some((self.number("StateIndex")?, self.text("StateHash")?))
    }
}

/// The resource usage of a server process at one time, a line of `samples.jsonl`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub ns: u64,
    pub server: String,
    pub boot: u64,
    pub fds: Option<u64>,
    pub rss_bytes: Option<u64>,
    pub threads: Option<u64>,
    /// The number of tasks of the async runtime, as the server reports it.
    pub tasks: Option<u64>,
    pub disk_bytes: Option<u64>,
    /// CPU time of all threads, and time that they waited for a CPU, since the start of the process.
    pub run_ns: Option<u64>,
    pub wait_ns: Option<u64>,
    /// Duration of an fsync of a small file by the harness on the same machine at that time.
    pub sync_us: Option<u64>,
}

/// The exit of a server process, a line of `exits.jsonl`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exit {
    pub ns: u64,
    pub server: String,
    pub boot: u64,
    pub code: Option<i32>,
    pub signal: Option<i32>,
    /// Whether the harness caused or allowed the exit, e.g. by a kill or a failed disk.
    pub expected: bool,
    /// When the harness sent SIGTERM, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigterm_ns: Option<u64>,
    pub why: String,
}

impl Exit {
    /// The reason of the exits after which all servers of a datacenter start without their data.
    pub const CLUSTER_LOST: &str = "the cluster loses its data";
}

/// An event that is not the outcome of an operation, a line of `markers.jsonl`. A run with markers never passes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Marker {
    pub ns: u64,
    pub kind: MarkerKind,
    pub what: String,
    #[serde(default)]
    pub detail: BTreeMap<String, Value>,
}

/// The cause of a marker, i.e. of an event that keeps a test run from passing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MarkerKind {
    /// The test harness failed, so the run proves nothing.
    Harness,
    /// The system under test sent a response with an unknown status or format.
    Unexpected,
}
