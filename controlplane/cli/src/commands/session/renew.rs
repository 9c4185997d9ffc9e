//! `weft session renew`.

use crate::client::{HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Renew a session, which restarts its time to live
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft session renew 84e34cd5-90ff-de04-43ed-5520a997731f")]
pub(crate) struct Renew {
    /// ID of the session
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    http: HttpFlags,
}

impl Renew {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.put(format!("/v1/session/renew/{}", encode_segment(&self.id)));
        request.send().await.context(format!("Error renewing session {:?}", self.id))?;
        output::finish(&format!("Session renewed: {}", self.id))
    }
}
