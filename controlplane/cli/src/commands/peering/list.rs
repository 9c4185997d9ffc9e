//! `weft peering list`.

use serde_json::Value;

use super::{meta, texts};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output::{self, Format, FormatFlag, plain};

/// List the peerings with their states
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft peering list\n  weft peering list --format json")]
pub(crate) struct List {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl List {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let peerings = self.http.client(env)?.get("/v1/peerings").fetch().await.context("Error listing peerings")?;
        match self.format.format {
            Format::Json => output::print_json(&peerings)?,
            Format::Pretty => output::print(&text(peerings.as_array().map_or(&[], Vec::as_slice)))?,
        }
        Ok(DONE)
    }
}

fn text(peerings: &[Value]) -> String {
    if peerings.is_empty() {
        return "There are no peering connections.".to_owned();
    }
    let mut rows = vec![["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"].map(str::to_owned)];
    for peering in peerings {
        let count = |key: &str| texts(&peering["StreamStatus"][key]).len().to_string();
        let (name, state) = (plain(&peering["Name"]), plain(&peering["State"]));
        rows.push([name, state, count("ImportedServices"), count("ExportedServices"), meta(peering)]);
    }
    output::table(&rows)
}
