//! `weft version`.

use serde_json::json;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, DONE};
use weft_model::CONSUL_VERSION;

use crate::output::{self, Format, FormatFlag};

/// Print the version
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft version\n  weft version --format json")]
pub(crate) struct Version {
    #[command(flatten)]
    format: FormatFlag,
}

impl Version {
    pub(crate) fn run(&self, env: &Env) -> CommandResult {
        let version = env!("CARGO_PKG_VERSION");
        match self.format.format {
            Format::Pretty if env.is_consul => output::print(&format!("Consul v{CONSUL_VERSION}\nweft v{version}"))?,
            Format::Json if env.is_consul => {
                output::print_json(&json!({ "Version": CONSUL_VERSION, "Prerelease": "", "WeftVersion": version }))?;
            }
            Format::Pretty => output::print(&format!("weft v{version}"))?,
            Format::Json => output::print_json(&json!({ "Version": version, "ConsulVersion": CONSUL_VERSION }))?,
        }
        Ok(DONE)
    }
}
