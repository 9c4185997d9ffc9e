//! `weft operator autopilot health`.

use weft_api::wire::operator::StateAnswer;

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE, FAILED};
use crate::output::{self, FormatFlag};

/// Print the health of each server; exit with 1 if one is unhealthy
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft operator autopilot health
  until weft operator autopilot health; do sleep 1; done            # wait before stopping the next server")]
pub(crate) struct Health {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl Health {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        // `/v1/operator/autopilot/health` has an error status if a server is unhealthy, which would end this command.
        let state = self.http.client(env)?.get("/v1/operator/autopilot/state").read_json().await;
        let state = state.context("Error querying Autopilot health")?;
        self.format.print(&state, table)?;
        Ok(if state.typed.healthy { DONE } else { FAILED })
    }
}

fn table(state: &StateAnswer) -> String {
    let heading = ["Node", "ID", "Address", "Status", "Healthy", "LastContact", "LastIndex"].map(str::to_owned);
    let rows = state.servers.iter().map(|(id, server)| {
        [
            server.name.clone(),
            id.clone(),
            server.address.clone(),
            server.status.to_string(),
            server.healthy.to_string(),
            output::time(&server.last_contact),
            server.last_index.to_string(),
        ]
    });
    output::table(&std::iter::once(heading).chain(rows).collect::<Vec<_>>())
}
