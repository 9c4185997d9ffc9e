//! `weft operator policy`: the default intention policy of the cluster.

use clap::Subcommand;
use serde_json::json;
use weft_api::wire::intention::DefaultPolicyDocument;
use weft_client::HttpFlags;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};

use crate::commands::apply::trial::{self, TrialFlags};
use crate::output;
use crate::view::FOUND_FAULT;
use crate::wait::WriteFlags;

const DEFAULT_POLICY: &str = "/v1/weft/operator/default-policy";

/// Show and change the default intention policy, which decides if no intention matches
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Print the default intention policy: allow or deny
    #[command(after_help = "Examples:\n  weft operator policy get-default")]
    GetDefault(HttpFlags),
    /// Change the default intention policy of the cluster, for all sidecars at once
    #[command(after_help = "\
Examples:
  weft operator policy set-default deny      # only intentions allow connections
  weft operator policy set-default deny --trial 10m
  weft operator policy set-default allow     # only intentions deny connections")]
    SetDefault {
        /// Action if no intention matches
        #[arg(value_name = "POLICY", value_parser = ["allow", "deny"])]
        policy: String,
        #[command(flatten)]
        trial: TrialFlags,
        /// Run only the trial, and write nothing
        #[arg(long, requires = "trial")]
        dry_run: bool,
        #[command(flatten)]
        write: WriteFlags,
    },
}

impl Policy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::GetDefault(http) => {
                let document = http.client(env)?.get(DEFAULT_POLICY).read::<DefaultPolicyDocument<String>>().await;
                output::finish(&document.context("Error querying the default intention policy")?.default_policy)
            }
            Self::SetDefault { policy, trial, dry_run, write } => {
                let client = write.client(env)?;
                let document = json!(DefaultPolicyDocument { default_policy: policy });
                if let Some(report) =
                    trial.run(&client, client.post(format!("{DEFAULT_POLICY}/trial")).json(document.clone())).await?
                {
                    output::print(&trial::listing(report.typed.as_ref()))?;
                    if !trial::has_passed(report.typed.as_ref()) {
                        return Ok(FOUND_FAULT);
                    }
                }
                if *dry_run {
                    return output::finish("Dry run: nothing was written.");
                }
                let request = client.put(DEFAULT_POLICY).json(document);
                request.send().await.context("Error setting the default intention policy")?;
                output::print(&format!("Default intention policy set to {policy}"))?;
                write.wait.finish(&client).await
            }
        }
    }
}
