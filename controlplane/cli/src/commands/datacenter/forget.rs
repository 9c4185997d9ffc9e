//! `weft datacenter forget`.

use super::OVERVIEW;
use crate::client::{HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE};
use crate::output;

/// Remove a datacenter that is gone or was built anew
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft datacenter forget dc3")]
pub(crate) struct Forget {
    /// Name of the datacenter
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    http: HttpFlags,
}

impl Forget {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.delete(format!("{OVERVIEW}/{}", encode_segment(&self.name)));
        request.send().await.context("Error removing the datacenter")?;
        output::print(&format!("Removed datacenter {}", self.name))?;
        Ok(DONE)
    }
}
