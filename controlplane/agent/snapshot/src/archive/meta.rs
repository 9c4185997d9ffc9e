//! `meta.json`: describes a snapshot archive, for users and for the server that restores it.

use serde::{Deserialize, Serialize};

/// The metadata of a snapshot archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Meta {
    /// The version of the snapshot archive format, not of the state.
    pub version: u32,
    /// The ID of the snapshot: `<term>-<index>-<milliseconds since the epoch>`.
    #[serde(rename = "ID")]
    pub id: String,
    /// The Raft log index of the saved state.
    pub index: u64,
    pub term: u64,
    /// The Raft peers at the time of the snapshot. Informational: a restore ignores them.
    #[serde(default)]
    pub configuration: Configuration,
    #[serde(default)]
    pub configuration_index: u64,
    /// The size of the archive's `state.bin` in bytes.
    pub size: u64,
    /// Whether `state.bin` is encrypted with a key derived from the join secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sealed: bool,
    /// The feature level of the cluster that saved the snapshot.
    #[serde(default, skip_serializing_if = "is_lowest")]
    pub level: u32,
}

#[allow(clippy::trivially_copy_pass_by_ref)]
fn is_lowest(level: &u32) -> bool {
    *level == 0
}

/// The Raft peers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Configuration {
    #[serde(default)]
    pub servers: Vec<Peer>,
}

/// A Raft peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    #[serde(rename = "ID")]
    pub id: String,
    pub address: String,
    /// The peer's role in Raft: 0 for a voter, 1 for a non-voter.
    pub suffrage: u8,
}

impl Meta {
    /// The version of the snapshot archive format that weft writes.
    pub const VERSION: u32 = 1;
}
