//! `weft intention delete`.

use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};

use super::selector::IntentionSelector;
use crate::commands::grant;
use crate::output;
use crate::wait::CutFlags;

/// Delete an intention, by its two services or by its ID
///
/// If the two services have grants, these are deleted too, and an intention that restricts the calls stays.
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
        // Whoever undoes `create --for` must not delete the denial that the grant has suspended.
        let allows = found.as_ref().is_some_and(|one| super::show::action(&one.typed) == "allow");
        if self.target.len() == 2 && grant::revoke(&client, &self.target).await? && !allows {
            if let Some(kept) = found {
                output::print(&format!(
                    "Kept: {}. Run the command again to delete it.",
                    super::show::line(&kept.typed)
                ))?;
            }
            return self.write.finish(&client).await;
        }
        found.ok_or_else(|| selector.not_found())?;
        selector.delete(&client).await.context("Error deleting the intention")?;
        output::print("Intention deleted.")?;
        self.write.finish(&client).await
    }
}
