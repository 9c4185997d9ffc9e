//! `weft proxy`: the configuration of one proxy.

mod config;
mod diff;

use clap::Subcommand;
use serde_json::Value;

use crate::client::{Client, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output::plain;

/// Show the configuration of one proxy
#[derive(Debug, Subcommand)]
pub(crate) enum Proxy {
    Config(config::Config),
}

impl Proxy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Config(config) => config.run(env).await,
        }
    }
}

/// Reads the xDS resources of a proxy, which is a row of `/v1/weft/proxies?all`.
pub(crate) async fn resources(client: &Client, proxy: &Value, bodies: bool) -> Result<Value, Failure> {
    let [node, id] = ["Node", "ID"].map(|key| encode_segment(&plain(&proxy[key])));
    let request = client.get(format!("/v1/weft/proxies/{node}/{id}/resources")).param_if("full", bodies.then_some(""));
    request.fetch().await.context("Error reading the resources of the proxy")
}
