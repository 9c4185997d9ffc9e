//! `weft intention list`.

use weft_client::HttpFlags;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};

use super::show;
use crate::changes::AsOfFlag;
use crate::commands::grant;
use crate::output::{self, Format, FormatFlag};

/// List all intentions, in order of precedence
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft intention list\n  weft intention list --filter 'DestinationName == api'")]
pub(crate) struct List {
    /// List only intentions that match this filter expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    as_of: AsOfFlag,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl List {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.get("/v1/connect/intentions").param_if("filter", self.filter.as_deref());
        let intentions =
            self.as_of.add_to(request).read_json::<Vec<_>>().await.context("Failed to retrieve the intentions list")?;
        let shows_grants = self.filter.is_none() && self.format.format == Format::Pretty;
        let grants =
            if shows_grants { grant::read(self.as_of.add_to(client.get(grant::PATH))).await? } else { Vec::new() };
        self.format.print(&intentions, |all| match (grants.is_empty(), all.is_empty()) {
            (true, _) => table(all),
            (false, true) => grant::table(&grants),
            (false, false) => format!("{}\n{}", grant::table(&grants), table(all)),
        })
    }
}

fn table(intentions: &[show::Intention]) -> String {
    if intentions.is_empty() {
        return "There are no intentions.".to_owned();
    }
    let rows = intentions.iter().map(|intention| {
        let destination = intention.destination_name.to_string();
        let precedence = intention.precedence.to_string();
        [intention.id.to_string(), show::source(intention), show::action(intention), destination, precedence]
    });
    output::table_with_heading(["ID", "Source", "Action", "Destination", "Precedence"], rows)
}
