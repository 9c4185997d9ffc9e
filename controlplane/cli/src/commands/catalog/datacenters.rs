//! `weft catalog datacenters`.

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::FormatFlag;

/// List the known datacenters, the nearest first
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft catalog datacenters")]
pub(crate) struct Datacenters {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl Datacenters {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let names = client
            .get("/v1/catalog/datacenters")
            .read_json::<Vec<String>>()
            .await
            .context("Error listing datacenters")?;
        self.format.print(&names, |names| names.join("\n"))
    }
}
