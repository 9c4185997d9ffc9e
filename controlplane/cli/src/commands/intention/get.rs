//! `weft intention get`.

use weft_client::HttpFlags;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};

use super::selector::IntentionSelector;
use super::show;
use crate::commands::grant;
use crate::output::{self, FormatFlag, or_empty};

/// Show one intention, by its two services or by its ID
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft intention get web api")]
pub(crate) struct Get {
    /// Source and destination service, or the ID of the intention
    #[arg(value_name = "SRC DST | ID", num_args = 0..)]
    target: Vec<String>,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl Get {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let selector = IntentionSelector::read(&self.target)?;
        let client = self.http.client(env)?;
        let found = selector.fetch(&client).await.context("Error reading the intention")?;
        if self.target.len() == 2 && self.format.format == output::Format::Pretty {
            match grant::select(&client, &self.target).await?.as_slice() {
                [] => {}
                grants if found.is_none() => return output::finish(&grant::table(grants)),
                grants => output::print(&format!("{}\n", grant::table(grants)))?,
            }
        }
        let intention = found.ok_or_else(|| selector.not_found())?;
        self.format.print(&intention, details)
    }
}

/// Formats an intention with one field per line, and leaves out empty fields.
fn details(intention: &show::Intention) -> String {
    let mut rows = vec![
        ("Source:", show::source(intention)),
        ("Destination:", intention.destination_name.to_string()),
        ("Action:", show::action(intention)),
        ("ID:", intention.id.to_string()),
        ("Description:", intention.description.to_string()),
        ("Precedence:", or_empty(Some(intention.precedence).filter(|number| *number > 0))),
        ("Created At:", output::time(&intention.created_at)),
    ];
    rows.extend(intention.meta.iter().map(|(key, value)| ("Meta:", format!("{key}={value}"))));
    rows.extend(intention.permissions.iter().flatten().map(|permission| ("Permission:", permission.to_string())));
    rows.retain(|(_, value)| !value.is_empty());
    output::table(&rows.into_iter().map(|(name, value)| [name.to_owned(), value]).collect::<Vec<_>>())
}
