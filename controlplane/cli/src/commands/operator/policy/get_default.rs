//! `weft operator policy get-default`.

use weft_api::wire::intention::DefaultPolicyDocument;

use super::DEFAULT_POLICY;
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Print the default intention policy: allow or deny
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft operator policy get-default")]
pub(crate) struct GetDefault {
    #[command(flatten)]
    http: HttpFlags,
}

impl GetDefault {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let document = self.http.client(env)?.get(DEFAULT_POLICY).read::<DefaultPolicyDocument<String>>().await;
        let document = document.context("Error querying the default intention policy")?;
        output::finish(&document.default_policy)
    }
}
