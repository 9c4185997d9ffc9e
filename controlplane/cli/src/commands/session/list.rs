//! `weft session list`.

use weft_api::wire::session::SessionRow;

use crate::client::{HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{self, FormatFlag};

/// List sessions
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft session list\n  weft session list --node n1 --format json")]
pub(crate) struct List {
    /// List only the sessions of the given node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl List {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let path = match &self.node {
            Some(node) => format!("/v1/session/node/{}", encode_segment(node)),
            None => "/v1/session/list".to_owned(),
        };
        let sessions = self
            .http
            .client(env)?
            .get(path)
            .read_json::<Vec<SessionRow<'_>>>()
            .await
            .context("Error listing sessions")?;
        self.format.print(&sessions, |sessions| table(sessions))
    }
}

fn table(sessions: &[SessionRow<'_>]) -> String {
    let heading = ["ID", "Name", "Node", "TTL", "Behavior"].map(str::to_owned);
    let rows = sessions
        .iter()
        .map(|one| [one.id.as_str(), &one.name, one.node.as_str(), &one.ttl, &one.behavior].map(str::to_owned));
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() { String::new() } else { output::table(&[vec![heading], rows].concat()) }
}
