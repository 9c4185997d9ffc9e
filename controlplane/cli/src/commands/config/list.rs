//! `weft config list`.

use weft_api::wire::config_entry::EntryRow;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};
use weft_client::{HttpFlags, encode_segment};

use crate::changes::AsOfFlag;
use crate::output::{FormatFlag, joined};

/// List the names of the config entries of a kind
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft config list --kind service-defaults\n  weft config list --kind service-intentions --format json"
)]
pub(crate) struct List {
    /// Kind of the config entries, such as service-defaults
    #[arg(long, value_name = "KIND")]
    kind: String,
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
        let entries = self
            .as_of
            .add_to(client.get(format!("/v1/config/{}", encode_segment(&self.kind))))
            .read_json::<Vec<EntryRow<'_>>>()
            .await;
        let entries = entries.context(format!("Error listing config entries for kind {:?}", self.kind))?;
        self.format.print(&entries, |all| joined(all.iter().filter_map(|entry| entry.document.name.as_ref()), "\n"))
    }
}
