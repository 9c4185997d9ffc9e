//! `weft operator raft transfer-leader`.

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Transfer leadership to another server
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft operator raft transfer-leader
  weft operator raft transfer-leader --id 84e34cd5-90ff-de04-43ed-5520a997731f")]
pub(crate) struct TransferLeader {
    /// Node ID of the new leader [default: any server]
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    http: HttpFlags,
}

impl TransferLeader {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.post("/v1/operator/raft/transfer-leader").param_if("id", self.id.as_deref());
        request.send().await.context("Error transferring leadership")?;
        output::finish("Success")
    }
}
