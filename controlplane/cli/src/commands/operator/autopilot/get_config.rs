//! `weft operator autopilot get-config`.

use serde_json::json;
use weft_api::wire::operator::AutopilotRow;

use super::CONFIGURATION;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Print the Autopilot configuration
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft operator autopilot get-config")]
pub(crate) struct GetConfig {
    #[command(flatten)]
    http: HttpFlags,
}

impl GetConfig {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let config = self.http.client(env)?.get(CONFIGURATION).read::<AutopilotRow>().await;
        let config = config.context("Error querying Autopilot configuration")?.config;
        // The settings of Consul Enterprise are quoted, as in Consul's output.
        let lines = [
            format!("CleanupDeadServers = {}", config.cleanup_dead_servers),
            format!("LastContactThreshold = {}", config.last_contact_threshold),
            format!("MaxTrailingLogs = {}", config.max_trailing_logs),
            format!("MinQuorum = {}", config.min_quorum),
            format!("ServerStabilizationTime = {}", config.server_stabilization_time),
            format!("RedundancyZoneTag = {}", json!(config.redundancy_zone_tag)),
            format!("DisableUpgradeMigration = {}", config.disable_upgrade_migration),
            format!("UpgradeVersionTag = {}", json!(config.upgrade_version_tag)),
        ];
        output::finish(&lines.join("\n"))
    }
}
