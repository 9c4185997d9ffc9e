//! `weft peering delete`.

use weft_api::wire::peering::PeeringRow;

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
        let (client, name) = (self.http.client(env)?, &self.name);
        let before: Vec<PeeringRow> = client.get("/v1/peerings").read().await.context("Error deleting the peering")?;
        client.delete(super::path(name)).send().await.context("Error deleting the peering")?;
        // As in Consul, a missing peering is no error.
        if before.iter().any(|peering| peering.name == *name) {
            output::print(&format!("Successfully submitted peering connection, {name}, for deletion"))?;
        } else {
            output::print(&format!("Nothing was deleted: there is no peering named {name}"))?;
        }
        Ok(DONE)
    }
}
