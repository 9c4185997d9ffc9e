//! `weft peering establish`.

use std::collections::BTreeMap;

use serde_json::json;
use weft_api::wire::peering::EstablishRequest;

use crate::client::HttpFlags;
use crate::commands::key_value;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;

/// Establish a peering with the cluster that has generated a token
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft peering establish --name east --peering-token \"$(cat west.token)\"")]
pub(crate) struct Establish {
    /// This cluster's name for the peer
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Token from `weft peering generate-token` in the other cluster
    #[arg(long, value_name = "TOKEN")]
    peering_token: String,
    /// Metadata of the peering; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value::parse)]
    meta: Vec<(String, String)>,
    #[command(flatten)]
    http: HttpFlags,
}

impl Establish {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let (client, meta) = (self.http.client(env)?, self.meta.iter().cloned().collect::<BTreeMap<_, _>>());
        let body = json!(EstablishRequest {
            peer_name: self.name.clone(),
            meta,
            peering_token: self.peering_token.as_str().into(),
            ..EstablishRequest::default()
        });
        client.post("/v1/peering/establish").json(body).send().await.context("Error establishing the peering")?;
        output::finish(&format!("Successfully established peering connection with {}", self.name))
    }
}
