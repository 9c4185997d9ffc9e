//! `weft snapshot save`.

use std::path::PathBuf;

use super::save_to;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::CommandResult;
use crate::output;

/// Save the state of a cluster to a snapshot file
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft snapshot save backup.snap
  weft snapshot save --stale backup.snap               # works without a leader, may be slightly old")]
pub(crate) struct Save {
    /// Snapshot file to create
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    http: HttpFlags,
}

impl Save {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let meta = save_to(&self.http.client(env)?, &self.file).await?;
        output::finish(&format!("Saved and verified snapshot to index {}", meta.index))
    }
}
