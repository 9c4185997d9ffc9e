//! The record of injected faults. The nemesis writes it, and checkers read it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One line of `nemesis.jsonl`: a fault, and the period in which it was in force.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// `F1` to `F30`.
    pub fault: String,
    /// A description of the fault, e.g. `partition: halves`.
    pub what: String,
    /// The servers that the fault targeted.
    #[serde(default)]
    pub targets: Vec<String>,
    pub state: FaultState,
    pub start_ns: u64,
    /// When the fault ended; `None`: at the end of the run.
    pub end_ns: Option<u64>,
    #[serde(default)]
    pub leader: LeaderCase,
    /// The directed links between servers that the fault cut for the whole period. Exception: the fault `flap` resets
    /// connections for 150 ms and lets the links work for 150 ms, in turns.
    #[serde(default)]
    pub cut: Vec<Link>,
    /// The observed effects of the fault, e.g. dropped packets, lost bytes, exit codes.
    #[serde(default)]
    pub observed: Value,
}

/// Whether the fault was injected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FaultState {
    /// The fault was in force, and an effect was observed.
    Installed,
    /// The fault was not injected, for the given reason.
    Skipped(String),
    /// The fault was injected, but no effect was observed.
    Indeterminate(String),
    /// A record without a state, which does not prove that the fault was in force.
    #[default]
    Unknown,
}

/// Whether the fault affected the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaderCase {
    /// The fault affected the leader, e.g. killed it or left it in the minority.
    Hit,
    /// The fault affected only followers.
    Spared,
    /// The distinction does not apply to this fault, or the leader was not known.
    #[default]
    Unknown,
}

/// One direction of the connection between two servers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    pub from: String,
    pub to: String,
}

impl FaultRecord {
    /// The key in `observed` for the time after which a connected majority has acknowledged a write.
    pub const FIRST_WRITE_MS: &str = "first_write_ms";

    /// The description of a cut between the datacenters, by which checkers recognize it.
    pub const WAN_CUT: &str = "partition: datacenters";

    /// The description of the restart of a sidecar. Its target is the sidecar's service.
    pub const SIDECAR_RESTART: &str = "restart a sidecar";

    /// Whether the fault was in force at this time.
    #[must_use]
    pub fn covers(&self, ns: u64) -> bool {
        self.state == FaultState::Installed && self.start_ns <= ns && self.end_ns.is_none_or(|end| ns < end)
    }
}
