//! `weft force-leave`.

use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE};
use weft_client::{HttpFlags, encode_segment};

/// Force a failed member into the state "left"
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft force-leave n3\n  weft force-leave --prune n3")]
pub(crate) struct ForceLeave {
    /// Name of the member's node
    #[arg(value_name = "NODE")]
    node: String,
    /// Also remove the member from the list of members
    #[arg(long)]
    prune: bool,
    /// Remove a server of another datacenter that does not answer; its name is NODE.DATACENTER
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    http: HttpFlags,
}

impl ForceLeave {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.put(format!("/v1/agent/force-leave/{}", encode_segment(&self.node)));
        let request = request.param_if("prune", self.prune.then_some(""));
        request.param_if("wan", self.wan.then_some("1")).send().await.context("Error force leaving")?;
        Ok(DONE)
    }
}
