//! `weft operator policy set-default`.

use serde_json::json;
use weft_api::wire::intention::DefaultPolicyDocument;

use super::DEFAULT_POLICY;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;
use crate::wait::WriteFlags;

/// Change the default intention policy of the cluster, for all sidecars at once
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft operator policy set-default deny      # only intentions allow connections
  weft operator policy set-default allow     # only intentions deny connections")]
pub(crate) struct SetDefault {
    /// Action if no intention matches
    #[arg(value_name = "POLICY", value_parser = ["allow", "deny"])]
    policy: String,
    #[command(flatten)]
    write: WriteFlags,
}

impl SetDefault {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.write.client(env)?;
        let request = client.put(DEFAULT_POLICY).json(json!(DefaultPolicyDocument { default_policy: &self.policy }));
        request.send().await.context("Error setting the default intention policy")?;
        output::print(&format!("Default intention policy set to {}", self.policy))?;
        self.write.wait.finish(&client).await
    }
}
