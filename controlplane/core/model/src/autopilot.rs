//! The autopilot configuration, `/v1/operator/autopilot/configuration`.

use serde::{Deserialize, Serialize};

use crate::time::GoDuration;

/// Consul's autopilot configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotConfig {
    /// Remove failed servers from the cluster when a new server joins.
    pub cleanup_dead_servers: bool,
    /// A server is unhealthy if the leader has had no contact with it for longer than this.
    pub last_contact_threshold: GoDuration,
    /// A server is unhealthy if its Raft log is behind the leader's by more entries than this.
    pub max_trailing_logs: u64,
    /// Remove no server if fewer voters than this would remain. 0 means no limit.
    pub min_quorum: u64,
    /// A new server becomes a voter after it has been healthy for this long.
    pub server_stabilization_time: GoDuration,
    /// Stored for clients of Consul, without effect.
    pub redundancy_zone_tag: String,
    /// Stored for clients of Consul, without effect.
    pub disable_upgrade_migration: bool,
    /// Stored for clients of Consul, without effect.
    pub upgrade_version_tag: String,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: GoDuration(std::time::Duration::from_millis(200)),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: GoDuration::from_secs(10),
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
        }
    }
}
