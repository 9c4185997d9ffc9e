//! `weft snapshot restore`.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure, plain_io};
use crate::output;

/// The timeout of a snapshot's restore request: a large state takes long to pass through the Raft log.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

/// Restore a snapshot, which replaces the state of the cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft snapshot restore backup.snap")]
pub(crate) struct Restore {
    /// Snapshot file to restore
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    http: HttpFlags,
}

impl Restore {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let file = File::open(&self.file).map_err(|error| {
            Failure::new(format!("Error opening snapshot file: {}: {}", self.file.display(), plain_io(&error)))
        })?;
        let client = self.http.client(env)?;
        let request = client.put("/v1/snapshot").file(file).timeout(RESTORE_TIMEOUT);
        request.send().await.context("Error restoring snapshot")?;
        output::finish("Restored snapshot")
    }
}
