//! `weft session destroy`.

use crate::client::{HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Destroy a session and release its locks
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft session destroy 84e34cd5-90ff-de04-43ed-5520a997731f")]
pub(crate) struct Destroy {
    /// ID of the session
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    http: HttpFlags,
}

impl Destroy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let request = client.put(format!("/v1/session/destroy/{}", encode_segment(&self.id)));
        request.send().await.context(format!("Error destroying session {:?}", self.id))?;
        output::finish(&format!("Session destroyed: {}", self.id))
    }
}
