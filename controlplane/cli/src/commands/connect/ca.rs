//! `weft connect ca`: the configuration of the mesh's certificate authority.

use clap::Subcommand;

use super::rotation::{Install, Request, Rotate, Rotation};
use crate::client::HttpFlags;
use crate::document;
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output;
use crate::wait::WaitFlags;

/// Configure the certificate authority, and replace its root
#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    GetConfig(GetConfig),
    SetConfig(SetConfig),
    Rotate(Rotate),
    Rotation(Rotation),
    Request(Request),
    Install(Install),
}

/// Print the CA configuration as JSON
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft connect ca get-config > ca.json")]
pub(crate) struct GetConfig {
    #[command(flatten)]
    http: HttpFlags,
}

/// Change the CA configuration; a new root renews all certificates without closing connections
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft connect ca set-config --config-file ca.json

Example file, which replaces the whole Config:
  { \"Provider\": \"consul\", \"Config\": { \"LeafCertTTL\": \"24h\", \"RotationPeriod\": \"2160h\" } }")]
pub(crate) struct SetConfig {
    /// File with the CA configuration, in JSON or HCL; "-" is standard input
    #[arg(long, value_name = "FILE")]
    config_file: String,
    /// Reason for the change, which "weft history" shows
    #[arg(long, value_name = "TEXT")]
    note: Option<String>,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl Ca {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::GetConfig(get) => get.run(env).await,
            Self::SetConfig(set) => set.run(env).await,
            Self::Rotate(rotate) => rotate.run(env).await,
            Self::Rotation(rotation) => rotation.run(env).await,
            Self::Request(request) => request.run(env).await,
            Self::Install(install) => install.run(env).await,
        }
    }
}

impl GetConfig {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let config = client.get("/v1/connect/ca/configuration").fetch().await;
        let config = config.context("Error querying CA configuration")?;
        output::finish(&output::json_text(&config, "\t"))
    }
}

impl SetConfig {
    async fn run(&self, env: &Env) -> CommandResult {
        let config = document::load(&self.config_file).context("Error reading config file")?;
        let client = self.http.client(env)?.writing_with("note", self.note.as_slice());
        let sent = client.put("/v1/connect/ca/configuration").json(config.value).send().await;
        sent.context("Error setting CA configuration")?;
        output::print("Configuration updated!")?;
        self.wait.finish(&client).await
    }
}
