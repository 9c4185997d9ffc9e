//! `weft leave`.

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Make an agent leave its cluster and shut down
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft leave")]
pub(crate) struct Leave {
    #[command(flatten)]
    http: HttpFlags,
}

impl Leave {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let left = self.http.client(env)?.put("/v1/agent/leave").send().await;
        left.context("Error leaving")?;
        output::finish("Graceful leave complete")
    }
}
