//! `weft logout`.

use weft_client::HttpFlags;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE};

/// Destroy a token that `weft login` created
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft logout --token-file weft.token")]
pub(crate) struct Logout {
    #[command(flatten)]
    http: HttpFlags,
}

impl Logout {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        client.post("/v1/acl/logout").send().await.context("Error destroying token")?;
        Ok(DONE)
    }
}
