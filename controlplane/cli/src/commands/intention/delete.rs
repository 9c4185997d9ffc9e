//! `weft intention delete`.

use super::selector::IntentionSelector;
use crate::changes::NoteFlag;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;
use crate::wait::{CutFlag, WaitFlags};

/// Delete an intention, by its two services or by its ID
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft intention delete web api")]
pub(crate) struct Delete {
    /// Source and destination service, or the ID of the intention
    #[arg(value_name = "SRC DST | ID", num_args = 0..)]
    target: Vec<String>,
    #[command(flatten)]
    note: NoteFlag,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    cut: CutFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl Delete {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let selector = IntentionSelector::read(&self.target)?;
        let client = self.cut.add_to(self.note.add_to(self.http.client(env)?));
        // The API accepts the deletion of a missing intention, but a mistyped name should be an error.
        let found = selector.fetch(&client).await.context("Error reading the intention")?;
        found.ok_or_else(|| selector.not_found())?;
        selector.delete(&client).await.context("Error deleting the intention")?;
        output::print("Intention deleted.")?;
        self.cut.finish(&self.wait, &client).await
    }
}
