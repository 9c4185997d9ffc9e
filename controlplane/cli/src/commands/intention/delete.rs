//! `weft intention delete`.

use super::selector::IntentionSelector;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;
use crate::wait::CutFlags;

/// Delete an intention, by its two services or by its ID
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft intention delete web api")]
pub(crate) struct Delete {
    /// Source and destination service, or the ID of the intention
    #[arg(value_name = "SRC DST | ID", num_args = 0..)]
    target: Vec<String>,
    #[command(flatten)]
    write: CutFlags,
}

impl Delete {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let selector = IntentionSelector::read(&self.target)?;
        let client = self.write.client(env)?;
        // The API accepts the deletion of a missing intention, but a mistyped name should be an error.
        let found = selector.fetch(&client).await.context("Error reading the intention")?;
        found.ok_or_else(|| selector.not_found())?;
        selector.delete(&client).await.context("Error deleting the intention")?;
        output::print("Intention deleted.")?;
        self.write.finish(&client).await
    }
}
