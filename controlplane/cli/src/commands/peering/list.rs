//! `weft peering list`.

use weft_api::wire::peering::PeeringRow;

use super::meta;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{self, FormatFlag};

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
        let peerings =
            self.http.client(env)?.get("/v1/peerings").read_json::<Vec<_>>().await.context("Error listing peerings")?;
        self.format.print(&peerings, |all| text(all))
    }
}

fn text(peerings: &[PeeringRow]) -> String {
    if peerings.is_empty() {
        return "There are no peering connections.".to_owned();
    }
    let mut rows = vec![["Name", "State", "Imported Svcs", "Exported Svcs", "Meta"].map(str::to_owned)];
    for peering in peerings {
        let stream = &peering.stream_status;
        let [imported, exported] =
            [stream.imported_services.len(), stream.exported_services.len()].map(|count| count.to_string());
        rows.push([peering.name.clone(), peering.state.to_string(), imported, exported, meta(peering)]);
    }
    output::table(&rows)
}
