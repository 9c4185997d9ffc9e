//! `weft peering delete`.

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output;

/// Delete a peering with all that was imported from the peer
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft peering delete --name west")]
pub(crate) struct Delete {
    /// This cluster's name for the peer
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    http: HttpFlags,
}

impl Delete {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        self.http.client(env)?.delete(super::path(&self.name)).send().await.context("Error deleting the peering")?;
        output::print(&format!("Successfully submitted peering connection, {}, for deletion", self.name))?;
        Ok(DONE)
    }
}
