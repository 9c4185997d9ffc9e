//! `weft peering generate-token`.

use std::collections::BTreeMap;

use serde_json::json;
use weft_api::wire::peering::{PeeringTokenAnswer, PeeringTokenRequest};

use crate::client::HttpFlags;
use crate::commands::key_value;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::FormatFlag;

/// Generate a token with which another cluster establishes a peering once
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  weft peering generate-token --name west > west.token
  weft peering generate-token --name west --server-external-addresses east.example.com:8300")]
pub(crate) struct GenerateToken {
    /// This cluster's name for the peer
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Metadata of the peering; may be given several times
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value::parse)]
    meta: Vec<(String, String)>,
    /// Addresses that the peer dials instead of those of the servers, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    server_external_addresses: Vec<String>,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

impl GenerateToken {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let (client, meta) = (self.http.client(env)?, self.meta.iter().cloned().collect::<BTreeMap<_, _>>());
        let body = PeeringTokenRequest {
            peer_name: self.name.clone(),
            meta,
            server_external_addresses: self.server_external_addresses.clone(),
            ..PeeringTokenRequest::default()
        };
        let answer = client.post("/v1/peering/token").json(json!(body)).read_json::<PeeringTokenAnswer>().await;
        let answer = answer.context("Error generating a peering token")?;
        self.format.print(&answer, |answer| answer.peering_token.clone())
    }
}
